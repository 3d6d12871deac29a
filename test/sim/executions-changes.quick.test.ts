/** Logs that are replaced by a checkpoint, trimmed or deleted. */
import assert from "node:assert/strict";
import { describe } from "node:test";
import type { GroupLog } from "../../src/log/state/types.ts";
import { BatchKind, type StoredBatch } from "../../src/model/batch.ts";
import { NoSpaceError } from "../../src/model/disk-errors.ts";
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
import { calls } from "./support/scripted-disk.ts";

/** Only synced file contents survive, but all directory changes do. */
const namesSurvive = { ...nothingSurvives, name: () => true };

/** All checkpoints of a log except the first. */
async function checkpoints(log: GroupLog): Promise<StoredBatch[]> {
  return (await readAll(log)).filter(({ kind, index }) => kind === BatchKind.checkpoint && index > 0);
}

/** A checkpoint of group 1 from another replica, whose log is longer. */
async function theirCheckpoint(machine: Machine): Promise<StoredBatch> {
  machine.segmentMaxBytes = 8000;
  const { folder, log } = await machine.open();
  await appendAll(log, ["p", "q", "r", "s", "t", "u"], large);
  const [, theirs] = await checkpoints(log);
  await folder.close();
  await machine.disk.attach().remove(dataFolder);
  machine.segmentMaxBytes = 1 << 30;
  assert.ok(theirs);
  return theirs;
}

async function names(machine: Machine, path: string): Promise<string[]> {
  return (await machine.disk.attach().list(path)) ?? [];
}

describe("trimmed files", () => {
  execution("are not kept open by a pending read, which would keep their space in use", async (machine) => {
    machine.segmentMaxBytes = 3000;
    const { folder, log } = await machine.open();
    await appendAll(log, ["a", "b", "c", "d", "e"], large);
    log.setCommit(log.durableEnd.index);
    const [first, second, third] = [0, ...(await checkpoints(log)).map(({ index }) => index)];
    assert.ok(third !== undefined);
    await folder.close();
    const again = await machine.open();
    again.log.setCommit(again.log.durableEnd.index);
    // The read searches for an offset in the first segment, but first checks where the middle segments start.
    const reading = again.disk.hold(calls("read", segmentPath(third)));
    const removing = again.disk.hold(calls("remove", segmentPath(first)));
    const read = again.log.read({ from: { offset: 0 }, belowIndex: again.log.durableEnd.index, maxBytes: 1 });
    await machine.until("it is about to read", () => reading.held.length > 0);
    const dropped = again.log.truncatePrefix(second ?? 0);
    await machine.until("the file is about to be removed", () => removing.held.length > 0);
    reading.release();
    await machine.until("it reads", () => machine.openFiles.includes(segmentPath(first)));
    await machine.pass(5);
    removing.release();
    await dropped;
    assert.equal((await read)[0]?.index, second);
    assert.ok(!machine.openFiles.includes(segmentPath(first)));
  });
});

describe("a log that is replaced by a checkpoint", () => {
  execution("exists once its journal record is durable", async (machine) => {
    const checkpoint = await theirCheckpoint(machine);
    const { log } = await machine.open();
    await append(log, "a");
    await append(log, "b", large);
    await log.install(storedBytes(checkpoint));
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.equal(again.log.corruption, undefined);
    assert.equal(again.log.base.index, checkpoint.index);
    assert.deepEqual(await labels(again.log), []);
  });

  for (const [what, path] of [
    ["its file", `${dataFolder}/groups/1/2/`],
    ["its record", journal(0)],
  ] as const) {
    execution(`leaves nothing behind if there is no space for ${what}`, async (machine) => {
      const checkpoint = await theirCheckpoint(machine);
      const { disk, log } = await machine.open();
      await append(log, "a", large);
      const allow = disk.reject(calls("write", path));
      await assert.rejects(log.install(storedBytes(checkpoint)), NoSpaceError);
      allow();
      assert.deepEqual(await names(machine, `${dataFolder}/groups/1`), ["1"]);
    });
  }

  execution("leaves the old log in force if its record is lost, and its files become leftovers", async (machine) => {
    const checkpoint = await theirCheckpoint(machine);
    const { disk, log } = await machine.open();
    await append(log, "a");
    await append(log, "b", large);
    const hold = disk.hold(calls("write", journal(0)));
    watch(log.install(storedBytes(checkpoint)));
    await machine.until("the new files exist", () => hold.held.length > 0);
    machine.powerCut(allSurvives);
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a", "b"]);
    assert.deepEqual(await names(machine, `${dataFolder}/groups/1`), ["1"]);
  });

  for (const [how, end] of [
    ["a power cut interrupted", (machine: Machine) => machine.powerCut(allSurvives)],
    ["the full journal rejected", undefined],
  ] as const) {
    execution(`has no files that are mistaken for those of a later rebuilt log, if ${how} it`, async (machine) => {
      const checkpoint = await theirCheckpoint(machine);
      let { disk, folder, log } = await machine.open();
      await append(log, "a");
      const write = end ? disk.hold(calls("write", journal(0))) : undefined;
      const allow = end ? undefined : disk.reject(calls("write", journal(0)));
      const installing = watch(log.install(storedBytes(checkpoint)));
      await machine.until("the new files exist", () => (write?.held.length ?? 0) > 0 || installing.outcome !== "waits");
      if (end) {
        end(machine);
        ({ folder, log } = await machine.open());
      } else allow?.();
      const note = new Uint8Array([7]);
      const group = { group: 1, checkpointState: new Uint8Array(9), startOffset: 0, appendTimeMicros: 1, note };
      await append(await folder.rebuild(group), "b");
      await folder.close();
      // The removal of the files was not synced.
      machine.powerCut(nothingSurvives);
      assert.deepEqual(await labels((await machine.open()).log), ["b"]);
    });
  }

  execution("ignores the old log's batches in the journal", async (machine) => {
    const checkpoint = await theirCheckpoint(machine);
    const { disk, log } = await machine.open();
    await append(log, "a", large);
    await appendAll(log, ["b", "c"]);
    const hold = disk.hold(calls("remove", `${dataFolder}/groups/1/1`));
    watch(log.install(storedBytes(checkpoint)));
    await machine.until("the old files are about to be removed", () => hold.held.length > 0);
    machine.powerCut(allSurvives);
    const again = await machine.open();
    assert.equal(again.log.durableEnd.index, checkpoint.index + 1);
    assert.deepEqual(await names(machine, `${dataFolder}/groups/1`), ["2"]);
    await append(again.log, "n");
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["n"]);
  });
});

describe("a log whose prefix is truncated", () => {
  /** Creates at least three committed segments. Returns the checkpoint that will become the base. */
  async function trimmed(machine: Machine) {
    machine.segmentMaxBytes = 4000;
    const opened = await machine.open();
    await appendAll(opened.log, ["a", "b", "c", "d", "e", "f"], large);
    const [, , base] = await checkpoints(opened.log);
    assert.ok(base);
    opened.log.setCommit(opened.log.durableEnd.index);
    return { ...opened, base };
  }

  execution("syncs its record before it removes files", async (machine) => {
    const { disk, log, base } = await trimmed(machine);
    const all = await labels(log);
    const hold = disk.hold((call) => calls("write", `${dataFolder}/journal/`)(call) || call.name === "remove");
    watch(log.truncatePrefix(base.index));
    await machine.until("the truncation reaches the disk", () => hold.held.length > 0);
    await machine.pass(50);
    assert.ok(
      hold.held.every(({ name }) => name === "write"),
      "files are removed before the record is durable",
    );
    machine.powerCut(namesSurvive);
    const again = await machine.open();
    assert.equal(again.log.corruption, undefined);
    assert.deepEqual(await labels(again.log), all);
  });

  execution(
    "may lose its files in any order",
    async (machine, stays) => {
      const { log, base } = await trimmed(machine);
      const dropped = (await machine.segmentNames()).filter((name) => Number.parseInt(name, 10) < base.index);
      await log.truncatePrefix(base.index);
      machine.powerCut({ ...nothingSurvives, name: (path) => !path.endsWith(dropped[stays] ?? "none") });
      const again = await machine.open();
      assert.equal(again.log.corruption, undefined);
      assert.equal(again.log.base.index, base.index);
      assert.deepEqual(await labels(again.log), ["d", "e", "f"]);
      assert.ok((await machine.segmentNames()).every((name) => Number.parseInt(name, 10) >= base.index));
    },
    { variants: [0, 1, 2] },
  );
});

describe("a group that is deleted", () => {
  execution("syncs its record before it touches its files", async (machine) => {
    const { folder, disk, log } = await machine.open();
    await append(log, "a", large);
    await append(log, "b");
    const hold = disk.hold(calls("write", journal(0)));
    watch(folder.remove(1));
    await machine.until("the deletion record is being written", () => hold.held.length > 0);
    machine.powerCut(namesSurvive);
    const again = await machine.open();
    assert.equal(again.log.corruption, undefined);
    assert.deepEqual(await labels(again.log), ["a", "b"]);
  });

  execution(
    "may wait for the next frame, a second or the stop, if it has no files",
    async (machine, next) => {
      const { folder, log } = await machine.open();
      await Promise.all([append(log, "a"), append(machine.logOf(folder, 2), "b")]);
      const { frames } = folder.metrics;
      const removal = watch(folder.remove(2, { mayWait: true }));
      await machine.pass(900);
      assert.equal(removal.outcome, "waits");
      if (next === "an append") await append(log, "c");
      if (next === "the stop") await folder.close();
      await machine.pass(next === "a second" ? 200 : 1);
      assert.deepEqual([removal.outcome, folder.metrics.frames - frames], ["done", 1]);
      machine.powerCut(nothingSurvives);
      assert.deepEqual([...(await machine.open()).folder.groups()], [1]);
    },
    { variants: ["an append", "a second", "the stop"] },
  );

  execution("doesn't wait if it has files", async (machine) => {
    const { folder, log } = await machine.open();
    await append(log, "a", large);
    const removal = watch(folder.remove(1, { mayWait: true }));
    await machine.pass(500);
    assert.deepEqual([removal.outcome, await names(machine, `${dataFolder}/groups`)], ["done", []]);
  });

  execution("is gone once its record is durable, whatever files remain", async (machine) => {
    const { folder, disk, log } = await machine.open();
    await append(log, "a", large);
    await append(log, "b");
    const hold = disk.hold(calls("rename", `${dataFolder}/groups/1`));
    watch(folder.remove(1));
    await machine.until("its files are about to be removed", () => hold.held.length > 0);
    machine.powerCut(allSurvives);
    const { log: another } = await machine.open();
    assert.deepEqual(await names(machine, `${dataFolder}/groups`), []);
    assert.deepEqual(await labels(another), []);
  });

  execution("is not listed by a snapshot that follows its record", async (machine) => {
    const { folder, disk, log } = await machine.open();
    await append(log, "a", large);
    const hold = disk.hold(calls("rename", `${dataFolder}/groups/1`));
    watch(folder.remove(1));
    await machine.until("its files are about to be removed", () => hold.held.length > 0);
    const other = machine.logOf(folder, 2);
    for (let i = 0; i < 60; i++) await append(other, `${i}`, 3000);
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), []);
  });
});
