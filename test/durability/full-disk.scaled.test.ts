/** A volume that fills up completely and then has space again, within one process and across kills while it is full. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { beforeEach, describe, test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { connectTo } from "../../src/cli/common/connection.ts";
import { systemClock } from "../../src/host/clock.ts";
import type { Disk } from "../../src/host/disk.ts";
import { systemHash } from "../../src/host/hash.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { systemRandom } from "../../src/host/random.ts";
import { openDataFolder } from "../../src/log/data-folder.ts";
import type { DataFolder, GroupLog } from "../../src/log/state/types.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { NoSpaceError } from "../../src/model/disk-errors.ts";
import { ErrorDetailSchema, Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { endSegments } from "../support/end-segments.ts";
import { longTest, runsOf } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { RestartedFolder } from "./support/kill-cycles.ts";
import type { LoadOrders, SubjectReport } from "./support/said.ts";
import { SmallVolume } from "./support/small-volume.ts";

/** Large enough for all appends, so that only the filler file makes it full. */
const mounted = SmallVolume.mount(64 << 20);
const skip = unless(mounted instanceof SmallVolume, `no tmpfs can be mounted: ${mounted}`);

function volume(): SmallVolume {
  assert.ok(mounted instanceof SmallVolume);
  return mounted;
}

const cycles = runsOf(5);
/** Appends must succeed within this many milliseconds once there is space. */
const againMs = 30_000;
/** Milliseconds between appends to a full volume. */
const paceMs = 10;

/** Trims and deletions start once appends are rejected. They need only the journal's reserved space. */
const load: LoadOrders = {
  ...{ groups: 40, busyGroups: 20, inFlight: 40, payloadBytes: { from: 20, to: 3_000 }, largeOneIn: 60 },
  ...{ segmentMaxBytes: 60_000, unflushedMaxBytes: 60_000, changes: ["trim", "remove"] },
};

describe("a volume that is full to its last byte", () => {
  beforeEach(() => {
    if (mounted instanceof SmallVolume) mounted.clear();
  });

  test(`rejects appends but still reads, trims, deletes and restarts, and resumes when there is space (${cycles} times)`, {
    ...skip,
    timeout: 120_000,
  }, async () => {
    const data = path.join(volume().folder, "log");
    const restarted = new RestartedFolder("full disk", temporaryFolder(), { data, freeSpaceReserve: 0 });
    const counts = { rejected: 0, trimmed: 0, ackedAgain: 0, startsFull: 0 };
    for (let cycle = 0; cycle < cycles; cycle++) {
      // The first cycle waits for a trim, which needs a log with several segments.
      const fillAt = restarted.random.between(cycle === 0 ? 1200 : 200, 1500);
      const seen = new Count();
      let stage: "space" | "full" | "space again" | "full again" = "space";
      const { how } = await restarted.run({ ...load, changesAfterRejections: 20 }, (report) => {
        seen.add(report);
        if (stage === "space" && seen.of("acked") >= fillAt) {
          volume().fill();
          stage = "full";
          seen.clear();
        } else if (stage === "full" && seen.of("removed") > 2 && (cycle > 0 || seen.of("trimmed") > 0)) {
          counts.rejected += seen.of("rejected");
          counts.trimmed += seen.of("trimmed");
          volume().empty();
          stage = "space again";
          seen.clear();
        } else if (stage === "space again" && seen.of("acked") > 50) {
          counts.ackedAgain += seen.of("acked");
          volume().fill();
          stage = "full again";
          seen.clear();
        } else if (stage === "full again") {
          volume().fill();
          if (seen.of("rejected") > 10) return restarted.random.between(0, 1000);
        }
        return undefined;
      });
      assert.equal(how, "SIGKILL", stage);

      let hasSpace = false;
      seen.clear();
      const again = await restarted.run({ ...load, changesAfterRejections: Number.MAX_SAFE_INTEGER }, (report) => {
        seen.add(report);
        if (!hasSpace && seen.of("rejected") > 3) {
          counts.startsFull++;
          volume().empty();
          hasSpace = true;
          seen.clear();
        }
        return hasSpace && seen.of("acked") > 100 ? 0 : undefined;
      });
      assert.equal(again.how, "SIGKILL");
    }
    await restarted.end();
    console.log(`full disk: ${restarted.ledger.acknowledged} batches acknowledged, ${JSON.stringify(counts)}`);
    assert.equal(counts.startsFull, cycles);
  });

  test("C015: a node names the limit, reads, trims and deletes, and starts while it is full", {
    ...skip,
    timeout: 120_000,
  }, async () => {
    const data = path.join(volume().folder, "node");
    let node = await startNode({ data });
    let connection = connectTo(node.url);
    const { streams } = connection.client;
    await streams.createStream({ name: "large", settings: { segmentMaxBytes: 1n << 20n } });
    const large = Array.from({ length: 12 }, (_, at) => new Uint8Array(300_000).fill(at));
    const append = (stream: string, value: Uint8Array) =>
      connection.client.log.append({ stream, records: [{ value }] });
    for (const value of large) await append("large", value);
    const small: Uint8Array[] = [];
    const appendSmall = async () => {
      const value = new TextEncoder().encode(`${small.length}`);
      await append("small", value);
      small.push(value);
    };
    await appendSmall();
    await append("deleted", new Uint8Array(10));

    const readAll = async (stream: string, from: bigint) => {
      const values: Uint8Array[] = [];
      for (let next = from; ;) {
        const start = { at: { case: "offset", value: next } } as const;
        const { batches, nextOffset, highWatermark } = await connection.client.log.read({ stream, start });
        values.push(...batches.flatMap(({ records }) => records.map(({ value }) => value)));
        next = nextOffset;
        if (next === highWatermark) return values;
      }
    };
    volume().fill();
    await appendUntilDiskFull(appendSmall);
    assert.deepEqual(await readAll("large", 0n), large);
    assert.deepEqual(await readAll("small", 0n), small);
    await streams.trimStream({ name: "large", logStart: 8n });
    await streams.deleteStream({ name: "deleted" });
    volume().fill();
    await appendUntilDiskFull(appendSmall);
    assert.equal(await node.end("SIGKILL"), "SIGKILL");
    connection.close();

    node = await startNode({ data });
    connection = connectTo(node.url);
    assert.deepEqual(await readAll("large", 8n), large.slice(8));
    assert.deepEqual(await readAll("small", 0n), small);
    await appendUntilDiskFull(appendSmall);
    volume().empty();
    await untilTaken(appendSmall);
    assert.deepEqual(await readAll("small", 0n), small);
    connection.close();
    assert.equal(await node.end("SIGTERM"), 0, node.output());
  });

  test("a trim of all records frees the disk that one stream has filled", { ...skip, timeout: 120_000 }, async () => {
    const node = await startNode({ data: path.join(volume().folder, "node") });
    const { client, close } = connectTo(node.url);
    let highWatermark = 0n;
    const append = async (count = 1) => {
      const records = Array.from({ length: count }, () => ({ value: new Uint8Array(300_000) }));
      const { nextOffset } = await client.log.append({ stream: "all", records });
      highWatermark = nextOffset ?? highWatermark;
    };
    for (let i = 0; i < 15; i++) await append(10);
    await appendUntilDiskFull(append);
    await client.streams.trimStream({ name: "all", logStart: highWatermark });
    const { stream } = await client.streams.getStream({ name: "all" });
    assert.ok(stream && stream.storedBytes < 1000n, `${stream?.storedBytes} bytes`);
    await untilTaken(append);
    close();
    assert.equal(await node.end("SIGTERM"), 0, node.output());
  });

  for (const { name, fillsAt } of [
    { name: "has created the segment but not written to it", fillsAt: ".log" },
    { name: "has created the segment but not its index", fillsAt: ".index" },
  ]) {
    longTest(
      `C017: the volume fills up when a segment roll ${name}; the next append succeeds once there is space`,
      {
        ...skip,
        timeout: 30_000,
      },
      async () => {
        const data = path.join(volume().folder, "roll");
        let armed = false;
        const disk = fillingDisk(fillsAt, () => armed && volume().fill());
        const folder = await open(data, disk);
        const log = make(folder);
        const contents: number[] = [];
        const append = async () => {
          const { index } = await log.append({
            kind: BatchKind.records,
            payload: payload(contents.length),
            recordCount: 1,
          });
          contents[index] = contents.length;
        };
        for (let i = 0; i < 30; i++) await append();
        armed = true;
        let rejected = 0;
        for (let i = 0; i < 200 && rejected < 3; i++) {
          await append().catch((error: unknown) => {
            assert.ok(error instanceof NoSpaceError, String(error));
            rejected++;
          });
        }
        armed = false;
        assert.ok(rejected > 0 || fillsAt === ".index");
        volume().empty();
        await untilTaken(append);
        for (let i = 0; i < 30; i++) await append();
        await checkRead(log);
        await folder.close();
        const names = fs.readdirSync(path.join(data, "groups", "1", "1")).sort();
        const orphans = names.filter(
          (file) => file.endsWith(".index") && !names.includes(file.replace(".index", ".log")),
        );
        assert.deepEqual(orphans, []);
        const again = await open(data, nodeDisk());
        const found = again.log(1);
        assert.ok(found);
        await checkRead(found);
        await again.close();

        async function checkRead(of: GroupLog) {
          const belowIndex = of.durableEnd.index;
          const batches = await of.read({ from: { index: 0 }, belowIndex, maxBytes: 1 << 30 });
          const values = batches.filter(({ kind }) => kind === BatchKind.records).map((batch) => batch.payload);
          assert.deepEqual(values, contents.filter((value) => value !== undefined).map(payload));
        }
      },
    );
  }
});

function payload(number: number): Uint8Array {
  return new Uint8Array(20_000).fill(number);
}

function open(data: string, disk: Disk): Promise<DataFolder> {
  return openDataFolder({
    ...{ path: data, disk, clock: systemClock, hash: systemHash, random: systemRandom },
    settings: {
      journalFileBytes: 1 << 20,
      journalFiles: 4,
      arenaBytes: 1 << 20,
      unflushedMaxBytes: 1,
      freeSpaceReserve: 0,
    },
  });
}

function make(folder: DataFolder): GroupLog {
  const { log } = folder.create({
    ...{ group: 1, checkpointState: new Uint8Array(5), startOffset: 0, appendTimeMicros: 1, note: new Uint8Array(0) },
  });
  endSegments(log, { maxBytes: 200_000, maxAgeMicros: 1e16 }, () => new Uint8Array(20));
  return log;
}

/** The real disk, which calls `fill` when a file with this suffix has been created. */
function fillingDisk(ending: string, fill: () => void): Disk {
  const disk = nodeDisk();
  return {
    ...disk,
    async open(file, options) {
      const isNew = options.create && !fs.existsSync(file);
      const opened = await disk.open(file, options);
      if (isNew && file.endsWith(ending)) fill();
      return opened;
    },
  };
}

/**
 * Appends until the error names the reserve. The node's view of the volume may be half a second old, so earlier appends
 * may hit the full volume itself.
 */
async function appendUntilDiskFull(append: () => Promise<void>): Promise<void> {
  for (const end = performance.now() + againMs; ;) {
    const error = await firstRejection(append);
    const { code, message } = error;
    const [detail] = error.findDetails(ErrorDetailSchema);
    assert.equal(code, Code.ResourceExhausted, message);
    assert.equal(detail?.reason, Reason.DISK_FULL);
    if (/free_space_reserve/.test(message)) return;
    assert.match(message, /node's disk is full/);
    assert.ok(performance.now() < end, `no error named the reserve within ${againMs} ms: ${message}`);
  }
}

/**
 * Appends until one is rejected. The appends are paced, because a node checks its free space only twice a second, and
 * appends could use up the journal in between.
 */
async function firstRejection(append: () => Promise<void>): Promise<ConnectError> {
  for (const end = performance.now() + againMs; performance.now() < end;) {
    try {
      await append();
    } catch (error) {
      return ConnectError.from(error);
    }
    await new Promise((resolve) => setTimeout(resolve, paceMs));
  }
  return assert.fail(`no append was rejected for ${againMs} ms`);
}

async function untilTaken(append: () => Promise<void>): Promise<void> {
  for (const end = performance.now() + againMs; ;) {
    try {
      await append();
      return;
    } catch (error) {
      if (performance.now() > end) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}

class Count {
  readonly #counts = new Map<string, number>();

  add([what]: SubjectReport): void {
    this.#counts.set(what, this.of(what) + 1);
  }

  of(what: SubjectReport[0]): number {
    return this.#counts.get(what) ?? 0;
  }

  clear(): void {
    this.#counts.clear();
  }
}
