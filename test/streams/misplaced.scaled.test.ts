/**
 * Stream files in the wrong place, as after a restore under a wrong name. Each affected stream reports the problem,
 * serves its intact records, and loses no file. `verify` and `repair` report the same problem.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { crc32 } from "node:zlib";
import { Code, ConnectError } from "@connectrpc/connect";
import { connectTo } from "../../src/cli/common/connection.ts";
import { indexFile } from "../../src/log/format/format.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { eventually } from "../support/eventually.ts";
import { variantsOf } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";

const timeout = 120_000;
const nowhere = "http://127.0.0.1:1";
/** One batch per record. Four fill a segment, so that a stream has three. */
const valueBytes = 300_000;
const records = 10;
const [first, second, last] = [
  [0, 1, 2, 3],
  [4, 5, 6, 7],
  [8, 9],
];

/** Segments of a stream, by their paths. */
type Segments = readonly [first: string, second: string, last: string];

interface Case {
  readonly name: string;
  readonly misplace: (own: Segments, other: Segments) => void;
  /** Offsets that are still readable. */
  readonly whole: readonly number[];
  /** The expected description of the problem; absent if there is none. */
  readonly says?: RegExp;
  /** Whether a repair only has to correct the file names, so that nothing is lost. */
  readonly isRenamed?: boolean;
}

const all = [...first, ...second, ...last];

const cases: readonly Case[] = [
  {
    name: "first-over-second",
    misplace: (own) => fs.copyFileSync(own[0], own[1]),
    whole: [...first, ...last],
    says: /0+6\.log holds the segment that begins with batch 0, which belongs in 0+\.log/,
  },
  {
    name: "first-over-last",
    misplace: (own) => fs.copyFileSync(own[0], own[2]),
    whole: [...first, ...second],
    says: /0+11\.log holds the segment that begins with batch 0, which belongs in 0+\.log/,
  },
  {
    name: "last-over-first",
    misplace: (own) => fs.copyFileSync(own[2], own[0]),
    whole: [...second, ...last],
    says: /0\.log holds the segment that begins with batch 11, which belongs in 0+11\.log/,
  },
  {
    name: "first-and-second-swapped",
    misplace: (own) => swap(own[0], own[1]),
    whole: last,
    says: /0\.log holds the segment that begins with batch 6, which belongs in 0+6\.log/,
    isRenamed: true,
  },
  {
    name: "second-and-last-swapped",
    misplace: (own) => swap(own[1], own[2]),
    whole: first,
    says: /0+6\.log holds the segment that begins with batch 11, which belongs in 0+11\.log/,
    isRenamed: true,
  },
  {
    name: "second-of-another-stream",
    misplace: (own, other) => fs.copyFileSync(other[1], own[1]),
    whole: [...first, ...last],
    says: /0+6\.log holds the segment of stream \d+ that begins with batch \d+, which belongs in groups\/\d+/,
  },
  {
    name: "last-of-another-stream",
    misplace: (own, other) => fs.copyFileSync(other[2], own[2]),
    whole: [...first, ...second],
    says: /0+11\.log holds the segment of stream \d+ that begins with batch \d+, which belongs in groups\/\d+/,
  },
  {
    name: "copy-under-a-later-name",
    misplace: (own) => fs.copyFileSync(own[1], own[1].replace(/6\.log$/, "8.log")),
    whole: all,
    says: /0+8\.log holds the segment that begins with batch 6, which belongs in 0+6\.log/,
  },
  {
    name: "moved-beyond-the-end",
    misplace: (own) => fs.renameSync(own[1], own[1].replace(/06\.log$/, "99.log")),
    whole: [...first, ...last],
    says: /0+99\.log holds the segment that begins with batch 6, which belongs in 0+6\.log/,
    isRenamed: true,
  },
  {
    name: "second-missing",
    misplace: (own) => fs.rmSync(own[1]),
    whole: [...first, ...last],
    says: /has no segment with batch 6/,
  },
  {
    name: "second-from-an-older-backup",
    misplace: (own) => fs.truncateSync(own[1], fs.statSync(own[1]).size - valueBytes - 200),
    whole: [...first, ...second.slice(0, 2), ...last],
    says: /0+6\.log is corrupt at byte \d+/,
  },
  {
    name: "index-of-another-segment",
    misplace: (own) => fs.copyFileSync(indexOf(own[0]), indexOf(own[1])),
    whole: all,
  },
  {
    name: "index-of-another-stream",
    misplace: (own, other) => fs.copyFileSync(indexOf(other[1]), indexOf(own[1])),
    whole: all,
  },
  { name: "index-with-wrong-places", misplace: (own) => misplaceIndex(indexOf(own[1])), whole: all },
  {
    name: "index-that-is-a-folder",
    misplace: (own) => {
      fs.rmSync(indexOf(own[1]));
      fs.mkdirSync(indexOf(own[1]));
    },
    whole: all,
  },
];

describe("misplaced files of streams", () => {
  for (const signal of variantsOf(["SIGKILL", "SIGTERM"] as const)) {
    test(`are reported and kept, and everything else is served, after ${signal}`, { timeout }, async () => {
      const { data, ids } = await stopped(signal);
      const other = segmentsOf(data, ids.get("other") ?? 0);
      for (const { name, misplace } of cases) misplace(segmentsOf(data, ids.get(name) ?? 0), other);
      const before = filesOf(data);

      await checkCommands(data, cases);
      await serve(data, async ({ client }, output) => {
        for (const { name, whole, says } of cases) {
          const read: number[] = [];
          for (const offset of all) {
            const start = { at: { case: "offset", value: BigInt(offset) } } as const;
            const answer = await client.log.read({ stream: name, start, maxBytes: 1 }).catch(ConnectError.from);
            if (answer instanceof ConnectError) assert.equal(answer.code, Code.DataLoss, `${name}: ${answer.message}`);
            else if (answer.batches[0]?.records[0]?.value[0] === offset) read.push(offset);
          }
          assert.deepEqual(read, whole, name);
          const append = client.log.append({ stream: name, records: [{ value: new Uint8Array(1) }] });
          const appended = await append.catch(ConnectError.from);
          if (says === undefined) assert.ok(!(appended instanceof ConnectError), `${name}: ${appended}`);
          else {
            assert.ok(appended instanceof ConnectError, name);
            assert.equal(appended.code, Code.DataLoss, name);
            await eventually(() => {
              const reported = output().filter(({ msg }) =>
                msg.startsWith(`Stream "${name}" (id ${ids.get(name)}) is corrupt`),
              );
              assert.equal(reported.length, 1, name);
              assert.match(reported[0]?.msg ?? "", says);
            });
          }
        }
      });
      // Later appends may have added bytes, but no earlier file is missing or changed.
      const after = filesOf(data);
      for (const [file, bytes] of before) assert.ok(after.get(file)?.subarray(0, bytes.length).equals(bytes), file);
      await repair(data, before);
    });
  }
});

/**
 * A repair keeps the intact records before the corruption, and the whole stream if it lost nothing. Anything that the
 * repair removes stays in quarantine.
 */
async function repair(data: string, before: ReadonlyMap<string, Buffer>): Promise<void> {
  const repaired = await runCli(nowhere, ["repair", data, "--accept-loss"]);
  assert.equal(repaired.code, 0, repaired.stderr);
  assert.equal((await runCli(nowhere, ["verify", data, "--quiet"])).code, 0);
  const quarantines = fs.readdirSync(path.join(data, "aside")).map((number) => path.join(data, "aside", number));
  const copies = [data, ...quarantines].flatMap((folder) => [...filesOf(folder).values()]);
  for (const [file, bytes] of before) {
    const start = bytes.subarray(0, 1000);
    assert.ok(
      copies.some((copy) => copy.includes(start)),
      file,
    );
  }
  await serve(data, async ({ client }) => {
    for (const { name, whole, isRenamed } of cases) {
      const end = isRenamed ? -1 : all.findIndex((offset) => !whole.includes(offset));
      const { stream } = await client.streams.getStream({ name });
      const expected = end < 0 ? records : end;
      assert.ok((stream?.highWatermark ?? -1n) >= expected, `${name} ends at ${stream?.highWatermark}`);
      for (const offset of all.slice(0, expected)) {
        const start = { at: { case: "offset", value: BigInt(offset) } } as const;
        const { batches } = await client.log.read({ stream: name, start, maxBytes: 1 });
        assert.equal(batches[0]?.records[0]?.value[0], offset, name);
      }
      await client.log.append({ stream: name, records: [{ value: new Uint8Array(1) }] });
    }
  });
}

/** Checks the reports of `verify` and `repair`. Changes nothing. */
async function checkCommands(data: string, expected: readonly Case[]): Promise<void> {
  const { stdout, code } = await runCli(nowhere, ["verify", data, "--json"]);
  assert.equal(code, 1);
  const { findings }: { findings: { kind: string; stream?: string; file: string; what: string }[] } = JSON.parse(
    stdout.toString(),
  );
  const plan = (await runCli(nowhere, ["repair", data])).stdout.toString();
  for (const { name, says } of expected) {
    const corruptions = findings.filter(({ kind, stream }) => kind === "damage" && stream === name);
    assert.equal(corruptions.length > 0, says !== undefined, `${name}: ${JSON.stringify(corruptions)}`);
    assert.equal(plan.includes(`stream "${name}"`), says !== undefined, `${name}: ${plan}`);
    // The node and verify describe the file and its contents in the same words.
    const [misplaced = ""] = says?.source.split(", ") ?? [];
    if (!misplaced.includes("holds")) continue;
    const reported = corruptions.map(({ file, what }) => `${file} ${what.replace("the file ", "")}`);
    assert.ok(
      reported.some((words) => new RegExp(misplaced).test(words)),
      `${name}: ${reported.join("; ")}`,
    );
  }
}

async function serve(
  data: string,
  work: (connection: ReturnType<typeof connectTo>, output: () => { level: number; msg: string }[]) => Promise<void>,
  signal: "SIGTERM" | "SIGKILL" = "SIGTERM",
): Promise<void> {
  const node = await startNode({ data });
  const connection = connectTo(node.url);
  const output = () => {
    const lines = node
      .output()
      .split("\n")
      .filter((line) => line.startsWith("{"));
    return lines.map((line): { level: number; msg: string } => JSON.parse(line));
  };
  try {
    await work(connection, output);
  } finally {
    connection.close();
    await node.end(signal);
  }
}

/** A stopped node's folder with a stream for each case and one more, and their ids. */
async function stopped(signal: "SIGTERM" | "SIGKILL"): Promise<{ data: string; ids: ReadonlyMap<string, number> }> {
  const data = temporaryFolder();
  const ids = new Map<string, number>();
  const create = async ({ client }: ReturnType<typeof connectTo>, name: string) => {
    const { stream } = await client.streams.createStream({ name, settings: { segmentMaxBytes: 1n << 20n } });
    ids.set(name, Number(stream?.id));
    for (let record = 0; record < records; record++) {
      await client.log.append({ stream: name, records: [{ value: new Uint8Array(valueBytes).fill(record) }] });
    }
  };
  const make = async (connection: ReturnType<typeof connectTo>) => {
    await Promise.all(["other", ...cases.map(({ name }) => name)].map((name) => create(connection, name)));
    // A frame of the journal records how far all segments are synced: after a kill, corruption beyond that is
    // indistinguishable from a torn write.
    await connection.client.log.append({ stream: "small", records: [{ value: new Uint8Array(1) }] });
  };
  await serve(data, make, signal);
  return { data, ids };
}

function folderOf(data: string, id: number): string {
  return path.join(data, "groups", String(id), "1");
}

function segmentsOf(data: string, id: number): Segments {
  const folder = folderOf(data, id);
  const names = fs.readdirSync(folder).filter((name) => name.endsWith(".log"));
  const [one, two, three, ...more] = names.sort().map((name) => path.join(folder, name));
  assert.ok(one && two && three && more.length === 0, names.join(" "));
  return [one, two, three];
}

function indexOf(segment: string): string {
  return segment.replace(/log$/, "index");
}

function swap(one: string, two: string): void {
  fs.renameSync(one, `${one}.moved`);
  fs.renameSync(two, one);
  fs.renameSync(`${one}.moved`, two);
}

/** Changes the position in a middle entry of the index, and keeps the checksum valid. */
function misplaceIndex(file: string): void {
  const bytes = fs.readFileSync(file);
  const at = indexFile.headerBytes + indexFile.entryBytes + indexFile.entryPositionAt;
  bytes.writeUInt32LE(bytes.readUInt32LE(at) + 10, at);
  bytes.writeUInt32LE(crc32(bytes.subarray(indexFile.magicAt)), indexFile.crcAt);
  fs.writeFileSync(file, bytes);
}

/** All segments of all streams by their paths in the folder. */
function filesOf(data: string): Map<string, Buffer> {
  const groups = path.join(data, "groups");
  const names = fs.readdirSync(groups, { recursive: true }).map(String);
  return new Map(
    names
      .filter((name) => /\.log(\.from-\d+)?$/.test(name))
      .map((name) => [name, fs.readFileSync(path.join(groups, name))]),
  );
}
