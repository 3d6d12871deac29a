/**
 * A disk that is intermittently full: rejected appends are never written, acknowledged ones survive a restart, and the
 * process resumes by itself once there is space.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import type { Disk } from "../../src/host/disk.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { noInodes } from "../../src/model/disk-advice.ts";
import { NoSpaceError } from "../../src/model/disk-errors.ts";
import { TailraceError } from "../../src/model/errors.ts";
import type { LocalStreams } from "../../src/stream/local-streams.ts";
import type { Receipt } from "../../src/stream/types.ts";
import { RecordsSchema } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { openFolder, temporaryFolder } from "../support/data-folder.ts";
import { assertRejectsWith } from "../support/rejection.ts";
import { chooseSeed, seeded } from "../support/seeded.ts";
import { payloadOf, streamsOf } from "../support/streams.ts";

/** The real disk, with a switch that makes writes fail for lack of space. */
function fickleDisk(): { disk: Disk; isFull: boolean } {
  const real = nodeDisk();
  const fickle = {
    isFull: false,
    disk: {
      ...real,
      async open(path, options) {
        const file = await real.open(path, options);
        if (file === undefined) return undefined;
        const write = file.write.bind(file);
        file.write = (parts, at) => {
          if (fickle.isFull) return Promise.reject(new NoSpaceError("the test's disk is full", "ENOSPC"));
          return write(parts, at);
        };
        return file;
      },
    } as Disk,
  };
  return fickle;
}

async function valuesOf(streams: LocalStreams, name: string): Promise<string[]> {
  const stream = streams.get(name);
  const values: string[] = [];
  let next = 0;
  while (next < stream.highWatermark) {
    const { batches, nextOffset } = await stream.read({ startOffset: next, maxBytes: 1 << 20, controlBatches: false });
    for (const { batch } of batches) {
      const { records } = fromBinary(RecordsSchema, batch.payload);
      values.push(...records.map(({ value }) => new TextDecoder().decode(value)));
    }
    next = nextOffset;
  }
  return values;
}

describe("a disk that is intermittently full", () => {
  test("loses nothing, duplicates nothing, and needs no restart", { timeout: 60_000 }, async () => {
    const random = seeded(chooseSeed("no space"), 16);
    const data = temporaryFolder();
    const acknowledged = new Map<string, { id: number; values: string[] }>();
    let rejected = 0;
    const note = (name: string, value: string, { streamId: id, startOffset }: Receipt, isDeleted: boolean) => {
      if (isDeleted) return;
      const known = acknowledged.get(name);
      const values = known?.id === id ? known.values : [];
      assert.equal(startOffset, values.length, name);
      acknowledged.set(name, { id, values: [...values, value] });
    };
    for (let start = 0; start < 3; start++) {
      const fickle = fickleDisk();
      const folder = await openFolder(data, fickle.disk);
      const streams = await streamsOf(folder);
      for (const [name, { values }] of acknowledged) assert.deepEqual(await valuesOf(streams, name), values, name);
      for (let round = 0; round < 30; round++) {
        fickle.isFull = random.between(0, 2) === 0;
        const work = Array.from({ length: random.between(1, 8) }, async (_, at) => {
          const name = `s${random.between(0, 5 + start * 5)}`;
          if (random.between(0, 15) === 0 && acknowledged.has(name)) {
            const id = await streams.delete(name);
            if (acknowledged.get(name)?.id === id) acknowledged.delete(name);
            return;
          }
          const stream = await streams.getForAppend(name);
          // Large values go directly to their segment, small values to the journal.
          const value = `${start}.${round}.${at} ${"x".repeat(random.between(0, 9) === 0 ? 300_000 : 10)}`;
          note(name, value, await stream.append(payloadOf(value)), stream.deleted);
        });
        for (const outcome of await Promise.allSettled(work)) {
          if (outcome.status === "fulfilled") continue;
          const { reason } = outcome;
          assert.ok(reason instanceof TailraceError, String(reason?.stack));
          if (reason.reason !== "disk_full") assert.match(reason.reason, /^stream_(not_found|replaced)$/);
          rejected++;
        }
      }
      fickle.isFull = false;
      note("last", "x", await (await streams.getForAppend("last")).append(payloadOf("x")), false);
      for (const [name, { values }] of acknowledged) assert.deepEqual(await valuesOf(streams, name), values, name);
      await folder.close();
    }
    assert.ok(rejected > 10, `${rejected} were rejected`);
  });
});

describe("an append that the disk rejects", () => {
  const causes = [
    { code: "ENOSPC", message: /disk is full \(ENOSPC\)/, todo: /^Free up space/ },
    { code: noInodes, message: /no free inodes/, todo: /inodes/ },
    { code: "EDQUOT", message: /disk quota .* is used up/, todo: /quota/ },
    { code: "EFBIG", message: /a file has reached the size limit/, todo: /ulimit -f/ },
    { code: "EMFILE", message: /the node has too many files open/, todo: /ulimit -n/ },
    { code: "ENFILE", message: /the node's machine has too many files open/, todo: /fs\.file-max/ },
  ];
  for (const { code, message, todo } of causes) {
    test(`for ${code} names the cause and the remedy`, async () => {
      const real = nodeDisk();
      let isRejecting = false;
      const open: Disk["open"] = (path, options) => {
        const isRejected = isRejecting && path.includes("/groups/");
        return isRejected ? Promise.reject(new NoSpaceError("rejected", code)) : real.open(path, options);
      };
      const folder = await openFolder(temporaryFolder(), { ...real, open });
      const stream = await (await streamsOf(folder)).getForAppend("a");
      isRejecting = true;
      await assert.rejects(stream.append(payloadOf("x".repeat(300_000))), (error) => {
        assert.ok(error instanceof TailraceError);
        assert.match(error.message, message);
        assert.match(error.todo, todo);
        return true;
      });
      isRejecting = false;
      await folder.close();
    });
  }
});

describe("a node with too many open files", () => {
  test("rejects reads and writes with that cause, and recovers when files are closed", async () => {
    const data = temporaryFolder();
    const value = "x".repeat(300_000);
    const before = await openFolder(data);
    await (await (await streamsOf(before)).getForAppend("a")).append(payloadOf(value));
    await before.close();

    let areTooMany = false;
    const real = nodeDisk();
    const open: Disk["open"] = (path, options) => {
      const isRejected = areTooMany && path.includes("/groups/");
      return isRejected
        ? Promise.reject(new NoSpaceError("no file can be opened", "EMFILE"))
        : real.open(path, options);
    };
    const folder = await openFolder(data, { ...real, open });
    const streams = await streamsOf(folder);
    areTooMany = true;
    const stream = streams.get("a");
    const request = { startOffset: 0, maxBytes: 1, controlBatches: false };
    const tries = [
      () => stream.read(request),
      () => stream.describe(),
      () => stream.resolve({ at: "time", micros: 0 }),
      () => stream.append(payloadOf(value)),
      () => stream.trim(1),
    ];
    for (const attempt of tries) {
      await assertRejectsWith(attempt(), {
        reason: "disk_full",
        message: /the node has too many files open \(EMFILE\)/,
      });
    }
    areTooMany = false;
    for (const attempt of tries) await attempt();
    await folder.close();
  });
});
