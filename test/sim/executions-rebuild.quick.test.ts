/**
 * Rebuilding a replica whose log was lost. The replica either starts its next generation or stays unchanged, and
 * nothing of the old log leaks into the new one.
 */
import assert from "node:assert/strict";
import { describe } from "node:test";
import type { GroupLog, NewGroup } from "../../src/log/state/types.ts";
import { NoSpaceError } from "../../src/model/disk-errors.ts";
import { TailraceError } from "../../src/model/errors.ts";
import { FileNode } from "../../src/sim/storage/file-node.ts";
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
  type OpenProcess,
  readAll,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { flip } from "./support/planted.ts";
import { bytesOf } from "./support/ring-load.ts";
import { calls } from "./support/scripted-disk.ts";

const batch0: NewGroup = {
  ...{ group: 1, checkpointState: new Uint8Array(9), startOffset: 0, appendTimeMicros: 1, note: new Uint8Array([7]) },
};
const vote = { term: 5, votedFor: { diskId: new Uint8Array(16).fill(3), generation: 2 } };
const floor = { term: 4, index: 77 };
/** An upper bound for the disk calls of a rebuild. */
const deathsMax = 24;

/** A log with unflushed batches and a segment with a flipped bit. The corruption has been reported. */
async function corruptedLog(machine: Machine): Promise<OpenProcess> {
  const first = await machine.open();
  await first.log.save({ vote, floor });
  await append(first.log, "a", large);
  await appendAll(first.log, ["b", "c"]);
  await first.folder.close();
  await flip(machine, segmentPath(0), 600);
  const opened = await machine.open();
  await assert.rejects(readFirst(opened.log), (error) => error instanceof TailraceError && error.reason === "damaged");
  return opened;
}

/** Reads the first batch of records. */
async function readFirst(log: GroupLog): Promise<void> {
  await log.read({ from: { index: 1 }, belowIndex: 2, maxBytes: 1 });
}

async function names(machine: Machine, path: string): Promise<string[]> {
  return (await machine.disk.attach().list(`${dataFolder}/${path}`)) ?? [];
}

describe("a rebuilt log", () => {
  execution("starts a new generation, and keeps its replica's hard state", async (machine) => {
    const { folder, log } = await corruptedLog(machine);
    const rebuilt = await folder.rebuild(batch0);
    assert.equal(folder.log(1), rebuilt);
    const check = (now: typeof rebuilt) => {
      assert.deepEqual([now.generation, now.corruption, now.note], [1, undefined, batch0.note]);
      assert.deepEqual([now.vote, now.floor, now.base], [vote, floor, { index: 0, offset: 0 }]);
    };
    check(rebuilt);
    assert.equal(rebuilt.durableEnd.index, 1);
    assert.deepEqual(await names(machine, "groups/1"), []);
    assert.deepEqual(await names(machine, "leftover"), []);
    // The old log handle is rejected.
    await assert.rejects(readFirst(log), /is being rebuilt/);
    await assert.rejects(append(log, "x"), /is being rebuilt/);
    await appendAll(rebuilt, ["d", "e"]);
    await append(rebuilt, "f", large);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    check(again.log);
    assert.deepEqual(await labels(again.log), ["d", "e", "f"]);
    assert.deepEqual(await names(machine, "groups/1"), ["3"]);
    const third = await again.folder.rebuild(batch0);
    assert.deepEqual([third.generation, third.durableEnd.index], [2, 1]);
    await again.folder.close();
    const last = await machine.open();
    assert.deepEqual([last.log.generation, await labels(last.log)], [2, []]);
  });

  execution("is unchanged until its record is synced", async (machine) => {
    const { folder, disk } = await corruptedLog(machine);
    const sync = disk.hold(calls("sync", journal(0)));
    watch(folder.rebuild(batch0));
    await machine.until("its record is about to be synced", () => sync.held.length > 0);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.equal(again.log.generation, 0);
    assert.equal(again.log.durableEnd.index, 4);
    await assert.rejects(readFirst(again.log), /is corrupt at byte/);
  });

  execution("is the new one even if the old files were not removed yet", async (machine) => {
    const { folder, disk } = await corruptedLog(machine);
    const rename = disk.hold(calls("rename", `${dataFolder}/groups/1/1`));
    watch(folder.rebuild(batch0));
    await machine.until("the old files are about to be removed", () => rename.held.length > 0);
    const rebuilt = folder.log(1);
    assert.ok(rebuilt);
    await append(rebuilt, "d");
    machine.powerCut(allSurvives);
    const again = await machine.open();
    assert.deepEqual([again.log.generation, await labels(again.log)], [1, ["d"]]);
    assert.deepEqual(await names(machine, "groups"), []);
  });

  execution("starts a new generation even if all its files were lost", async (machine) => {
    const first = await machine.open();
    await append(first.log, "a", large);
    await append(first.log, "b");
    await first.folder.close();
    await machine.disk.attach().remove(`${dataFolder}/groups/1`);
    const { folder, log } = await machine.open();
    await assert.rejects(readFirst(log), TailraceError);
    const rebuilt = await folder.rebuild(batch0);
    await append(rebuilt, "c");
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual([again.log.generation, await labels(again.log)], [1, ["c"]]);
  });

  execution("does not inherit the old flushed position", async (machine) => {
    const { folder, log } = await machine.open();
    await append(log, "a", large);
    // The old log's flushed position is journaled in the same frame as the new generation.
    await folder.rebuild(batch0);
    const rebuilt = folder.log(1);
    assert.ok(rebuilt);
    await append(rebuilt, "b");
    await folder.close();
    // Otherwise the snapshot would claim that the new log has files, and the files would never be created.
    const again = await machine.open();
    assert.deepEqual([again.log.generation, again.log.corruption, await labels(again.log)], [1, undefined, ["b"]]);
    await append(again.log, "c", large);
    machine.powerCut(nothingSurvives);
    const last = await machine.open();
    assert.deepEqual([last.log.corruption, await labels(last.log)], [undefined, ["b", "c"]]);
  });

  execution("is unchanged if there is no space for the new one, and is rebuilt later", async (machine) => {
    const { folder, disk, log } = await corruptedLog(machine);
    const freeSpace = disk.reject(calls("write", journal(0)));
    await assert.rejects(folder.rebuild(batch0), /no space left/);
    assert.equal(folder.log(1), log);
    assert.equal(log.generation, 0);
    freeSpace();
    const rebuilt = await folder.rebuild(batch0);
    await append(rebuilt, "d");
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual([again.log.generation, await labels(again.log)], [1, ["d"]]);
  });

  for (const [what, survives] of [
    ["nothing", nothingSurvives],
    ["all", allSurvives],
  ] as const) {
    execution(
      `is replaced completely or not at all if the node dies at any call, and ${what} of the unsynced data survives`,
      async (machine, call) => {
        const { folder, log, disk } = await machine.open();
        await append(log, "a", large);
        await append(log, "b");
        let calls = 0;
        let isDead = false;
        disk.after(
          () => calls++ === call,
          () => {
            isDead = true;
            machine.powerCut(survives);
          },
        );
        const rebuilding = watch(folder.rebuild(batch0, "it was moved away"));
        await machine.until("the operation has ended", () => isDead || rebuilding.outcome !== "waits");
        if (!isDead) machine.powerCut(survives);
        const again = await machine.open();
        const found = [again.log.generation, await labels(again.log), await names(machine, "groups/1")];
        assert.deepEqual(found, again.log.generation === 0 ? [0, ["a", "b"], ["1"]] : [1, [], []]);
        assert.ok(isDead || again.log.generation === 1, "a completed rebuild is durable");
        assert.ok(call < deathsMax - 1 || !isDead, "a rebuild makes more disk calls than deathsMax");
        assert.deepEqual(await names(machine, "leftover"), []);
      },
      { variants: Array.from({ length: deathsMax }, (_, call) => call) },
    );
  }
});

describe("a quarantined log", () => {
  const quarantines = { quarantines: true };
  const segment = segmentPath().slice(segmentPath().lastIndexOf("/") + 1);
  /** An upper bound for the disk calls of a rebuild with a quarantine. */
  const callsMax = 40;

  /** A log with a segment and unflushed batches, and the bytes of all its batches. */
  async function written(machine: Machine) {
    const opened = await machine.open();
    await append(opened.log, "a", large);
    await appendAll(opened.log, ["b", "c"]);
    const bytes = Buffer.concat((await readAll(opened.log)).flatMap(({ header, payload }) => [header, payload]));
    return { ...opened, bytes };
  }

  /** The segment and the unflushed batches in the newest quarantine. */
  async function quarantined(machine: Machine): Promise<Buffer> {
    const folder = `${dataFolder}/aside/${(await names(machine, "aside")).sort().at(-1)}/groups/1/1`;
    const parts = [`${folder}/${segment}`, `${folder}/from-journal`].map((path) => {
      const file = machine.disk.find(path);
      return file instanceof FileNode ? bytesOf(machine, path, 0, file.size) : new Uint8Array(0);
    });
    return Buffer.concat(parts);
  }

  for (const [what, survives] of [
    ["nothing", nothingSurvives],
    ["all", allSurvives],
  ] as const) {
    execution(
      `keeps all its batches if the node dies at any call, and ${what} of the unsynced data survives`,
      async (machine, call) => {
        const { folder, disk, bytes } = await written(machine);
        let calls = 0;
        let isDead = false;
        disk.after(
          () => calls++ === call,
          () => {
            isDead = true;
            machine.powerCut(survives);
          },
        );
        const rebuilding = watch(folder.rebuild(batch0, undefined, quarantines));
        await machine.until("the operation has ended", () => isDead || rebuilding.outcome !== "waits");
        assert.ok(call < callsMax - 1 || !isDead, "a rebuild makes more disk calls than callsMax");
        if (!isDead) machine.powerCut(survives);
        const again = await machine.open();
        if (again.log.generation === 0) {
          assert.deepEqual(await labels(again.log), ["a", "b", "c"]);
          await again.folder.rebuild(batch0, undefined, quarantines);
        }
        assert.deepEqual([await quarantined(machine), await names(machine, "groups/1")], [bytes, []]);
      },
      { variants: Array.from({ length: callsMax }, (_, call) => call) },
    );
  }

  execution("keeps its segments if the disk has no space for its unflushed batches", async (machine) => {
    const { folder, disk, bytes } = await written(machine);
    disk.reject(calls("write", `${dataFolder}/groups/`));
    assert.equal((await folder.rebuild(batch0, undefined, quarantines)).generation, 1);
    const kept = await quarantined(machine);
    assert.ok(kept.length > large && kept.equals(bytes.subarray(0, kept.length)));
  });

  execution("is deleted if the disk has no space for a folder", async (machine) => {
    const { folder } = await written(machine);
    machine.fill();
    assert.equal((await folder.rebuild(batch0, undefined, quarantines)).generation, 1);
    assert.deepEqual([await names(machine, "aside"), await names(machine, "groups/1")], [[], []]);
  });

  execution(
    "loses nothing while too many files are open",
    async (machine, failing) => {
      const { folder, disk, bytes } = await written(machine);
      const syncFolder = disk.syncFolder.bind(disk);
      disk.syncFolder = (path) =>
        path.endsWith(failing) ? Promise.reject(new NoSpaceError("too many open files", "EMFILE")) : syncFolder(path);
      const isReplaced = await folder.rebuild(batch0, undefined, quarantines).then(Boolean, () => false);
      await folder.close();
      const again = await machine.open();
      if (!isReplaced) await again.folder.rebuild(batch0, undefined, quarantines);
      assert.deepEqual([again.folder.log(1)?.generation, await quarantined(machine)], [1, bytes]);
    },
    { variants: ["/groups/1/1", "/aside"] },
  );
});
