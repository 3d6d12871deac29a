/**
 * Writes that were rejected for lack of space, and files that recovery or a truncation removed, must not reappear after
 * a power cut.
 */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { joinBytes } from "../../src/base/bytes.ts";
import { systemHash } from "../../src/host/hash.ts";
import { verifyStored } from "../../src/log/format/stored-batch.ts";
import { logSettings } from "../../src/log/state/settings.ts";
import { BatchKind } from "../../src/model/batch.ts";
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
  mebibyte,
  nothingSurvives,
  readAll,
  type Survival,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { storedBytes } from "./support/planted.ts";
import { calls } from "./support/scripted-disk.ts";

/** The first write of each sector survives, and later changes don't. */
const firstSurvives: Survival = { sector: () => "first", size: () => "largest", name: (_, isGiven) => isGiven };

describe("rejected writes", () => {
  for (const survives of [allSurvives, firstSurvives]) {
    const how = survives === allSurvives ? "nothing is lost" : "its rollback is lost";

    execution(`a frame that found no space does not reappear if ${how}`, async (machine) => {
      const { disk, log } = await machine.open();
      await append(log, "a");
      const allow = disk.reject((call) => calls("write", journal(0))(call) && call.bytes > 64, "after");
      await assert.rejects(append(log, "b"), NoSpaceError);
      allow();
      machine.powerCut(survives);
      assert.deepEqual(await labels((await machine.open()).log), ["a"]);
    });

    execution(`a flush that found no space does not reappear if ${how}`, async (machine) => {
      const { disk, log } = await machine.open();
      await append(log, "a", large);
      const allow = disk.reject(calls("write", segmentPath()), "after");
      await assert.rejects(append(log, "b", large), NoSpaceError);
      allow();
      machine.powerCut(survives);
      assert.deepEqual(await labels((await machine.open()).log), ["a"]);
    });

    execution(`a segment that found no space does not reappear if ${how}`, async (machine) => {
      machine.segmentMaxBytes = 3000;
      const { disk, log } = await machine.open();
      await append(log, "a", large);
      // The new segment would hold a checkpoint and then the batch.
      const allow = disk.reject(calls("write", segmentPath(2)), "after");
      await assert.rejects(append(log, "b", large), NoSpaceError);
      allow();
      machine.powerCut(survives);
      assert.deepEqual(await labels((await machine.open()).log), ["a"]);
    });
  }
});

describe("a volume that is nearly full", () => {
  execution(
    "lets replicated batches use half of its reserve, and operations that free space all of it",
    async (machine) => {
      const leader = await machine.open();
      await appendAll(leader.log, ["a", "b"]);
      const bytes = (await readAll(leader.log)).slice(1).map(storedBytes);
      await leader.folder.close();
      await machine.disk.attach().remove(dataFolder);
      const { folder, log } = await machine.open();
      const leave = async (bytes: number) => {
        machine.fill(bytes);
        await machine.pass(600);
        // Reading this property starts a check of the free space.
        void folder.noSpace;
        await machine.pass(10);
      };
      const [a, b] = verifyStored(joinBytes(bytes), { after: log.end, group: 1, hash: systemHash }).batches;
      assert.ok(a && b);
      await leave(512 << 10);
      await assert.rejects(append(log, "x"), /free_space_reserve/);
      await log.appendStored(a);
      await leave(40 << 10);
      await assert.rejects(log.appendStored(b), /free_space_reserve/);
      await log.append({ kind: BatchKind.records, payload: new Uint8Array(1), recordCount: 1, freesSpace: true });
    },
    { settings: { freeSpaceReserve: 0.9 } },
  );

  execution(
    "still stores elections and a trim after appends that bypass the journal have filled it",
    async (machine) => {
      machine.disk.totalBytes = 16 * mebibyte;
      machine.segmentMaxBytes = mebibyte;
      const { folder, log } = await machine.open();
      await assert.rejects(appendAll(log, Array(256).fill("a"), 64 << 10), /free_space_reserve/);
      // Each takes a frame, so together they need more than the journal's first file.
      const election = { kind: BatchKind.leaderChange, payload: new Uint8Array(1), recordCount: 0, freesSpace: true };
      for (let i = 0; i < 300; i++) await log.append(election);
      log.setCommit(log.durableEnd.index);
      await log.truncatePrefix(log.segmentSizes()[5]?.firstIndex ?? 0);
      await machine.until("appends are accepted", () => folder.noSpace === undefined);
      await append(log, "b", 64 << 10);
    },
    { settings: { freeSpaceReserve: 0.01, journalFiles: 4, journalFileBytes: mebibyte, journalUnitBytes: mebibyte } },
  );

  execution("counts the appends that a slow check of the free space has missed", async (machine) => {
    const { folder, disk, log } = await machine.open();
    await append(log, "a", large);
    await machine.pass(600);
    disk.space = async () => {
      const { space } = machine.disk;
      await machine.pass(400);
      return space;
    };
    await append(log, "b", mebibyte);
    await machine.pass(400);
    const { availableBytes, reserveBytes } = folder.metrics;
    assert.ok(availableBytes + reserveBytes < machine.disk.space.freeBytes + mebibyte / 2);
  });
});

describe("a new folder with the default journal", () => {
  for (const [volume, needed] of [
    [100, 5],
    [1024, 128],
    [10_240, 359],
    [102_400, 1280],
  ] as const) {
    execution(
      `needs ${needed} MiB free on a volume of ${volume} MiB`,
      async (machine) => {
        machine.disk.totalBytes = volume * mebibyte;
        const { folder, log } = await machine.open();
        await append(log, "a");
        const kept = volume - folder.metrics.availableBytes / mebibyte;
        assert.ok(Math.abs(kept - needed) < 1, `${kept} MiB`);
      },
      { settings: logSettings() },
    );
  }
});

describe("too many open files", () => {
  for (const segmentMaxBytes of [3000, 1 << 30]) {
    const where = segmentMaxBytes === 3000 ? "to start the next segment" : "to reopen a segment";
    execution(`reject only the appends that need ${where}, until files can be opened again`, async (machine) => {
      machine.segmentMaxBytes = segmentMaxBytes;
      const first = await machine.open();
      await append(first.log, "a", large);
      await first.folder.close();
      const { folder, disk, log } = await machine.open();
      const allow = disk.reject(calls("open", `${dataFolder}/groups/`));
      await assert.rejects(append(log, "b", large), NoSpaceError);
      const small = watch(append(machine.logOf(folder, 2), "s"));
      await machine.until("an append to another log succeeds", () => small.outcome === "done");
      allow();
      await append(log, "c", large);
      assert.deepEqual(await labels(log), ["a", "c"]);
      await folder.close();
    });
  }

  for (const [when, survives] of [
    ["after a power cut", nothingSurvives],
    ["after a clean stop", undefined],
  ] as const) {
    execution(
      `reject a segment whose folder can't be synced, and the next segment is found ${when}`,
      async (machine) => {
        machine.segmentMaxBytes = 3000;
        const { folder, disk, log } = await machine.open();
        await append(log, "a", large);
        const allow = disk.reject(calls("sync folder", `${dataFolder}/groups/`));
        const rejected = watch(append(log, "b", large));
        await machine.pass(100);
        allow();
        await machine.until("it is rejected", () => rejected.outcome instanceof NoSpaceError);
        await append(log, "c", large);
        if (survives) machine.powerCut(survives);
        else await folder.close();
        const again = await machine.open();
        assert.deepEqual(await labels(again.log), ["a", "c"]);
        assert.equal(again.log.corruption, undefined);
      },
    );
  }

  execution("delay the rejection of a write until it has been rolled back", async (machine) => {
    machine.segmentMaxBytes = 3000;
    const { folder, disk, log } = await machine.open();
    await append(log, "a", large);
    const freeSpace = disk.reject(calls("write", segmentPath(2)), "after");
    const allow = disk.reject(calls("sync folder", `${dataFolder}/groups/`));
    const appending = watch(append(log, "b", large));
    await machine.pass(300);
    assert.equal(appending.outcome, "waits");
    freeSpace();
    allow();
    await machine.until("it is rolled back", () => appending.outcome instanceof NoSpaceError);
    await append(log, "c", large);
    machine.powerCut(allSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a", "c"]);
    assert.equal(folder.metrics.queuedBytes, 0);
  });
});

describe("a truncation to the end of a segment", () => {
  execution("is finished by the next start if the disk rejected it, also after a clean stop", async (machine) => {
    machine.segmentMaxBytes = 3000;
    const { folder, disk, log } = await machine.open();
    await appendAll(log, ["a", "b", "c"], large);
    const allow = disk.reject((call) => call.name === "other" && call.path === `${dataFolder}/groups/1/1`);
    await log.truncateSuffix(2);
    allow();
    await folder.close();
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a"]);
    await append(again.log, "B", large);
    await again.folder.close();
    assert.deepEqual(await labels((await machine.open()).log), ["a", "B"]);
  });

  execution("removes the next segment durably", async (machine) => {
    machine.segmentMaxBytes = 3000;
    const { log } = await machine.open();
    await appendAll(log, ["a", "b", "c"], large);
    await log.truncateSuffix(2);
    machine.powerCut({ ...nothingSurvives, size: () => true, name: (_, isGiven) => isGiven });
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a"]);
    assert.equal(again.log.durableEnd.index, 2);
  });

  execution("blocks appends until it is durable", async (machine) => {
    const { log } = await machine.open();
    await appendAll(log, ["a", "b", "c"]);
    const [, appended] = await Promise.all([log.truncateSuffix(2), append(log, "B")]);
    assert.equal(appended.index, 2);
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a", "B"]);
  });

  execution("stays pending until its files are truncated, whichever journal file holds its record", async (machine) => {
    const { folder, disk, log } = await machine.open();
    await appendAll(log, ["a", "b", "c"], large);
    const hold = disk.hold(calls("truncate", segmentPath()));
    watch(log.truncateSuffix(2));
    await machine.until("its files are about to be truncated", () => hold.held.length > 0);
    const other = machine.logOf(folder, 2);
    const isUsedAgain = () => disk.calls.filter((call) => calls("write", journal(0))(call) && call.at === 0).length > 1;
    for (let term = 1; !isUsedAgain() || term < 90; term++) await other.save({ vote: { term } });
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a"]);
  });
});

describe("a first start", () => {
  /** The process dies at the moment when the data folder becomes valid. */
  async function firstStart(machine: Parameters<Parameters<typeof execution>[1]>[0], die: () => void): Promise<void> {
    const { disk, opened } = machine.begin();
    watch(opened);
    let isOver = false;
    disk.after(calls("rename", `${dataFolder}/id.new`), () => {
      die();
      isOver = true;
    });
    await machine.until("the folder is valid", () => isOver);
  }

  execution("leaves a complete folder or none after a power cut", async (machine) => {
    await firstStart(machine, () =>
      machine.powerCut({ ...nothingSurvives, name: (path) => path === `${dataFolder}/id` }),
    );
    const { log } = await machine.open();
    await append(log, "a");
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a"]);
  });

  execution("leaves a folder that the next start can rely on after a kill", async (machine) => {
    await firstStart(machine, () => machine.kill());
    const { log } = await machine.open();
    await append(log, "a");
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a"]);
  });
});
