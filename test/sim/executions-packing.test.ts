/** The table of logs on a simulated disk. */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { systemHash } from "../../src/host/hash.ts";
import { JournaledLog } from "../../src/log/group-log.ts";
import { Scrubber } from "../../src/log/scrubber.ts";
import type { DataFolder, GroupLog } from "../../src/log/state/types.ts";
import { checkFolder } from "../../src/offline/check/folder-check.ts";
import {
  append,
  appendAll,
  dataFolder,
  execution,
  kibibyte,
  labels,
  large,
  type Machine,
  mebibyte,
  nothingSurvives,
  type OpenProcess,
  readAll,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { flip, storedBytes } from "./support/planted.ts";
import { calls, type Match } from "./support/scripted-disk.ts";

const settings = { packAtLogs: 1, unusedLogsMax: 0 };
const vote = { term: 7, votedFor: { diskId: new Uint8Array(16).fill(3), generation: 2 } };
const tableSyncs: Match = ({ name, path }) => name === "sync" && path.includes("/journal/packed.");
const frameSyncs: Match = ({ name, path }) => name === "sync" && /\/journal\/\d+$/.test(path);

/** Starts one round of packing, and resolves when it has ended. */
async function pack(machine: Machine, folder: DataFolder): Promise<void> {
  const { packings } = folder.metrics;
  folder.allowPacking(() => false);
  await machine.pass(0);
  folder.allowPacking(() => true);
  await machine.until("a table is written", () => folder.metrics.packings > packings);
  await machine.pass(1100);
}

/** A process whose log 1 is packed, and has the batch "a". Later processes pack only when they need room. */
async function withPackedLog(machine: Machine): Promise<OpenProcess> {
  const opened = await machine.open();
  await append(opened.log, "a");
  await pack(machine, opened.folder);
  assert.equal(opened.folder.metrics.packedLogs, 1);
  machine.settings = { ...machine.settings, packAtLogs: Number.POSITIVE_INFINITY };
  return opened;
}

async function afterPowerCut(machine: Machine): Promise<OpenProcess> {
  machine.powerCut(nothingSurvives);
  return await machine.open();
}

function create(folder: DataFolder, group: number): { log: GroupLog; made: Promise<void> } {
  const note = new Uint8Array(100);
  return folder.create({ group, checkpointState: new Uint8Array(9), startOffset: 0, appendTimeMicros: 1, note });
}

function pathsBelow(machine: Machine, prefix: string): string[] {
  return machine.disk.files().flatMap(({ path }) => (path.startsWith(`${dataFolder}/${prefix}`) ? path : []));
}

function tablePath(machine: Machine): string {
  const [path, ...others] = pathsBelow(machine, "journal/packed.");
  assert.ok(path !== undefined && others.length === 0);
  return path;
}

function packed(name: string, steps: (machine: Machine) => Promise<void>): void {
  execution(name, steps, { settings });
}

describe("a packed log", () => {
  packed("keeps its state and its files, and a read writes nothing", async (machine) => {
    machine.segmentMaxBytes = 600;
    const { folder, log } = await machine.open();
    await appendAll(log, ["a", "b", "c", "d"]);
    await log.save({ vote, floor: { term: 1, index: 2 }, note: Uint8Array.of(1, 2) });
    log.setCommit(3);
    log.setHints({ flags: 5, dueS: 2 ** 40 });
    const stateOf = (one: GroupLog) => {
      const { vote, floor, note, durableEnd, knownCommit, hints, storedBytes } = one;
      return { vote, floor, note, durableEnd, knownCommit, hints, storedBytes, segments: one.segmentSizes() };
    };
    const before = stateOf(log);
    await pack(machine, folder);
    const next = await afterPowerCut(machine);
    await machine.pass(100);
    const { frames } = next.folder.metrics;
    assert.deepEqual(stateOf(next.log), before);
    assert.deepEqual(await labels(next.log), ["a", "b", "c", "d"]);
    next.log.setHints({ flags: 6, dueS: 1 });
    await machine.pass(2000);
    assert.equal(next.folder.metrics.frames, frames);
    assert.deepEqual(
      pathsBelow(machine, "groups/").filter((path) => path.endsWith(".index")),
      [],
    );
  });

  packed("is listed before its vote", async (machine) => {
    const { log } = await withPackedLog(machine);
    await Promise.all([log.save({ vote }), log.save({ floor: { term: 1, index: 1 } })]);
    assert.deepEqual((await afterPowerCut(machine)).log.vote, vote);
  });

  execution(
    "is listed before an append",
    async (machine, bytes) => {
      await append((await withPackedLog(machine)).log, "b", bytes);
      assert.deepEqual(await labels((await afterPowerCut(machine)).log), ["a", "b"]);
    },
    { settings, variants: [200, large] },
  );

  packed("is listed before it is replaced", async (machine) => {
    const { log, disk } = await withPackedLog(machine);
    const [checkpoint] = await readAll(log);
    assert.ok(checkpoint);
    const hold = disk.hold(calls("sync", segmentPath(0, { logNumber: 2 })));
    void log.install(storedBytes(checkpoint));
    await machine.until("the new log is written", () => hold.held.length > 0);
    machine.kill();
    await machine.open();
    assert.deepEqual(pathsBelow(machine, "groups/"), [segmentPath()]);
  });

  packed("lists itself again if it changes during the table's frame", async (machine) => {
    const { folder, log, disk } = await machine.open();
    await append(log, "a");
    const table = disk.hold(tableSyncs);
    const packing = pack(machine, folder);
    await machine.until("the table is written", () => table.held.length > 0);
    const frame = disk.hold(frameSyncs);
    table.release();
    await machine.until("its frame is written", () => frame.held.length > 0);
    const saved = log.save({ vote });
    frame.release();
    await Promise.all([saved, packing]);
    assert.deepEqual((await afterPowerCut(machine)).log.vote, vote);
  });

  packed("records a later commit index", async (machine) => {
    const { log } = await withPackedLog(machine);
    log.setCommit(2);
    log.saveCommit();
    await machine.pass(100);
    assert.equal((await afterPowerCut(machine)).log.knownCommit, 2);
  });

  packed("loses its objects once it is detached, and they reject every use", async (machine) => {
    const { folder, log } = await withPackedLog(machine);
    assert.equal(folder.log(1), log);
    log.setHints({ flags: 1, dueS: 2 });
    log.setCommit(2);
    log.detach();
    await machine.pass(0);
    assert.deepEqual([folder.peek(1)?.hints, folder.peek(1)?.knownCommit], [{ flags: 1, dueS: 2 }, 2]);
    assert.notEqual(folder.peek(1), log);
    await assert.rejects(append(log, "b"), { reason: "not_ready" });
    await assert.rejects(log.save({ vote }), { reason: "not_ready" });
    await append(machine.logOf(folder, 1), "c");
    assert.deepEqual(await labels(machine.logOf(folder, 1)), ["a", "c"]);
  });

  packed("without a folder is corrupt from the start", async (machine) => {
    const { folder } = await machine.open();
    await create(folder, 2).made;
    await pack(machine, folder);
    machine.kill();
    machine.disk.remove(`${dataFolder}/groups/2`);
    const next = (await machine.open()).folder;
    assert.deepEqual([[...next.corruptGroups()], next.peek(2)?.corruption], [[2], "groups/2 is missing"]);
    assert.deepEqual([next.log(2)?.corruption, next.corruptLogs], ["groups/2 is missing", 1]);
  });

  for (const [use, run] of [
    ["read", (log: GroupLog) => log.read({ from: { index: 0 }, belowIndex: 1, maxBytes: 1 })],
    ["append", (log: GroupLog) => append(log, "b")],
  ] as const) {
    packed(`with a short segment fails its first ${use}`, async (machine) => {
      await withPackedLog(machine);
      machine.kill();
      const file = await machine.disk.attach().open(segmentPath(), { create: false });
      await file?.truncate((await file.size()) - 1);
      const { log, folder } = await machine.open();
      await assert.rejects(run(log), { reason: "damaged" });
      assert.deepEqual([...folder.corruptGroups()], [1]);
    });
  }
});

describe("a log is not packed", () => {
  packed("if it changes while the table is written", async (machine) => {
    const { folder, log, disk } = await machine.open();
    await append(log, "a");
    const hold = disk.hold(tableSyncs);
    const packing = pack(machine, folder);
    await machine.until("the table is written", () => hold.held.length > 0);
    await log.save({ vote });
    await append(log, "b");
    hold.release();
    await packing;
    const next = await afterPowerCut(machine);
    assert.deepEqual([next.log.vote, await labels(next.log)], [vote, ["a", "b"]]);
  });

  packed("if its vote waits for the table's frame", async (machine) => {
    const { folder, log, disk } = await machine.open();
    await append(log, "a", large);
    const other = create(folder, 2);
    await other.made;
    const hold = disk.hold(frameSyncs);
    void append(other.log, "x");
    await machine.until("a frame is written", () => hold.held.length > 0);
    const saved = log.save({ vote });
    folder.allowPacking((group) => group === 2);
    await machine.pass(200);
    folder.allowPacking(() => true);
    hold.release();
    await saved;
    await machine.pass(200);
    assert.deepEqual((await afterPowerCut(machine)).log.vote, vote);
  });

  packed("before its removed files are synced", async (machine) => {
    machine.segmentMaxBytes = 1;
    const { folder, log } = await machine.open();
    await appendAll(log, ["a", "b"], large);
    log.setCommit(log.durableEnd.index);
    await log.truncatePrefix(2);
    await pack(machine, folder);
    await afterPowerCut(machine);
    assert.deepEqual(await machine.segmentNames(), ["00000000000000000002.log"]);
  });

  packed("while the folder of its previous log is left", async (machine) => {
    const { folder, log, disk } = await machine.open();
    await append(log, "a", large);
    await create(folder, 2).made;
    disk.hold(calls("rename", `${dataFolder}/groups/1/1`));
    const batch0 = { checkpointState: new Uint8Array(9), startOffset: 0, appendTimeMicros: 1 };
    void folder.rebuild({ group: 1, ...batch0, note: new Uint8Array(0) });
    await machine.until("the log is replaced", () => folder.peek(1)?.generation === 1);
    await pack(machine, folder);
    await afterPowerCut(machine);
    assert.deepEqual(pathsBelow(machine, "groups/1/"), [segmentPath(0, { logNumber: 3 })]);
  });
});

describe("the table", () => {
  packed("stays in force until the journal names the next one", async (machine) => {
    const { folder, log, disk } = await withPackedLog(machine);
    await append(log, "b");
    const hold = disk.hold(tableSyncs);
    folder.allowPacking(() => false);
    await machine.until("the table is written", () => hold.held.length > 0);
    machine.kill();
    assert.deepEqual(await labels((await machine.open()).log), ["a", "b"]);
    tablePath(machine);
  });

  packed("is durable as soon as the journal names it", async (machine) => {
    const { folder, log } = await withPackedLog(machine);
    await append(log, "b");
    folder.allowPacking(() => false);
    await machine.until("the log is packed", () => folder.metrics.packedLogs === 2);
    assert.deepEqual(await labels((await afterPowerCut(machine)).log), ["a", "b"]);
  });

  const noSpaceAt: Record<string, Match> = {
    "its write": ({ name, path }) => name === "write" && path.includes("/journal/packed."),
    "its sync": tableSyncs,
    "the sync of its folder": calls("sync folder", `${dataFolder}/journal`),
    "its frame": ({ name, path }) => name === "write" && /\/journal\/\d+$/.test(path),
  };
  execution(
    "stays the only one if the next finds no space, and is replaced once there is space",
    async (machine, step) => {
      const { folder, log, disk } = await withPackedLog(machine);
      const inForce = tablePath(machine);
      await append(log, "b", large);
      await machine.pass(2000);
      const freeSpace = disk.reject(noSpaceAt[step] ?? assert.fail());
      folder.allowPacking(() => false);
      folder.allowPacking(() => true);
      await machine.pass(500);
      assert.ok(disk.calls.some(({ state }) => state === "failed"));
      assert.deepEqual(pathsBelow(machine, "journal/packed."), [inForce]);
      freeSpace();
      await machine.pass(2000);
      await pack(machine, folder);
      assert.notEqual(tablePath(machine), inForce);
      assert.deepEqual(await labels((await afterPowerCut(machine)).log), ["a", "b"]);
    },
    { settings, variants: Object.keys(noSpaceAt) },
  );

  packed("stops a start if it is corrupt, and counts as a corrupt journal", async (machine) => {
    await (await withPackedLog(machine)).log.save({ vote });
    machine.kill();
    await flip(machine, tablePath(machine), 30);
    const read = { path: dataFolder, disk: machine.disk.attach() };
    assert.equal(await checkFolder(read, { hash: systemHash }, async ({ journal }) => journal?.isCorrupt), true);
    await assert.rejects(machine.open(), { message: /The journal is corrupt: its table .*packed\.\d+/ });
  });

  packed("is rewritten if the scrub finds it corrupt", async (machine) => {
    const { folder } = await withPackedLog(machine);
    await flip(machine, tablePath(machine), 30);
    assert.match((await folder.checkJournal()) ?? "", /^journal\/packed\.\d+$/);
    await machine.until("the table is replaced", () => folder.journalCorruption === undefined);
    assert.deepEqual(await labels((await afterPowerCut(machine)).log), ["a"]);
  });
});

describe("a deleted packed log", () => {
  packed("stays deleted after a snapshot", async (machine) => {
    const { folder } = await machine.open();
    await create(folder, 2).made;
    await pack(machine, folder);
    machine.settings = { ...machine.settings, packAtLogs: Number.POSITIVE_INFINITY };
    const next = (await afterPowerCut(machine)).folder;
    await next.remove(2);
    await next.close();
    assert.deepEqual([...(await machine.open()).folder.groups()], [1]);
  });

  packed("stays deleted although the next table has its row", async (machine) => {
    const { folder, disk } = await machine.open();
    await create(folder, 2).made;
    const hold = disk.hold(tableSyncs);
    const packing = pack(machine, folder);
    await machine.until("the table is written", () => hold.held.length > 0);
    await folder.remove(2);
    const stopped = disk.reject(({ name, path }) => name === "open" && path.includes("/journal/packed."));
    hold.release();
    await packing;
    await folder.close();
    stopped();
    assert.deepEqual([...(await machine.open()).folder.groups()], [1]);
  });

  packed("keeps its unflushed batches over a snapshot, if it was created again", async (machine) => {
    await withPackedLog(machine);
    const { folder } = await afterPowerCut(machine);
    await folder.remove(1);
    await append(create(folder, 1).log, "b");
    await folder.close();
    await machine.open();
    assert.deepEqual(await labels((await afterPowerCut(machine)).log), ["b"]);
  });

  packed("can be created and packed again", async (machine) => {
    const { folder } = await withPackedLog(machine);
    await folder.remove(1);
    await append(create(folder, 1).log, "b");
    await machine.pass(1100);
    await pack(machine, folder);
    assert.deepEqual(await labels((await afterPowerCut(machine)).log), ["b"]);
  });
});

execution("the inodes that logs without a folder will take are not available", async (machine) => {
  const { folder, log } = await machine.open();
  await create(folder, 2).made;
  folder.allowPacking(() => false);
  machine.disk.totalInodes = machine.disk.usedInodes + 100;
  const available = async () => {
    await machine.pass(600);
    void folder.availableInodes;
    await machine.pass(10);
    return folder.availableInodes;
  };
  assert.equal(await available(), 94);
  await append(log, "a", large);
  assert.equal(await available(), 94);
  await folder.remove(2);
  assert.equal(await available(), 97);
});

packed("a thousand new hints get a table after a while", async (machine) => {
  const { folder, log } = await withPackedLog(machine);
  for (let dueS = 1; dueS <= 1000; dueS++) log.setHints({ flags: 0, dueS });
  await machine.pass(6 * 60_000);
  assert.deepEqual((await afterPowerCut(machine)).log.hints, { flags: 0, dueS: 1000 });
  assert.equal(folder.metrics.packings, 2);
});

execution(
  "five thousand listed logs are packed after a while, although they leave room",
  async (machine) => {
    const { folder } = await machine.open();
    folder.allowPacking(() => false);
    await Promise.all(Array.from({ length: 4999 }, (_, at) => create(folder, at + 2).made));
    await machine.pass(4 * 60_000);
    assert.equal(folder.metrics.packedLogs, 0);
    await machine.pass(2 * 60_000);
    assert.equal(folder.metrics.packedLogs, 5000);
  },
  { settings: { journalFileBytes: 32 * mebibyte } },
);

describe("the room in a snapshot", () => {
  const groups = Array.from({ length: 120 }, (_, at) => at + 2);

  execution("makes new logs wait instead of failing", async (machine) => {
    const { folder } = await machine.open();
    folder.allowPacking(() => false);
    await Promise.all(groups.map((group) => create(folder, group).made));
    const next = (await afterPowerCut(machine)).folder;
    assert.deepEqual([[...next.groups()], next.groupCount, [...next.groups(121)]], [[1, ...groups], 121, [121]]);
  });

  execution("is not used by the scrub, which keeps no objects", async (machine) => {
    machine.settings = { ...machine.settings, unusedLogsMax: 0 };
    const { folder } = await machine.open();
    folder.allowPacking(() => false);
    await Promise.all(groups.map((group) => create(folder, group).made));
    await folder.close();
    machine.disk.remove(segmentPath(0, { group: 2 }));
    const { folder: next, clock } = await machine.open();
    const resident = () => groups.filter((group) => next.peek(group) instanceof JournaledLog).length;
    const before = resident();
    const fail = (what: unknown) => assert.fail(String(what));
    const scrub = new Scrubber({ folder: next, clock, startAt: 0.5, corruptJournal: fail, unreadable: fail });
    await machine.pass(20_000);
    scrub.stop();
    assert.deepEqual([scrub.metrics.passes, scrub.metrics.corruptions, [...next.corruptGroups()]], [1, 1, [2]]);
    assert.ok(before < 40 && resident() <= before + 2, `${before} logs had objects, and ${resident()} after the scrub`);
  });

  execution(
    "runs out on a full disk, where deletions still work and make room",
    async (machine, lack) => {
      const { folder } = await machine.open();
      folder.allowPacking(() => false);
      await Promise.all(groups.map((group) => create(folder, group).made));
      await machine.pass(2000);
      if (lack === "inodes") machine.disk.totalInodes = machine.disk.usedInodes;
      else machine.fill(64 * kibibyte);
      const votes = groups.map((group) => watch(folder.log(group)?.save({ vote }) ?? Promise.resolve()));
      await machine.pass(2000);
      assert.ok(votes.some(({ outcome }) => outcome instanceof Error && outcome.name === "NoSpaceError"));
      assert.ok(votes.some(({ outcome }) => outcome === "done"));
      if (lack === "bytes") machine.fill();
      await Promise.all(groups.slice(20).map((group) => folder.remove(group)));
      await machine.pass(2000);
      await create(folder, 200).made;
      assert.deepEqual([...(await afterPowerCut(machine)).folder.groups()], [1, ...groups.slice(0, 20), 200]);
    },
    { variants: ["bytes", "inodes"] },
  );
});

packed("a small segment outlives its age limit only once logs are packed", async (machine) => {
  const { folder, log } = await machine.open();
  await append(log, "a");
  log.setSegmentLimits({ maxBytes: 1 << 20, maxAgeMicros: 1000, mayStaySmall: () => true });
  const segmentsAfter = async (bytes: number) => {
    await machine.pass(10);
    await append(log, "b", bytes);
    return log.segmentSizes().length;
  };
  assert.equal(await segmentsAfter(200), 2);
  folder.allowPacking(() => true);
  assert.deepEqual([await segmentsAfter(64 * kibibyte), await segmentsAfter(200)], [2, 3]);
});
