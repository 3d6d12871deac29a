/** Flushes that fail or are not synced, and flushed positions that must not cover unsynced bytes. */
import assert from "node:assert/strict";
import { describe } from "node:test";
import type { DataFolder, GroupLog } from "../../src/log/state/types.ts";
import {
  append,
  appendAll,
  dataFolder,
  execution,
  journal,
  labels,
  large,
  type Machine,
  nothingSurvives,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { calls } from "./support/scripted-disk.ts";
import { holdFlush } from "./support/segment-file.ts";

/**
 * Fails the next sync of the first segment, and only that one. Then waits long enough for flushed positions to be
 * journaled.
 */
async function failFirstSync(machine: Machine, folder: DataFolder, act: () => unknown): Promise<void> {
  let syncs = 0;
  const syncFails = (path: string) => path === segmentPath() && ++syncs === 1;
  machine.disk.script = { syncFails, survives: nothingSurvives };
  act();
  await folder.failed;
  await machine.pass(50);
  machine.disk.script = {};
}

/** Checks that all acknowledged batches survive a power cut. */
async function lostNothing(machine: Machine, log: GroupLog, acknowledged: readonly string[]): Promise<void> {
  const { index } = log.durableEnd;
  machine.powerCut(nothingSurvives);
  const again = await machine.open();
  assert.equal(again.log.corruption, undefined);
  assert.deepEqual(await labels(again.log), acknowledged);
  assert.equal(again.log.durableEnd.index, index);
}

describe("syncs of segments", () => {
  execution("recovery rewrites the bytes that it keeps above the flushed position", async (machine) => {
    const { folder, log } = await machine.open();
    await append(log, "z", large);
    await appendAll(log, ["a", "b"]);
    machine.disk.script = { syncFails: (path) => path === segmentPath(), survives: nothingSurvives };
    watch(append(log, "c", large));
    await folder.failed;
    // The pages are now clean, but not on the disk.
    machine.kill();
    machine.disk.script = {};
    const kept = await labels((await machine.open()).log);
    assert.deepEqual(kept.slice(0, 3), ["z", "a", "b"]);
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), kept);
  });

  execution("recovery syncs the name of a segment that it relies on", async (machine) => {
    const { disk, log } = await machine.open();
    await append(log, "a");
    const hold = disk.hold(calls("sync folder", `${dataFolder}/groups/`));
    watch(append(log, "b", large));
    await machine.until("the file is synced, its name is not", () => hold.held.length > 0);
    machine.kill();
    const kept = await labels((await machine.open()).log);
    assert.deepEqual(kept, ["a", "b"]);
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), kept);
  });

  execution("a sync reports a failed write-back", async (machine) => {
    const { folder, disk, log } = await machine.open();
    await append(log, "z", large);
    disk.after(calls("write", segmentPath()), () => machine.disk.failWriteBack(segmentPath()));
    const [failed, appended] = [watch(folder.failed), watch(append(log, "a", large))];
    await machine.until("the operation has ended", () => failed.outcome !== "waits" || appended.outcome !== "waits");
    machine.powerCut(nothingSurvives);
    const acknowledged = appended.outcome === "done" ? ["z", "a"] : ["z"];
    assert.deepEqual(await labels((await machine.open()).log), acknowledged);
  });

  execution("a batch is not acknowledged before its predecessors are durable", async (machine) => {
    const opened = await machine.open();
    const { disk, log } = opened;
    await append(log, "z", large);
    const before = watch(append(log, "a", large));
    await holdFlush(machine, opened);
    const frames = disk.calls.filter(calls("write", journal(0))).length;
    const after = watch(append(log, "b"));
    await machine.pass(50);
    assert.deepEqual([before.outcome, after.outcome], ["waits", "waits"]);
    assert.equal(disk.calls.filter(calls("write", journal(0))).length, frames);
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["z"]);
  });

  execution(
    "a flush after a failed one does not count",
    async (machine) => {
      const opened = await machine.open();
      const { folder, log } = opened;
      await append(log, "z", large);
      const first = watch(append(log, "a", large));
      const hold = await holdFlush(machine, opened);
      const second = watch(append(log, "b", large));
      await machine.pass(50);
      await failFirstSync(machine, folder, () => hold.release());
      assert.notEqual(first.outcome, "done");
      assert.notEqual(second.outcome, "done");
      await lostNothing(machine, log, ["z"]);
    },
    { settings: { flushedPositionDelayMs: 1 } },
  );

  execution(
    "a second sync of a file starts only after the first has returned",
    async (machine) => {
      const { folder, log } = await machine.open();
      await append(log, "z", large);
      const first = watch(append(log, "a", large));
      await machine.pass(0.1);
      // If both ran concurrently, only the first to finish would report the failed write.
      await failFirstSync(machine, folder, () => watch(append(log, "b", large)));
      const acknowledged = first.outcome === "done" ? ["z", "a"] : ["z"];
      await lostNothing(machine, log, acknowledged);
    },
    { settings: { flushedPositionDelayMs: 1 } },
  );

  execution("a segment survives a power cut once one of its batches is acknowledged", async (machine) => {
    machine.segmentMaxBytes = 3000;
    const { log } = await machine.open();
    for (const [i, label] of ["a", "b", "c"].entries()) {
      await append(log, label, large);
      assert.equal((await machine.segmentNames()).length, i + 1);
    }
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a", "b", "c"]);
  });
});

describe("flushed positions", () => {
  execution(
    "the flushed position covers only synced segment bytes",
    async (machine) => {
      const opened = await machine.open();
      await append(opened.log, "z", large);
      await append(opened.log, "s");
      await machine.pass(50);
      watch(append(opened.log, "a", large));
      await holdFlush(machine, opened);
      await append(machine.logOf(opened.folder, 2), "other");
      await machine.pass(50);
      machine.powerCut(nothingSurvives);
      const again = await machine.open();
      assert.equal(again.log.corruption, undefined);
      assert.deepEqual(await labels(again.log), ["z", "s"]);
    },
    { settings: { flushedPositionDelayMs: 1 } },
  );

  execution("batches journaled after a start follow those that recovery kept", async (machine) => {
    const first = await machine.open();
    await append(first.log, "z", large);
    machine.kill();
    await append((await machine.open()).log, "s");
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["z", "s"]);
  });

  execution("a journaled batch comes after the flushed position that it follows", async (machine) => {
    const { log } = await machine.open();
    await append(log, "z", large);
    await append(log, "s");
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["z", "s"]);
  });

  execution(
    "a flushed position applies only to its own log",
    async (machine) => {
      const opened = await machine.open();
      const other = machine.logOf(opened.folder, 2);
      await append(opened.log, "s");
      watch(append(opened.log, "a", large));
      await holdFlush(machine, opened);
      await append(other, "x", large);
      // Wait until the second log's flushed position is journaled. The first log has no synced segment bytes yet.
      await machine.pass(50);
      await append(other, "y");
      machine.powerCut(nothingSurvives);
      const again = await machine.open();
      assert.deepEqual(await labels(again.log), ["s"]);
      assert.deepEqual(await labels(machine.logOf(again.folder, 2)), ["x", "y"]);
    },
    { settings: { flushedPositionDelayMs: 1 } },
  );
});
