/**
 * After random bit flips and a repair, the folder starts. Each remaining stream has a prefix of its records, or all of
 * them if no loss was reported, and accepts appends.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import { systemHash } from "../../src/host/hash.ts";
import { systemHost } from "../../src/host/host.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { RecordsWriter } from "../../src/model/records-writer.ts";
import { checkFolder } from "../../src/offline/check/folder-check.ts";
import { repairOn } from "../../src/offline/repair.ts";
import type { Stream } from "../../src/stream/types.ts";
import { RecordsSchema } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { once } from "../format/both-readers.ts";
import { openFolder } from "../support/data-folder.ts";
import { chooseSeed, type Seeded, seeded } from "../support/seeded.ts";
import { streamsOf } from "../support/streams.ts";
import { copied, flip, framesIn, place } from "./folders.ts";

const timeout = 400_000;
const rounds = 24;
const seed = chooseSeed("repair after flips");
const disk = { ...nodeDisk(), lock: async () => ({ release: async () => {} }) };

/** A folder after several starts, and the records of each stream. The last 4 bytes of a value are its number. */
const aged = once(async () => {
  const data = place();
  const random = seeded(seed, 700_000);
  const counts = new Map<string, number>();
  let copy = data;
  for (let start = 0; start < 3; start++) {
    const folder = await openFolder(data);
    const streams = await streamsOf(folder);
    const append = async (name: string, bytes: number) => {
      const stream = await (streams.list({ prefix: name, limit: 1 }).streams.some((one) => one.name === name)
        ? streams.getForAppend(name)
        : streams.create(name, { segmentMaxBytes: 1 << 20 }).then((created) => created.stream));
      const number = counts.get(name) ?? 0;
      await stream.append(payloadOf(makeValue(number, bytes, random)));
      counts.set(name, number + 1);
    };
    for (let at = 0; at < 150; at++) await append(`s/${random.between(0, 11)}`, someBytes(random));
    // This append's frame records the flushed positions of all direct writes. Corruption above those positions would
    // look like a torn write.
    await append("s/0", 0);
    // Copy the open folder after the last start, to simulate a kill with no write in flight.
    if (start === 2) copy = copied(data);
    await folder.close();
  }
  return { data: copy, counts };
});

function someBytes(random: Seeded): number {
  return random.between(0, 4) === 0 ? random.between(200_000, 600_000) : random.between(0, 2000);
}

function makeValue(number: number, bytes: number, random: Seeded): Uint8Array {
  const value = new Uint8Array(bytes + 4);
  value.set(random.bytes(bytes));
  new DataView(value.buffer).setUint32(bytes, number);
  return value;
}

function payloadOf(value: Uint8Array): Uint8Array {
  const writer = new RecordsWriter();
  writer.add(value);
  return writer.take();
}

/** The numbers of a stream's records. */
async function numbersOf(stream: Stream): Promise<number[]> {
  const numbers: number[] = [];
  for (let next = stream.logStart; next < stream.highWatermark;) {
    const read = await stream.read({ startOffset: next, maxBytes: 1 << 20, controlBatches: false });
    for (const { batch } of read.batches) {
      for (const { value } of fromBinary(RecordsSchema, batch.payload).records) {
        numbers.push(new DataView(value.buffer, value.byteOffset + value.length - 4).getUint32(0));
      }
    }
    next = read.nextOffset;
  }
  return numbers;
}

/** All files of a folder but the lock. */
function filesOf(data: string): { file: string; bytes: number }[] {
  const names = fs.readdirSync(data, { recursive: true, encoding: "utf8" });
  return names
    .map((file) => ({ file, stat: fs.statSync(path.join(data, file)) }))
    .filter(({ stat }) => stat.isFile() && stat.size > 0)
    .map(({ file, stat }) => ({ file, bytes: stat.size }))
    .sort((a, b) => (a.file < b.file ? -1 : 1));
}

/** Flips some bits. In the journal it picks them within frames, because the files are mostly zeros. */
function flipSome(data: string, random: Seeded): string[] {
  const files = filesOf(data).map(({ file, bytes }) => {
    const last = file.startsWith("journal") ? framesIn(data, file).at(-1) : undefined;
    return { file, bytes: last ? last.position + last.length : bytes };
  });
  return Array.from({ length: random.between(1, 3) }, () => {
    const { file, bytes } = files[random.between(0, files.length - 1)] ?? { file: "id", bytes: 128 };
    const position = random.between(0, bytes - 1);
    flip(data, file, position, random.between(0, 7));
    return `${file} ${position}`;
  });
}

async function isCorrupt(data: string): Promise<boolean> {
  return await checkFolder({ path: data, disk }, { hash: systemHash }, async ({ findings }) => {
    return findings.some(({ kind }) => kind === "damage");
  });
}

describe("a repaired folder", () => {
  test("has a prefix of each stream, and all records unless a loss was reported", { timeout }, async () => {
    const { data: whole, counts } = await aged();
    const random = seeded(seed + 1, 8);
    let repaired = 0;
    for (let round = 0; round < rounds; round++) {
      const data = copied(whole);
      const flips = flipSome(data, random);
      const printed: string[] = [];
      const print = async (lines: readonly string[]) => {
        printed.push(...lines);
      };
      if (await isCorrupt(data)) {
        repaired += 1;
        await repairOn({ ...systemHost, disk }, data, { acceptLoss: true }, print).catch((error: unknown) => {
          // Two flips in the id file can't be repaired.
          if (flips.filter((one) => one.startsWith("id ")).length < 2) throw error;
          fs.copyFileSync(path.join(whole, "id"), path.join(data, "id"));
        });
      }
      const expected = `${flips.join(", ")}\n${printed.join("\n")}`;
      assert.equal(await isCorrupt(data), false, expected);
      const folder = await openFolder(data);
      const streams = await streamsOf(folder);
      for (const { name } of streams.list({ prefix: "s/", limit: 100 }).streams) {
        const stream = streams.get(name);
        const numbers = await numbersOf(stream);
        assert.deepEqual(
          numbers,
          numbers.map((_, at) => at),
          expected,
        );
        const all = counts.get(name) ?? 0;
        assert.ok(numbers.length <= all, expected);
        const isReported = printed.some((line) => line.includes(`"${name}"`) || line.startsWith("journal:"));
        if (!isReported && !flips.some((one) => one.startsWith("journal")))
          assert.equal(numbers.length, all, `${name}: ${expected}`);
        const { startOffset } = await stream.append(payloadOf(makeValue(numbers.length, someBytes(random), random)));
        assert.equal(startOffset, numbers.length, expected);
      }
      await folder.close();
      assert.equal(await isCorrupt(data), false, expected);
      fs.rmSync(path.dirname(data), { recursive: true });
    }
    console.log(`# ${repaired} of ${rounds} folders were corrupt`);
    assert.ok(repaired > 0);
  });
});
