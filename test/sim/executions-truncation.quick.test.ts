/**
 * Suffix truncations. Each test follows a replica through appends, a truncation that a leader requests, and more
 * appends, and shows why one rule of the journal is needed.
 */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { joinBytes } from "../../src/base/bytes.ts";
import { systemHash } from "../../src/host/hash.ts";
import { checkpointPrefixBytes, digestBytes } from "../../src/log/format/format.ts";
import { verifyStored } from "../../src/log/format/stored-batch.ts";
import type { GroupLog } from "../../src/log/state/types.ts";
import { BatchKind } from "../../src/model/batch.ts";
import {
  allSurvives,
  append,
  appendAll,
  dataFolder,
  execution,
  journal,
  labels,
  large,
  type Machine,
  nothingSurvives,
  readAll,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { storedBytes } from "./support/planted.ts";
import { calls, type ScriptedDisk } from "./support/scripted-disk.ts";

/** Writes two small batches and a large one, at indexes 1 to 3, all flushed to the segment. */
async function threeInSegment(log: GroupLog): Promise<void> {
  await appendAll(log, ["a", "b"]);
  await append(log, "c", large);
}

/** Waits for the next write to the journal, and holds its sync. */
async function holdNextFrame(machine: Machine, disk: ScriptedDisk) {
  const hold = disk.hold(calls("sync", journal(0)));
  await machine.until("a frame is written", () => hold.held.length > 0);
  return hold;
}

describe("a truncation into segments", () => {
  execution("destroys no later batches when recovery repeats it", async (machine) => {
    const { log } = await machine.open();
    await threeInSegment(log);
    await log.truncateSuffix(2);
    await append(log, "B", large);
    await append(log, "C", large);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a", "B", "C"]);
  });

  execution("blocks writes to segments until its completion is synced", async (machine) => {
    const { disk, log } = await machine.open();
    await threeInSegment(log);
    // The files are truncated, but there is no space for the frame that records it.
    let allow = () => {};
    disk.after(calls("sync", segmentPath()), () => {
      allow = disk.reject(calls("write", journal(0)));
    });
    await log.truncateSuffix(2);
    const appending = watch(append(log, "B", large));
    await machine.until("it is rejected, or accepted", () => appending.outcome !== "waits");
    allow();
    const taken = appending.outcome === "done" ? ["B"] : [];
    await append(log, "D", large);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a", ...taken, "D"]);
  });

  execution("is durable in the files once it completes", async (machine) => {
    const { log } = await machine.open();
    await threeInSegment(log);
    await log.truncateSuffix(2);
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a"]);
  });

  execution("is made durable by recovery before the files are truncated", async (machine) => {
    const { disk, folder, log } = await machine.open();
    await threeInSegment(log);
    machine.disk.script = { syncFails: (path) => path === journal(0), survives: nothingSurvives };
    watch(log.truncateSuffix(2));
    await folder.failed;
    assert.ok(disk.calls.some(calls("sync", journal(0))));
    machine.kill();
    machine.disk.script = {};
    const recovery = machine.begin();
    watch(recovery.opened);
    let isOver = false;
    recovery.disk.after(calls("sync", segmentPath()), () => {
      machine.powerCut(nothingSurvives);
      isOver = true;
    });
    await machine.until("the files are truncated, and the power is cut", () => isOver);
    const again = await machine.open();
    assert.equal(again.log.corruption, undefined);
    assert.deepEqual(await labels(again.log), ["a"]);
  });

  execution("is repeated by shortening the file, which the page cache can't hide", async (machine) => {
    const { folder, log } = await machine.open();
    await threeInSegment(log);
    machine.disk.script = { syncFails: (path) => path === segmentPath(), survives: nothingSurvives };
    watch(log.truncateSuffix(2));
    await folder.failed;
    machine.kill();
    machine.disk.script = {};
    await machine.open();
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a"]);
  });

  execution("is repeated if its record was synced, and the truncated batches stay gone", async (machine) => {
    const { disk, log } = await machine.open();
    await threeInSegment(log);
    const hold = disk.hold(calls("truncate", segmentPath()));
    watch(log.truncateSuffix(2));
    await machine.until("the files are about to be truncated", () => hold.held.length > 0);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a"]);
    machine.powerCut(allSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a"]);
  });

  execution("keeps appends made after its repetition through the next recovery", async (machine) => {
    const { disk, log } = await machine.open();
    await threeInSegment(log);
    const hold = disk.hold(calls("truncate", segmentPath()));
    watch(log.truncateSuffix(2));
    await machine.until("the files are about to be truncated", () => hold.held.length > 0);
    machine.powerCut(nothingSurvives);
    await append((await machine.open()).log, "B", large);
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a", "B"]);
  });

  execution("voids the part of a flush in flight that lies beyond it", async (machine) => {
    const { disk, log } = await machine.open();
    await threeInSegment(log);
    const hold = disk.hold(calls("sync", segmentPath()));
    const flushed = watch(append(log, "d", large));
    await machine.until("it is written", () => hold.held.length > 0);
    const truncation = watch(log.truncateSuffix(2));
    await machine.pass(50);
    hold.release();
    await machine.until(
      "the truncation and the append have ended",
      () => truncation.outcome === "done" && flushed.outcome !== "waits",
    );
    assert.equal(log.durableEnd.index, 2);
    await append(log, "B");
    assert.deepEqual(await labels(log), ["a", "B"]);
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a", "B"]);
  });
});

describe("a truncation that removes segments", () => {
  execution("loses no later append, even if a read opens one of the segments just before", async (machine) => {
    machine.segmentMaxBytes = 1000;
    const before = await machine.open();
    for (const label of ["a", "b", "c", "d"]) await append(before.log, label, large);
    machine.kill();
    const { disk, log } = await machine.open();
    const names = await machine.segmentNames();
    const [read, opened] = names.slice(-2).map((name) => `${dataFolder}/groups/1/1/${name}`);
    assert.ok(names.length >= 4 && read && opened, "there are segments to remove");
    const reads = disk.hold(calls("read", read));
    const removals = disk.hold(calls("remove", opened));
    watch(log.controlBatches(0)[Symbol.asyncIterator]().next());
    await machine.until("the second-to-last segment is read", () => reads.held.length > 0);
    const truncation = watch(log.truncateSuffix(2));
    await machine.pass(50);
    reads.release();
    await machine.until("the last segment is about to be removed", () => removals.held.length > 0);
    await machine.until("it is read, too", () => disk.calls.some(calls("read", opened)));
    removals.release();
    await machine.until("the truncation is done", () => truncation.outcome === "done");
    for (const label of ["B", "C", "D", "E"]) await append(log, label, large);
    assert.ok((await machine.segmentNames()).includes(names.at(-1) ?? ""), "a segment has the same name again");
    machine.kill();
    assert.deepEqual(await labels((await machine.open()).log), ["a", "B", "C", "D", "E"]);
  });
});

describe("a truncation of unflushed batches", () => {
  execution("also rejects the appends that wait behind a large write", async (machine) => {
    const leader = await machine.open();
    await append(leader.log, "a", large);
    await appendAll(leader.log, ["b", "c", "d"]);
    const bytes = (await readAll(leader.log)).slice(1).map(storedBytes);
    await leader.folder.close();
    await machine.disk.attach().remove(dataFolder);
    const { disk, log } = await machine.open();
    const { batches } = verifyStored(joinBytes(bytes), { after: log.end, group: 1, hash: systemHash });
    const flush = disk.hold(calls("write", `${dataFolder}/groups/`));
    const [first, ...others] = batches;
    assert.ok(first);
    const appended = [watch(log.appendStored(first))];
    await machine.until("it is written to its segment", () => flush.held.length > 0);
    appended.push(...others.map((batch) => watch(log.appendStored(batch))));
    const truncated = log.truncateSuffix(3);
    flush.release();
    await truncated;
    await machine.until("all appends have completed", () => appended.every(({ outcome }) => outcome !== "waits"));
    assert.deepEqual(
      appended.map(({ outcome }) => outcome === "done"),
      [true, true, false, false],
    );
    assert.deepEqual(await labels(log), ["a", "b"]);
    assert.equal(log.end.index, 3);
  });

  execution("never lets the truncated batches reappear", async (machine) => {
    const { log } = await machine.open();
    await appendAll(log, ["a", "b", "c"]);
    await log.truncateSuffix(2);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a"]);
    await append(again.log, "B");
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a", "B"]);
  });

  execution("is not overridden by a pending flushed position", async (machine) => {
    const { disk, log } = await machine.open();
    await threeInSegment(log);
    // The flushed position after all three batches is pending. The truncation goes below it.
    await log.truncateSuffix(2);
    await append(log, "B");
    const hold = await Promise.all([holdNextFrame(machine, disk), watch(append(log, "C"))]);
    hold[0].release();
    machine.powerCut(allSurvives);
    const again = await machine.open();
    assert.equal(again.log.corruption, undefined);
    assert.deepEqual(await labels(again.log), ["a", "B", "C"]);
  });

  execution("discards a pending checkpoint that was prepared for the old end of the log", async (machine) => {
    machine.segmentMaxBytes = 1000;
    const { folder, disk, log } = await machine.open();
    await appendAll(log, ["a", "b", "c"]);
    machine.segmentMaxBytes = 1 << 30;
    const others = [2, 3, 4, 5].map((group) => machine.logOf(folder, group));
    await Promise.all(others.map((other) => append(other, "first")));
    // The other logs leave only about 200 bytes of the frame, so this log's checkpoint must wait for the next frame.
    const hold = disk.hold(calls("sync", journal(0)));
    for (const other of others) for (const label of ["p", "q", "r"]) watch(append(other, label, 1200));
    const appended = append(log, "d");
    await machine.until("a frame is written", () => hold.held.length > 0);
    const truncation = log.truncateSuffix(2);
    hold.release();
    await Promise.all([truncation, appended]);
    await appendAll(log, ["e", "f", "g"]);
    assert.deepEqual(await labels(log), ["a", "d", "e", "f", "g"]);
    const batches = await readAll(log);
    const later = batches.filter(({ kind, index }) => kind === BatchKind.checkpoint && index > 0);
    assert.ok(later.length > 0);
    for (const { index, payload } of later) {
      const before = payload.subarray(checkpointPrefixBytes - digestBytes, checkpointPrefixBytes);
      assert.deepEqual(before, batches[index - 1]?.digest, `checkpoint ${index} names the wrong previous batch`);
    }
  });
});
