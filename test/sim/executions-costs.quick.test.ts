/**
 * The cost of the log's operations, counted in disk calls and bytes. These tests guard against slowness and stalls, not
 * data loss.
 */
import assert from "node:assert/strict";
import { describe } from "node:test";
import type { GroupLog } from "../../src/log/state/types.ts";
import { UnflushedBatches } from "../../src/log/state/unflushed.ts";
import { BatchKind, batchHeaderBytes } from "../../src/model/batch.ts";
import { NoSpaceError } from "../../src/model/disk-errors.ts";
import {
  ampleBytes,
  append,
  appendAll,
  dataFolder,
  execution,
  journal,
  kibibyte,
  labels,
  large,
  type Machine,
  mebibyte,
  nothingSurvives,
  type OpenProcess,
  segmentPath,
  syncedFrame,
  watch,
} from "./support/machine.ts";
import { calls, type DiskCall } from "./support/scripted-disk.ts";

const ofSegments = `${dataFolder}/groups/`;
const ofJournal = `${dataFolder}/journal/`;

function groupOf({ path }: DiskCall): number {
  return Number(path.slice(ofSegments.length).split("/")[0]);
}

/** Fills the journal with frames that hold no unflushed batches, while `shouldContinue` returns true. */
async function fillRing(log: GroupLog, shouldContinue: () => boolean): Promise<void> {
  for (let term = log.vote.term + 1; shouldContinue(); term++) await log.save({ vote: { term } });
}

describe("journal reclamation", () => {
  const settings = { journalFileBytes: 256 * kibibyte };

  /**
   * Puts unflushed batches into the first journal file: n batches for group n from 1 to 6, and one for each other
   * group.
   */
  async function appendUnflushed(
    machine: { logOf(folder: OpenProcess["folder"], group: number): GroupLog },
    { folder }: OpenProcess,
  ) {
    for (const group of [3, 6, 1, 5, 2, 4]) {
      const log = machine.logOf(folder, group);
      for (let i = 0; i < group; i++) await append(log, `${i}`, 5000);
    }
    for (const group of [7, 8, 9]) await append(machine.logOf(folder, group), "only", 500);
  }

  execution(
    "reclamation flushes the largest logs first, and relocates small ones",
    async (machine) => {
      const opened = await machine.open();
      await appendUnflushed(machine, opened);
      const { folder, disk } = opened;
      const usedAgain = (call: DiskCall) =>
        calls("write", journal(0))(call) && call.at === 0 && call.bytes < 64 * kibibyte;
      await fillRing(machine.logOf(folder, 10), () => !disk.calls.some(usedAgain));
      const flushed = disk.calls.filter((call) => calls("write", ofSegments)(call) && call.path.endsWith(".log"));
      assert.deepEqual(flushed.map(groupOf), [6, 5, 4, 3, 2, 1]);
      assert.equal(disk.calls.filter(calls("sync", ofSegments)).length, 6);
      for (const group of [7, 8, 9]) assert.deepEqual(await labels(machine.logOf(folder, group)), ["only"]);
    },
    { settings },
  );

  execution(
    "small logs that fill most of a file are relocated in several frames, and only a few are flushed",
    async (machine) => {
      const { folder, disk } = await machine.open();
      const groups = Array.from({ length: 250 }, (_, i) => i + 1);
      await Promise.all(groups.map((group) => append(machine.logOf(folder, group), "only", 3000)));
      const callsBefore = disk.calls.length;
      const usedAgain = (call: DiskCall) => calls("write", journal(0))(call) && call.at === 0;
      const busy = machine.logOf(folder, 1000);
      while (!disk.calls.slice(callsBefore).some(usedAgain)) await append(busy, "busy", 30_000);
      const flushed = new Set(disk.calls.filter(calls("write", ofSegments)).map(groupOf));
      assert.ok(flushed.size > 1 && flushed.size < 20, `${flushed.size} logs were flushed`);
      assert.equal(folder.metrics.ringWaits, 0);
      for (const group of groups) assert.deepEqual(await labels(machine.logOf(folder, group)), ["only"]);
    },
    { settings: { journalFileBytes: mebibyte, journalFiles: 4 } },
  );

  execution(
    "at most two flushes sync at once, however many are waiting",
    async (machine) => {
      const opened = await machine.open();
      await appendUnflushed(machine, opened);
      const { folder, disk } = opened;
      const hold = disk.hold(calls("sync", ofSegments));
      watch(fillRing(machine.logOf(folder, 10), () => true));
      await machine.until("the journal is full", () => folder.metrics.ringWaits > 0);
      await machine.pass(100);
      assert.equal(hold.held.length, 2);
    },
    { settings },
  );
});

describe("a large snapshot", () => {
  const settings = { journalFileBytes: 256 * kibibyte, journalUnitBytes: 4 * kibibyte };

  async function openWithLargeSnapshot(machine: Machine): Promise<OpenProcess> {
    const opened = await machine.open();
    const groups = Array.from({ length: 100 }, (_, i) => i + 1);
    await Promise.all(groups.map((group) => append(machine.logOf(opened.folder, group), "only")));
    return opened;
  }

  execution(
    "gets its space in a new file while appends continue",
    async (machine) => {
      const { folder, disk } = await openWithLargeSnapshot(machine);
      const hold = disk.hold(calls("sync", journal(1)));
      const log = machine.logOf(folder, 1);
      let framesMeanwhile = 0;
      watch(fillRing(log, () => hold.held.length === 0 || ++framesMeanwhile < 5));
      await machine.until("frames are written while the file is allocated", () => framesMeanwhile === 5);
    },
    { settings },
  );

  execution(
    "survives a power cut while its file is prepared",
    async (machine) => {
      const first = await openWithLargeSnapshot(machine);
      const hold = first.disk.hold(calls("sync", journal(1)));
      let framesMeanwhile = 0;
      await fillRing(machine.logOf(first.folder, 1), () => hold.held.length === 0 || ++framesMeanwhile < 5);
      machine.powerCut(nothingSurvives);
      const { folder, disk } = await machine.open();
      await fillRing(machine.logOf(folder, 1), () => !disk.calls.some(calls("write", journal(2))));
      assert.deepEqual(await labels(machine.logOf(folder, 100)), ["only"]);
    },
    { settings },
  );

  execution(
    "is written to the file that was prepared before a clean stop",
    async (machine) => {
      const first = await openWithLargeSnapshot(machine);
      await fillRing(machine.logOf(first.folder, 1), () => !first.disk.calls.some(calls("write", journal(1))));
      await first.folder.close();
      const { folder, disk } = await machine.open();
      assert.equal(folder.report.isIndexed, true);
      await fillRing(machine.logOf(folder, 1), () => !disk.calls.some(calls("write", journal(2))));
      assert.deepEqual(await labels(machine.logOf(folder, 100)), ["only"]);
    },
    { settings },
  );
});

describe("disk space", () => {
  execution(
    "repeated starts succeed on a full disk",
    async (machine) => {
      const { log } = await machine.open();
      const acknowledged: string[] = [];
      machine.fill();
      // Fill the disk until the journal can't grow by even one minimal frame.
      for (const bytes of [100_000, 3000]) {
        for (let isFull = false; !isFull;) {
          const label = `${acknowledged.length}`;
          await append(log, label, bytes).then(
            () => acknowledged.push(label),
            (error: unknown) => {
              assert.ok(error instanceof NoSpaceError);
              isFull = true;
            },
          );
        }
      }
      for (let start = 0; start < 5; start++) {
        machine.kill();
        assert.equal(machine.disk.space.freeBytes, 0);
        assert.deepEqual(await labels((await machine.open()).log), acknowledged);
      }
      machine.disk.totalBytes = ampleBytes;
      machine.kill();
      await append((await machine.open()).log, "again");
    },
    { settings: { journalUnitBytes: mebibyte, journalFileBytes: 8 * mebibyte } },
  );
});

describe("the cost of starts, appends and streams", () => {
  execution(
    "indexes of deleted logs don't count toward the index memory limit",
    async (machine) => {
      machine.segmentMaxBytes = 3000;
      const { folder, disk, log } = await machine.open();
      await appendAll(log, ["a", "b", "c"], large);
      for (let group = 2; group < 12; group++) {
        const gone = machine.logOf(folder, group);
        await append(gone, "x", large);
        await labels(gone);
        await folder.remove(group);
      }
      const ofIndexes = (call: DiskCall) => call.name === "read" && call.path.endsWith(".index");
      await labels(log);
      const before = disk.calls.filter(ofIndexes).length;
      for (let time = 0; time < 3; time++) await labels(log);
      assert.equal(disk.calls.filter(ofIndexes).length, before);
    },
    { settings: { indexMemoryBytes: 1000 } },
  );

  execution(
    "a segment without an index file is scanned once, though its index is dropped again and again",
    async (machine) => {
      const first = await machine.open();
      for (const group of [1, 2]) {
        const log = machine.logOf(first.folder, group);
        for (let at = 0; at < 40; at++) await append(log, `${at}`, large);
      }
      machine.kill();
      machine.settings = { ...machine.settings, indexMemoryBytes: 0 };
      const { folder, disk } = await machine.open();
      const bytes: number[] = [];
      for (const group of [1, 2, 1, 2]) {
        const before = disk.calls.length;
        await machine.logOf(folder, group).read({ from: { index: 39 }, belowIndex: 40, maxBytes: 1 });
        const reads = disk.calls.slice(before).filter(calls("read", ofSegments));
        bytes.push(reads.reduce((sum, read) => sum + read.bytes, 0));
      }
      const [scanned, , ...others] = bytes;
      assert.ok(scanned !== undefined && scanned > 40 * large, `${bytes}`);
      for (const read of others) assert.ok(read < 6 * large, `${bytes}`);
    },
  );

  execution(
    "sealing a segment whose index was dropped reads nothing",
    async (machine) => {
      machine.segmentMaxBytes = 40 * large;
      const { folder, disk, log } = await machine.open();
      const other = machine.logOf(folder, 2);
      // With so little memory, each flush writes the index, and the other log's next flush evicts that index from
      // memory.
      for (let at = 0; at < 50; at++) for (const each of [log, other]) await append(each, `${at}`, large);
      assert.equal((await machine.segmentNames()).length, 2);
      assert.deepEqual(disk.calls.filter(calls("read", ofSegments)), []);
      assert.equal((await labels(log)).length, 50);
    },
    { settings: { indexMemoryBytes: 0 } },
  );

  execution("a start reads only the journal, and each log beyond its flushed position", async (machine) => {
    const { folder } = await machine.open();
    const groups = Array.from({ length: 20 }, (_, i) => i + 1);
    for (const group of groups) {
      // Segments of 100 KiB. The journal holds their flushed positions and a small batch.
      await appendAll(
        machine.logOf(folder, group),
        Array.from({ length: 20 }, (_, i) => `${i}`),
        large,
      );
      await append(machine.logOf(folder, group), "small", 10);
    }
    machine.kill();
    const { disk } = await machine.open();
    const read = (path: string) => disk.calls.filter(calls("read", path)).reduce((sum, { bytes }) => sum + bytes, 0);
    const opened = disk.calls.filter(calls("open", ofSegments));
    console.log(`bytes read: ${read(ofSegments)} from 20 logs of 100 KiB, ${read(ofJournal)} from the journal`);
    assert.ok(read(ofSegments) <= groups.length * 4 * kibibyte);
    // Each log opens the segment that holds its flushed position, and tries to open the next segment.
    assert.ok(opened.length <= 2 * groups.length);
    // The journal is read three times: to find its end, to scan beyond the end, and to replay it.
    assert.ok(read(ofJournal) <= 4 * 3 * 64 * kibibyte);
  });

  execution("after a clean stop, a start reads only the size and the first header of a log's file", async (machine) => {
    const first = await machine.open();
    await append(first.log, "a", large);
    await append(first.log, "b");
    await first.folder.close();
    const { disk } = await machine.open();
    const opened = disk.calls.filter((call) => calls("open", ofSegments)(call) || calls("read", ofSegments)(call));
    assert.deepEqual(
      opened.map(({ name, path, bytes }) => `${name} ${path} ${bytes}`),
      [`open ${segmentPath()} 0`, `read ${segmentPath()} ${batchHeaderBytes}`],
    );
  });

  execution("appends to 25 streams are one frame and one sync", async (machine) => {
    const { folder, disk } = await machine.open();
    const logs = Array.from({ length: 25 }, (_, i) => machine.logOf(folder, i + 1));
    await Promise.all(logs.map((log) => append(log, "first")));
    const before = disk.calls.length;
    await Promise.all(logs.map((log) => append(log, "second")));
    assert.deepEqual(
      disk.calls.slice(before).map(({ name, path }) => `${name} ${path}`),
      [`write ${journal(0)}`, `sync ${journal(0)}`, `write ${syncedFrame}`],
    );
  });

  execution("an unflushed batch takes 16 bytes of memory", async () => {
    // Counts the memory that the entries allocate.
    const allocated: number[] = [];
    const real = globalThis.Uint32Array;
    globalThis.Uint32Array = new Proxy(real, {
      construct(target, args: [number]) {
        const array = new target(...args);
        allocated.push(array.byteLength);
        return array;
      },
    });
    const count = 1 << 16;
    try {
      const unflushed = new UnflushedBatches(0);
      for (let i = 0; i < count; i++) {
        unflushed.push({ ringPosition: i, bytes: 260, baseOffset: i, appendTimeMicros: i, kind: BatchKind.records });
      }
    } finally {
      globalThis.Uint32Array = real;
    }
    // The capacity doubles, so it may be up to twice the needed size. It is exact if the count is a power of two.
    assert.equal(Math.max(...allocated), 16 * count);
  });

  execution("creating a stream costs one sync, of the journal", async (machine) => {
    const { folder, disk } = await machine.open();
    await machine.pass(20);
    const before = disk.calls.length;
    await append(machine.logOf(folder, 2), "with its first batch");
    assert.deepEqual(
      disk.calls.slice(before).map(({ name, path }) => `${name} ${path}`),
      [`write ${journal(0)}`, `sync ${journal(0)}`, `write ${syncedFrame}`],
    );
  });
});

execution(
  "many small unflushed batches are flushed in parts, so that they don't block other work",
  async (machine) => {
    const { folder, disk } = await machine.open();
    const log = machine.logOf(folder, 1);
    await appendAll(
      log,
      Array.from({ length: 5000 }, (_, i) => `${i}`),
      8,
    );
    await folder.close();
    const written = disk.calls.filter((call) => calls("write", ofSegments)(call) && call.path.endsWith(".log"));
    assert.ok(written.length > 0);
    // The limit for unflushed batches is 512 KiB, but one flush takes at most 2,000 batches of 136 bytes.
    for (const { bytes } of written) assert.ok(bytes < 300_000, `${bytes} bytes at once`);
  },
  { settings: { unflushedMaxBytes: 512 * kibibyte, journalFileBytes: 16 * mebibyte } },
);
