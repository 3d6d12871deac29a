/** Failures of truncations, trims and checkpoint installations that random runs found, each reduced to a few steps. */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { segmentName } from "../../src/log/format/format.ts";
import { BatchKind, type StoredBatch } from "../../src/model/batch.ts";
import { DiskError, NoSpaceError } from "../../src/model/disk-errors.ts";
import { TailraceError } from "../../src/model/errors.ts";
import { FolderNode } from "../../src/sim/storage/folder-node.ts";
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
  nothingSurvives,
  readAll,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { storedBytes } from "./support/planted.ts";
import { calls } from "./support/scripted-disk.ts";

describe("after a failed sync", () => {
  execution("of a folder, the journal acknowledges nothing and nothing is changed", async (machine) => {
    const { log, folder } = await machine.open();
    await appendAll(log, ["a", "b"]);
    // The flushed bytes are in the segment, but its name may not be durable.
    machine.disk.script = { syncFails: (path) => path === `${dataFolder}/groups/1/1` };
    await assert.rejects(append(log, "c", large), DiskError);
    await folder.failed;
    const promises = [log.truncateSuffix(1), log.save({ floor: { term: 1, index: 2 } }), folder.remove(1)];
    for (const { status } of await Promise.allSettled(promises)) assert.equal(status, "rejected");
    machine.kill();
    machine.disk.script = {};
    const found = await labels((await machine.open()).log);
    // The failed append may or may not be stored. The acknowledged appends must be.
    assert.deepEqual(found.slice(0, 2), ["a", "b"]);
  });
});

describe("a stop", () => {
  execution(
    "completes if the disk fails during a pending deletion, while that log's journal space is being reclaimed",
    async (machine) => {
      const { log, folder, disk } = await machine.open();
      await append(log, "a");
      const hold = disk.hold(calls("sync", segmentPath()));
      const flushed = watch(append(log, "b", large));
      await machine.until("b is in flight", () => hold.held.length > 0);
      const removed = watch(folder.remove(1));
      const other = machine.logOf(folder, 2);
      for (let term = 1; folder.metrics.ringBytesUsed < 110 * kibibyte; term++) await other.save({ vote: { term } });
      machine.disk.script = { syncFails: (path) => path === segmentPath() };
      hold.release();
      await folder.failed;
      await folder.close();
      assert.ok(flushed.outcome instanceof DiskError);
      assert.ok(removed.outcome instanceof DiskError);
    },
    { settings: { relocateMaxBytes: 1 } },
  );

  execution("waits for a later truncation, and for the work that it blocks", async (machine) => {
    const { log, folder, disk } = await machine.open();
    await appendAll(log, ["a", "b"], large);
    const hold = disk.hold(calls("write", journal(0)));
    const c = append(log, "c");
    await machine.until("c is in flight", () => hold.held.length > 0);
    const d = append(log, "d");
    const closed = folder.close();
    await machine.pass(1);
    const truncation = log.truncateSuffix(2);
    hold.release();
    await Promise.all([c, d, truncation, closed]);
    assert.deepEqual(await labels((await machine.open()).log), ["a", "d"]);
  });
});

describe("if a frame finds no space", () => {
  execution("its appends are rejected, and hard state is saved in a smaller frame", async (machine) => {
    const { log } = await machine.open();
    await append(log, "a");
    // Overwriting needs space too. There is enough for one frame of the minimum size.
    machine.disk.faults = { syncFails: 0, writeBackFails: 0, copyOnWrite: true };
    machine.fill(4096);
    const appended = Array.from({ length: 12 }, () => append(log, "b", 190));
    const saved = log.save({ floor: { term: 3, index: 2 }, note: new Uint8Array(500) });
    for (const { status } of await Promise.allSettled(appended)) assert.equal(status, "rejected");
    await saved;
    machine.powerCut();
    machine.disk.totalBytes = ampleBytes;
    const again = (await machine.open()).log;
    assert.deepEqual(again.floor, { term: 3, index: 2 });
    assert.deepEqual(await labels(again), ["a"]);
  });

  execution("a checkpoint installation leaves nothing open and nothing changed", async (machine) => {
    const { log, folder } = await machine.open();
    await append(log, "a");
    const [checkpoint] = await readAll(log);
    assert.ok(checkpoint);
    // Enough space for two folders and a name, but not for the file's content.
    machine.fill(8193);
    await assert.rejects(log.install(storedBytes(checkpoint)), NoSpaceError);
    assert.deepEqual(await labels(log), ["a"]);
    machine.disk.totalBytes = ampleBytes;
    await folder.close();
    assert.deepEqual(machine.openFiles, []);
  });
});

describe("a removed file that reappears after a power cut", () => {
  execution("is removed by the next start, even after a clean stop", async (machine) => {
    const batches = await segmentsOfSome(machine);
    const { log, folder } = await machine.open();
    const [, second, third] = batches.filter(isCheckpoint);
    assert.ok(second && third);
    log.setCommit(log.durableEnd.index);
    await log.truncatePrefix(second.index);
    await folder.close();
    machine.powerCut(nothingSurvives);
    assert.ok(namesIn(machine, "groups/1/1").includes(segmentName(0)), "the file is back");
    const again = await machine.open();
    assert.equal(again.folder.report.kind, "clean");
    assert.ok(!namesIn(machine, "groups/1/1").includes(segmentName(0)));

    await again.log.install(storedBytes(third));
    await again.folder.close();
    machine.powerCut(nothingSurvives);
    assert.deepEqual(namesIn(machine, "groups/1"), ["1", "2"], "the log is back");
    assert.equal((await machine.open()).folder.report.kind, "clean");
    assert.deepEqual(namesIn(machine, "groups/1"), ["2"]);
  });
});

describe("a lost journal file", () => {
  execution("is detected, even if it was just created and holds the newest frames", async (machine) => {
    const { log, folder } = await machine.open();
    for (let i = 0; !namesIn(machine, "journal").includes("1"); i++) await append(log, `${i}`);
    await append(log, "in the second file");
    await folder.close();
    await lose(machine, journal(1));
    await assert.rejects(machine.open(), /it should have 2 files, but has 1/);
  });
});

describe("in a corrupt log", () => {
  execution("a read of a batch in a missing file reports corruption instead of returning nothing", async (machine) => {
    const batches = await segmentsOfSome(machine);
    const [, second = 0, third = 0] = batches.filter(isCheckpoint).map(({ index }) => index);
    assert.ok(second > 0 && third > second, "there are three segments");
    await lose(machine, segmentPath(second));
    const { log } = await machine.open();
    await assert.rejects(log.read({ from: { index: third - 1 }, belowIndex: third, maxBytes: 1 }), isCorrupt);
  });

  execution(
    "a start that repeats a truncation into a missing file reports only that log as corrupt",
    async (machine) => {
      machine.settings = { ...machine.settings, unflushedMaxBytes: 1 };
      const { log, folder, disk } = await machine.open();
      await appendAll(log, ["a", "b", "c"]);
      await append(machine.logOf(folder, 2), "other");
      await machine.pass(50);
      // The truncation's record is durable, but the files are not truncated yet.
      const hold = disk.hold(calls("truncate", segmentPath()));
      const truncation = watch(log.truncateSuffix(2));
      await machine.until("the file is about to be truncated", () => hold.held.length > 0);
      machine.kill();
      assert.equal(truncation.outcome, "waits");
      await lose(machine, segmentPath());
      const again = await machine.open();
      assert.match(again.log.corruption ?? "", /missing/);
      assert.deepEqual(await labels(machine.logOf(again.folder, 2)), ["other"]);
    },
  );

  execution("the prefix is not truncated up to an unflushed checkpoint, which would need a flush", async (machine) => {
    machine.segmentMaxBytes = 400;
    const { log, folder } = await machine.open();
    // One batch in a segment, and several segments' worth of unflushed batches.
    await append(log, "a", large);
    await appendAll(log, ["b", "c", "d", "e"]);
    const checkpoint = (await readAll(log)).findLast(isCheckpoint);
    assert.ok(checkpoint && checkpoint.index > 0);
    await folder.close();
    await lose(machine, segmentPath());
    const again = await machine.open();
    again.log.setCommit(again.log.durableEnd.index);
    await assert.rejects(again.log.truncatePrefix(checkpoint.index), isCorrupt);
    await append(machine.logOf(again.folder, 2), "other");
  });

  execution("a checkpoint installation gives an intact log that accepts appends", async (machine) => {
    const checkpoint = (await segmentsOfSome(machine)).findLast(isCheckpoint);
    assert.ok(checkpoint);
    await lose(machine, segmentPath());
    const { log } = await machine.open();
    await assert.rejects(append(log, "x"), isCorrupt);
    await log.install(storedBytes(checkpoint));
    await append(log, "y");
    assert.deepEqual(await labels(log), ["y"]);
  });
});

function isCheckpoint({ kind }: { kind: BatchKind }): boolean {
  return kind === BatchKind.checkpoint;
}

function isCorrupt(error: unknown): boolean {
  return error instanceof TailraceError && error.reason === "damaged";
}

/** Creates a cleanly stopped log with at least three segments. Returns its batches. */
async function segmentsOfSome(machine: Machine): Promise<StoredBatch[]> {
  machine.segmentMaxBytes = 900;
  machine.settings = { ...machine.settings, unflushedMaxBytes: 1 };
  const { log, folder } = await machine.open();
  await appendAll(log, ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"]);
  const batches = await readAll(log);
  await folder.close();
  return batches;
}

/** Lists a subfolder of the data folder. */
function namesIn(machine: Machine, path: string): string[] {
  const folder = machine.disk.find(`${dataFolder}/${path}`);
  assert.ok(folder instanceof FolderNode);
  return [...folder.names.keys()].sort();
}

/** Removes a file. */
async function lose(machine: Machine, path: string): Promise<void> {
  const process = machine.disk.attach();
  await process.remove(path);
  process.kill();
}
