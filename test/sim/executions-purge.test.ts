/** Deleted batches leave the journal's files, and all others stay. */
import assert from "node:assert/strict";
import { frameHeader } from "../../src/log/format/format.ts";
import { PurgeSchedule } from "../../src/log/purge-schedule.ts";
import { NoSpaceError } from "../../src/model/disk-errors.ts";
import type { FileNode } from "../../src/sim/storage/file-node.ts";
import { isLong } from "../support/long.ts";
import {
  allSurvives,
  ampleBytes,
  append,
  appendAll,
  dataFolder,
  execution,
  journal,
  labels,
  type Machine,
  nothingSurvives,
  type OpenProcess,
  watch,
} from "./support/machine.ts";
import { busy, bytesOf, fill, groupLog } from "./support/ring-load.ts";

const hourMs = 3_600_000;

/** Group 1 is small enough to be relocated, and group 2 is not. Group 3 is deleted after this many frames. */
async function withDeleted(machine: Machine, frames = 1): Promise<OpenProcess> {
  const opened = await machine.open();
  const { folder, log } = opened;
  await log.save({ vote: { term: 7 } });
  await appendAll(machine.logOf(folder, 3), Array(frames).fill("secret"));
  await append(log, "small");
  await appendAll(machine.logOf(folder, 2), ["large 1", "large 2"], 3000);
  await folder.remove(3);
  assert.notDeepEqual(filesWithSecret(machine), []);
  return opened;
}

function filesWithSecret(machine: Machine): string[] {
  const has = (path: string, size: number) => Buffer.from(bytesOf(machine, path, 0, size)).includes("secret");
  return [...machine.disk.files()].filter(({ path, node }) => has(path, node.size)).map(({ path }) => path);
}

async function assertKept({ folder, log }: OpenProcess): Promise<void> {
  const found = [await labels(log), await labels(groupLog(folder, 2)), log.vote.term, folder.log(3)];
  assert.deepEqual(found, [["small"], ["large 1", "large 2"], 7, undefined]);
}

execution(
  "a purge removes deleted batches from every file, for good",
  async (machine, frames) => {
    const { folder } = await withDeleted(machine, frames);
    assert.equal(await folder.purgeJournal(), true);
    assert.deepEqual(filesWithSecret(machine), []);
    machine.powerCut(nothingSurvives);
    await assertKept(await machine.open());
    assert.deepEqual(filesWithSecret(machine), []);
  },
  { variants: [1, 7, 8, 20, 40, 75] },
);

execution("a purge removes truncated and trimmed batches", async (machine) => {
  machine.segmentMaxBytes = 1000;
  const { folder, log } = await machine.open();
  await append(log, "secret", 1000);
  const { index } = await append(log, "kept");
  log.setCommit(index + 1);
  await log.truncatePrefix(index - 1);
  await folder.purgeJournal();
  assert.deepEqual(filesWithSecret(machine), []);
  await log.truncateSuffix((await append(log, "secret")).index);
  await folder.purgeJournal();
  assert.deepEqual([filesWithSecret(machine), await labels(log)], [[], ["kept"]]);
});

/** More than the disk calls of a purge. */
const stepsMax = 45;

execution(
  "a crash at any step of a purge loses nothing",
  async (machine, variant) => {
    const crashes = [
      () => machine.kill(),
      ...[nothingSurvives, allSurvives, undefined].map((survives) => () => machine.powerCut(survives)),
    ];
    const { folder, disk } = await withDeleted(machine, variant % 8 < 4 ? 1 : 20);
    let left = variant >> 3;
    const hold = disk.hold(() => left-- <= 0);
    const purge = watch(folder.purgeJournal());
    await machine.until("the step is reached", () => hold.held.length > 0 || purge.outcome !== "waits");
    if (variant >> 3 === stepsMax - 1) assert.equal(purge.outcome, "done");
    crashes[variant % 4]?.();
    const again = await machine.open();
    await assertKept(again);
    await again.folder.purgeJournal();
    assert.deepEqual(filesWithSecret(machine), []);
    await assertKept(again);
  },
  {
    variants: Array.from({ length: 8 * stepsMax }, (_, variant) => variant).filter(
      (variant) => isLong || variant % 3 === 0,
    ),
  },
);

execution("a half-erased file doesn't hide the loss of the newer one", async (machine) => {
  const { folder } = await withDeleted(machine);
  const firstFrame = bytesOf(machine, journal(0), 0, frameHeader.border);
  await folder.purgeJournal();
  machine.powerCut(nothingSurvives);
  // As if the power had failed before the zeros reached the file's first sector.
  (machine.disk.find(journal(0)) as FileNode).corrupt(0, firstFrame);
  machine.disk.remove(journal(1));
  await assert.rejects(machine.open(), /the journal ends with frame 1, but it was synced up to frame/);
});

execution(
  "a purge ends while appends keep reusing the files",
  async (machine, frames) => {
    const { folder } = await withDeleted(machine, frames);
    const { acknowledged, done } = busy(machine.logOf(folder, 4), 10_000);
    const appends = watch(done);
    await folder.purgeJournal();
    assert.deepEqual([filesWithSecret(machine), appends.outcome], [[], "waits"]);
    machine.powerCut();
    const again = await machine.open();
    await assertKept(again);
    assert.deepEqual((await labels(groupLog(again.folder, 4))).slice(0, acknowledged.length), acknowledged);
  },
  { variants: [1, 10, 20, 30, 40, 50, 60] },
);

execution("a purge needs no free space once the journal has a second file", async (machine) => {
  const { folder } = await machine.open();
  await fill(machine.logOf(folder, 4), 1);
  await folder.purgeJournal();
  await folder.close();
  const opened = await withDeleted(machine);
  machine.fill();
  await opened.folder.purgeJournal();
  assert.deepEqual(filesWithSecret(machine), []);
  machine.powerCut();
  await assertKept(await machine.open());
});

execution("a purge without space for a second file fails, and uses up nothing", async (machine) => {
  const opened = await withDeleted(machine);
  const { frames } = opened.folder.metrics;
  machine.fill();
  for (let tries = 0; tries < 20; tries++) await assert.rejects(opened.folder.purgeJournal(), NoSpaceError);
  assert.equal(opened.folder.metrics.frames, frames);
  machine.disk.totalBytes = ampleBytes;
  await opened.folder.purgeJournal();
  assert.deepEqual(filesWithSecret(machine), []);
  await assertKept(opened);
});

execution(
  "a purge comes after 8 hours however often the node restarts, and an idle node has no second one",
  async (machine, restarts) => {
    const scheduleOf = (opened: OpenProcess) => PurgeSchedule.open({ ...opened, path: dataFolder });
    let schedule = await scheduleOf(await withDeleted(machine));
    const purgedAt: number[] = [];
    for (let hour = 1; hour <= 24; hour++) {
      await machine.pass(hourMs);
      if (restarts) {
        machine.kill();
        schedule = await scheduleOf(await machine.open());
      }
      if (schedule.isDue && (await schedule.purge())) purgedAt.push(hour);
    }
    assert.deepEqual([purgedAt, filesWithSecret(machine)], [restarts ? [8, 16, 24] : [8], []]);
  },
  { variants: [false, true] },
);
