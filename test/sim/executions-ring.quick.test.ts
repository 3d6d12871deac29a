/** Reuse of journal files, and the journal at starts and stops. */
import assert from "node:assert/strict";
import { describe } from "node:test";
import type { DataFolder } from "../../src/log/state/types.ts";
import {
  append,
  dataFolder,
  execution,
  journal,
  kibibyte,
  labels,
  large,
  nothingSurvives,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { busy, fill, groupLog, oneBorder, watchJournal } from "./support/ring-load.ts";
import { calls, type Hold } from "./support/scripted-disk.ts";

describe("when a journal file is reused", () => {
  execution("a vote, a floor and a note outlive the file that they were written to", async (machine) => {
    const { folder, log } = await machine.open();
    const vote = { term: 7, votedFor: { diskId: folder.diskId, generation: 0 } };
    const promised = { vote, floor: { term: 6, index: 90 }, note: new Uint8Array([1, 2, 3]) };
    await log.save(promised);
    await append(log, "a", large);
    await busy(machine.logOf(folder, 2), 120).done;
    machine.powerCut(nothingSurvives);
    const { log: again } = await machine.open();
    assert.deepEqual({ vote: again.vote, floor: again.floor, note: again.note }, promised);
  });

  execution("a group that was created and never flushed survives", async (machine) => {
    const { folder, log } = await machine.open();
    await append(log, "a");
    const { acknowledged, done } = busy(machine.logOf(folder, 2), 120);
    await done;
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual(await labels(groupLog(again.folder, 1)), ["a"]);
    assert.deepEqual(await labels(groupLog(again.folder, 2)), acknowledged);
  });

  execution(
    "a torn write to it is not mistaken for corruption",
    async (machine, isFull) => {
      const { folder, disk } = await machine.open();
      for (const group of [3, 4, 5]) machine.logOf(folder, group);
      // The file was either free for a while, or is reclaimed because the journal is full.
      const hold = disk.hold(isFull ? calls("write", `${dataFolder}/groups/`) : () => false);
      const { acknowledged, done } = busy(machine.logOf(folder, 2), 120);
      watch(done);
      let torn = false;
      disk.after(
        (call) => calls("write", journal(0))(call) && call.at === 0 && acknowledged.length > 0,
        () => {
          // Only the first sector of the new snapshot survives, and destroys the frame that was there.
          machine.powerCut({ ...nothingSurvives, sector: (path, sector) => path === journal(0) && sector === 0 });
          torn = true;
        },
      );
      if (isFull) await machine.until("the journal is full", () => folder.metrics.ringWaits > 0);
      hold.release();
      await machine.until("the first file is used again", () => torn);
      const again = await machine.open();
      assert.deepEqual(await labels(groupLog(again.folder, 2)), acknowledged);
      await append(groupLog(again.folder, 2), "next");
    },
    { variants: [false, true] },
  );

  execution(
    "all unflushed batches of a log are relocated together, so that they stay in order",
    async (machine, frames) => {
      const { folder, log } = await machine.open();
      const other = machine.logOf(folder, 2);
      await append(log, "a");
      // Advance into the second journal file, so that both files hold unflushed batches.
      await busy(other, 16).done;
      await append(log, "b");
      await busy(other, frames).done;
      await append(log, "c");
      machine.powerCut(nothingSurvives);
      assert.deepEqual(await labels((await machine.open()).log), ["a", "b", "c"]);
    },
    { variants: Array.from({ length: 12 }, (_, i) => 15 + 3 * i) },
  );

  execution("batches that are being flushed when they are due for relocation keep their file", async (machine) => {
    const { folder, disk, log } = await machine.open();
    await append(log, "s");
    const hold = disk.hold(calls("sync", segmentPath()));
    watch(append(log, "never synced", large));
    await machine.until("it is written", () => hold.held.length > 0);
    const other = machine.logOf(folder, 2);
    const filled = watch(fill(other, 100));
    await machine.until(
      "the journal is full, or all frames are written",
      () => folder.metrics.ringWaits > 0 || filled.outcome === "done",
    );
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["s"]);
  });

  execution(
    "relocated batches come after the flushed position that they follow",
    async (machine) => {
      machine.segmentMaxBytes = 3000;
      const { folder, disk, log } = await machine.open();
      const flush = disk.hold(calls("sync", segmentPath()));
      await append(log, "x", oneBorder);
      await append(log, "s");
      await machine.until("all but the newest is flushed", () => flush.held.length > 0);
      const other = machine.logOf(folder, 2);
      // Continue to the frame that starts reclamation. The flush ends before that frame is synced, so its flushed
      // position is pending.
      await fill(other, 18);
      const frame = disk.hold(calls("sync", journal(1)));
      const filled = fill(other, 12);
      await machine.until("half of the journal is full", () => frame.held.length > 0);
      flush.release();
      await machine.pass(20);
      frame.release();
      await filled;
      machine.powerCut(nothingSurvives);
      const again = await machine.open();
      assert.equal(again.log.corruption, undefined);
      assert.deepEqual(await labels(again.log), ["x", "s"]);
    },
    { settings: { unflushedMaxBytes: 3000 } },
  );

  execution(
    "after a start that fills the journal, appends soon stop waiting for a file",
    async (machine, framesLeft) => {
      const appendInTurn = async (folder: DataFolder, isDone: (appends: number) => boolean) => {
        for (let appends = 0; !isDone(appends); appends++) {
          await append(machine.logOf(folder, 2 + (appends % 4)), "a", oneBorder);
          await machine.pass(25);
        }
      };
      const first = await machine.open();
      first.disk.hold(calls("write", `${dataFolder}/groups/`));
      // The last two frames of the journal are reserved.
      const usedBytes = first.folder.metrics.ringBytesMax - (2 + framesLeft) * 4 * kibibyte;
      await appendInTurn(first.folder, () => first.folder.metrics.ringBytesUsed >= usedBytes);
      machine.kill();

      const { folder } = await machine.open();
      await appendInTurn(folder, (appends) => appends === 48);
      const { ringWaits } = folder.metrics;
      await appendInTurn(folder, (appends) => appends === 96);
      assert.equal(folder.metrics.ringWaits, ringWaits);
    },
    { variants: [0, 1, 2, 3] },
  );

  execution("no frame spans files, and none is written before the previous one is synced", async (machine) => {
    const { folder, disk } = await machine.open();
    watchJournal(disk, 64 * kibibyte);
    await Promise.all([busy(machine.logOf(folder, 2), 60).done, busy(machine.logOf(folder, 3), 60).done]);
  });

  execution("reads in progress are awaited first", async (machine) => {
    machine.settings = { ...machine.settings, arenaBytes: 0 };
    const { folder, disk, log } = await machine.open();
    await append(log, "a");
    const other = machine.logOf(folder, 2);
    await busy(other, 12).done;
    // Other reads may proceed, such as those for the relocation.
    const hold: Hold = disk.hold((call) => calls("read", journal(0))(call) && hold.held.length === 0);
    const read = labels(log);
    await machine.until("the unflushed batch is read", () => hold.held.length > 0);
    const { done } = busy(other, 80);
    await machine.pass(400);
    hold.release();
    assert.deepEqual(await read, ["a"]);
    await done;
  });
});

describe("starts and stops", () => {
  execution("appends after a clean stop and a restart survive a crash", async (machine) => {
    const first = await machine.open();
    await append(first.log, "a", large);
    await first.folder.close();
    const { folder, log } = await machine.open();
    assert.equal(folder.report.kind, "clean");
    await append(log, "b", large);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a", "b"]);
    assert.equal(again.folder.report.kind, "recovered");
  });

  execution(
    "a start writes one frame at a time, even while it reclaims space",
    async (machine) => {
      const { folder, disk } = await machine.open();
      const other = machine.logOf(folder, 2);
      await append(other, "first");
      // Nothing is reclaimed, so the journal fills up.
      disk.hold(calls("write", `${dataFolder}/groups/`));
      const written = [watch(busy(other, 100).done), watch(busy(machine.logOf(folder, 3), 100).done)];
      await machine.until("appends wait", () => folder.metrics.ringWaits > 0);
      assert.ok(written.every(({ outcome }) => outcome === "waits"));
      machine.kill();
      const recovery = machine.begin();
      watchJournal(recovery.disk, 64 * kibibyte);
      const again = await recovery.opened;
      const found = await labels(groupLog(again.folder, 2));
      assert.ok(found.length > 10);
      await append(groupLog(again.folder, 2), "next");
      machine.powerCut(nothingSurvives);
      assert.deepEqual(await labels(groupLog((await machine.open()).folder, 2)), [...found, "next"]);
    },
    { settings: { flushedPositionDelayMs: 1 } },
  );
});
