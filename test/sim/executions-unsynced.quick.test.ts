/**
 * Batches that have an index but are not durable yet, including those that a follower stores. They can be read, and may
 * be rolled back.
 */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { systemHash } from "../../src/host/hash.ts";
import { BatchRejectedError, type VerifiedBatch, verifyStored } from "../../src/log/format/stored-batch.ts";
import type { GroupLog, LogPosition } from "../../src/log/state/types.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { NoSpaceError } from "../../src/model/disk-errors.ts";
import {
  allSurvives,
  append,
  appendAll,
  execution,
  journal,
  labels,
  large,
  type Machine,
  nothingSurvives,
  type OpenProcess,
  readAll,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { storedBytes } from "./support/planted.ts";
import { calls } from "./support/scripted-disk.ts";

/**
 * Reads from `index` to the end of the log, verifies the unsynced batches, and returns the indexes of all batches read.
 */
async function readOn(log: GroupLog, index: number, unsynced = true): Promise<number[]> {
  const batches = await log.read({ from: { index }, belowIndex: log.end.index, maxBytes: 1 << 20, unsynced });
  const after = log.durableEnd;
  if (unsynced && index <= after.index) {
    const ahead = batches.filter((batch) => batch.index >= after.index);
    const run = verifyStored(Buffer.concat(ahead.map(storedBytes)), { after, group: 1, hash: systemHash });
    assert.deepEqual(run.end, log.end);
  }
  return batches.map((batch) => batch.index);
}

/**
 * Builds a leader's log, and returns a function that verifies its batches from index 1 on. Leaves the machine empty.
 */
async function leaderHas(machine: Machine, batches: readonly { label: string; bytes?: number }[]) {
  const { folder, log } = await machine.open();
  for (const { label, bytes } of batches) await append(log, label, bytes);
  const [batch0, ...stored] = await readAll(log);
  assert.ok(batch0);
  await folder.close();
  for (const name of ["groups", "journal", "id"]) await machine.disk.attach().remove(`/where/data/${name}`);
  const bytes = Buffer.concat(stored.map(storedBytes));
  return (after: LogPosition): readonly VerifiedBatch[] => {
    const run = verifyStored(bytes, { after, group: 1, hash: systemHash });
    assert.equal(run.rejected, undefined);
    return run.batches;
  };
}

/** Opens a log with its first batch, and records its rollbacks. */
async function opened(machine: Machine): Promise<OpenProcess & { readonly ends: number[] }> {
  const process = await machine.open();
  const { log } = process;
  await machine.until("it is created", () => log.durableEnd.index > 0);
  const ends: number[] = [];
  log.onRolledBack(() => ends.push(log.end.index));
  return { ...process, ends };
}

describe("an unsynced batch", () => {
  execution("can be read on request while its frame is being written", async (machine) => {
    const { log, disk } = await opened(machine);
    await append(log, "a");
    const sync = disk.hold(calls("sync", journal(0)));
    const appends = watch(Promise.all([append(log, "b"), append(log, "c")]));
    await machine.until("it is about to be synced", () => sync.held.length > 0);
    const waiting = append(log, "d");
    assert.deepEqual([log.durableEnd.index, log.end.index], [2, 4]);
    assert.deepEqual(await readOn(log, 0), [0, 1, 2, 3]);
    assert.deepEqual(await readOn(log, 3), [3]);
    assert.deepEqual(await readOn(log, 0, false), [0, 1]);
    const request = { belowIndex: 4, unsynced: true };
    const byOffset = await log.read({ ...request, from: { offset: 2 }, maxBytes: 1 << 20 });
    assert.deepEqual(
      byOffset.map(({ index }) => index),
      [3],
    );
    const one = await log.read({ ...request, from: { index: 1 }, maxBytes: 400 });
    assert.deepEqual(
      one.map(({ index }) => index),
      [1],
    );
    const below = await log.read({ ...request, from: { index: 2 }, belowIndex: 3, maxBytes: 1 << 20 });
    const [early] = below.map(storedBytes);
    assert.equal(appends.outcome, "waits");
    sync.release();
    await waiting;
    const [late] = await log.read({ from: { index: 2 }, belowIndex: 3, maxBytes: 1 });
    assert.ok(late);
    assert.deepEqual(early, storedBytes(late));
    assert.deepEqual(await labels(log), ["a", "b", "c", "d"]);
  });

  execution("can be read while it is written to its segment", async (machine) => {
    const { log, disk } = await opened(machine);
    await append(log, "a", large);
    const sync = disk.hold(calls("sync", segmentPath(0)));
    const appends = [append(log, "b", large), append(log, "c", large)];
    await machine.until("it is about to be synced", () => sync.held.length > 0);
    assert.deepEqual([log.durableEnd.index, log.end.index], [2, 4]);
    assert.deepEqual(await readOn(log, 1), [1, 2, 3]);
    sync.release();
    await Promise.all(appends);
    assert.deepEqual(await labels(log), ["a", "b", "c"]);
  });

  execution("is found if it becomes durable during the read", async (machine) => {
    const { log, disk } = await opened(machine);
    await append(log, "a", large);
    const sync = disk.hold(calls("sync", journal(0)));
    const b = append(log, "b");
    await machine.until("it is about to be synced", () => sync.held.length > 0);
    const reading = disk.hold(calls("read", segmentPath(0)));
    const read = log.read({ from: { index: 0 }, belowIndex: 3, maxBytes: 1 << 20, unsynced: true });
    await machine.until("the durable batches are being read", () => reading.held.length > 0);
    sync.release();
    await b;
    const c = append(log, "c");
    reading.release();
    assert.deepEqual(
      (await read).map(({ index }) => index),
      [0, 1, 2],
    );
    await c;
  });

  execution(
    "is rolled back if there is no space, and listeners are notified",
    async (machine, bytes) => {
      const { log, ends, disk } = await opened(machine);
      await append(log, "a", large);
      const hold = disk.hold(calls("write", bytes === large ? segmentPath(0) : journal(0)));
      const b = watch(append(log, "b", bytes));
      await machine.until("it is about to be written", () => hold.held.length > 0);
      assert.deepEqual(await readOn(log, 2), [2]);
      const freeSpace = disk.reject(calls("write", bytes === large ? segmentPath(0) : journal(0)));
      hold.release();
      await machine.until("it is rejected", () => b.outcome instanceof NoSpaceError);
      assert.deepEqual(ends, [2]);
      assert.deepEqual(log.end, log.durableEnd);
      assert.deepEqual(await readOn(log, 1), [1]);
      freeSpace();
      await append(log, "c", bytes);
      assert.deepEqual(await labels(log), ["a", "c"]);
    },
    { variants: [200, large] },
  );
});

describe("a replicated batch", () => {
  const mixed = [{ label: "a" }, { label: "b", bytes: large }, { label: "c" }, { label: "d" }];

  execution("extends the log at once, and is durable when it is acknowledged", async (machine) => {
    const verified = await leaderHas(machine, mixed);
    const { log, disk } = await opened(machine);
    const [a, b, c, d] = verified(log.end);
    assert.ok(a && b && c && d);
    const sync = disk.hold(calls("sync", journal(0)));
    const answered: string[] = [];
    const append = (name: string, batch: VerifiedBatch) =>
      log.appendStored(batch).then((appended) => {
        answered.push(name);
        assert.deepEqual(appended.digest, batch.end.digest);
        assert.equal(log.durableEnd.index > appended.index, true);
      });
    watch(append("a", a));
    await machine.until("it is about to be synced", () => sync.held.length > 0);
    watch(Promise.all([append("b", b), append("c", c), append("d", d)]));
    assert.deepEqual([log.durableEnd.index, log.end.index], [1, 5]);
    assert.deepEqual(log.end, d.end);
    assert.deepEqual(await readOn(log, 1), [1, 2, 3, 4]);
    assert.deepEqual(answered, []);
    sync.release();
    const segmentSync = disk.hold(calls("sync", segmentPath(0)));
    await machine.until("the large one is about to be synced", () => segmentSync.held.length > 0);
    assert.deepEqual(answered, ["a"]);
    segmentSync.release();
    await machine.until("all appends are acknowledged", () => answered.length === 4);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual(again.log.durableEnd, d.end);
    assert.deepEqual(await labels(again.log), ["a", "b", "c", "d"]);
  });

  execution(
    "is kept by a start if it is complete, and the remaining batches are accepted afterwards",
    async (machine) => {
      const verified = await leaderHas(machine, mixed);
      const { log, disk } = await opened(machine);
      const [a, b, ...rest] = verified(log.end);
      assert.ok(a && b);
      await log.appendStored(a);
      const sync = disk.hold(calls("sync", segmentPath(0)));
      watch(log.appendStored(b));
      await machine.until("the large one is about to be synced", () => sync.held.length > 0);
      for (const batch of rest) watch(log.appendStored(batch));
      machine.powerCut(allSurvives);
      const again = await machine.open();
      assert.deepEqual(again.log.durableEnd, b.end);
      await Promise.all(rest.map((batch) => again.log.appendStored(batch)));
      assert.deepEqual(await labels(again.log), ["a", "b", "c", "d"]);
    },
  );

  execution(
    "never gets a local checkpoint before it, however small the follower's segment limit is",
    async (machine) => {
      const verified = await leaderHas(machine, [
        { label: "a", bytes: large },
        { label: "b", bytes: large },
        { label: "c" },
      ]);
      machine.segmentMaxBytes = 3000;
      const { log } = await opened(machine);
      for (const batch of verified(log.end)) await log.appendStored(batch);
      assert.deepEqual((await machine.segmentNames()).length, 1);
      assert.deepEqual(await labels(log), ["a", "b", "c"]);
      // Replicated batches count toward the segment limit when the log appends its own batches.
      await append(log, "d");
      assert.deepEqual(
        (await readAll(log)).map(({ kind }) => kind),
        [
          BatchKind.checkpoint,
          BatchKind.records,
          BatchKind.records,
          BatchKind.records,
          BatchKind.checkpoint,
          BatchKind.records,
        ],
      );
    },
  );

  execution("keeps its index while local appends wait behind it, and its rollback is reported", async (machine) => {
    const verified = await leaderHas(machine, [{ label: "a" }, { label: "b" }, { label: "c" }]);
    const { log, disk, ends } = await opened(machine);
    const sync = disk.hold(calls("sync", journal(0)));
    const [a, b, c] = verified(log.end);
    assert.ok(a && b && c);
    watch(log.appendStored(a));
    await machine.until("it is about to be synced", () => sync.held.length > 0);
    const waiting = [log.appendStored(b), log.appendStored(c), append(log, "n")].map(watch);
    assert.deepEqual(log.end, c.end);
    assert.deepEqual(await readOn(log, 1), [1, 2, 3]);
    const freeSpace = disk.reject(calls("write", journal(0)));
    sync.release();
    await machine.until("they are rejected", () => waiting.every(({ outcome }) => outcome instanceof NoSpaceError));
    assert.deepEqual(ends, [2]);
    assert.deepEqual(log.end, a.end);
    freeSpace();
    await append(log, "o");
    assert.deepEqual(await labels(log), ["a", "o"]);
  });

  execution("is rejected with all later batches if another one takes its index", async (machine) => {
    machine.segmentMaxBytes = 3000;
    const verified = await leaderHas(machine, [{ label: "a", bytes: large }, { label: "b" }]);
    machine.segmentMaxBytes = 1 << 30;
    const { log, disk, ends } = await opened(machine);
    const [a, checkpoint, b] = verified(log.end);
    assert.ok(a && checkpoint && b);
    const sync = disk.hold(calls("sync", segmentPath(0)));
    watch(append(log, "x", large));
    await machine.until("it is about to be synced", () => sync.held.length > 0);
    // The index of the local append is not known yet.
    const own = append(log, "n", large);
    const endsThen: LogPosition[] = [];
    const rejections = [a, checkpoint, b].map((batch) =>
      log.appendStored(batch).catch((error: unknown) => {
        endsThen.push(log.end);
        return error;
      }),
    );
    sync.release();
    const errors = await Promise.all(rejections);
    assert.deepEqual(
      errors.map((error) => error instanceof BatchRejectedError && error.index),
      [1, 2, 3],
    );
    const { digest } = await own;
    assert.deepEqual(
      endsThen.map((end) => end.digest),
      [digest, digest, digest],
    );
    assert.deepEqual(ends, [3]);
    assert.deepEqual(await labels(log), ["x", "n"]);
  });

  execution(
    "is rejected with all later batches if there is no space, and accepted once there is",
    async (machine, first) => {
      const verified = await leaderHas(machine, [{ label: "a" }, { label: "b", bytes: first }, { label: "c" }]);
      const { log, disk, ends } = await opened(machine);
      const [a, b, c] = verified(log.end);
      assert.ok(a && b && c);
      await log.appendStored(a);
      const writes = calls("write", first === large ? "/where/data/groups/" : journal(0));
      const freeSpace = disk.reject(writes);
      const appends = [b, c].map((batch) => watch(log.appendStored(batch)));
      await machine.until("both are rejected", () => appends.every(({ outcome }) => outcome instanceof NoSpaceError));
      assert.deepEqual(ends, [2]);
      assert.deepEqual(log.end, a.end);
      const [early] = [watch(log.appendStored(c))];
      await machine.until("the early batch is rejected", () => early?.outcome instanceof BatchRejectedError);
      freeSpace();
      await Promise.all([b, c].map((batch) => log.appendStored(batch)));
      assert.deepEqual(await labels(log), ["a", "b", "c"]);
      await appendAll(log, ["own"]);
      assert.equal(log.durableEnd.index, 5);
    },
    { variants: [200, large] },
  );
});
