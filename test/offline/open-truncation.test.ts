/**
 * A node may be killed after it has recorded a truncation (`cut`), but before it has applied it to the files
 * (`cutDone`). Such a truncation is called open. A repair that replaces the journal must not bring the truncated
 * batches back.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import type { Disk } from "../../src/host/disk.ts";
import { systemHash } from "../../src/host/hash.ts";
import { systemHost } from "../../src/host/host.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { RecordKind } from "../../src/log/format/format.ts";
import type { GroupLog } from "../../src/log/state/types.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { NoSpaceError } from "../../src/model/disk-errors.ts";
import { checkFolder } from "../../src/offline/check/folder-check.ts";
import { type RepairOptions, repairOn } from "../../src/offline/repair.ts";
import { once } from "../format/both-readers.ts";
import { openFolder } from "../support/data-folder.ts";
import { payloadOf } from "../support/streams.ts";
import { copied, flip, largeRecords, oneOfThree, segmentsOf, stoppedFolder, valueBytes } from "./folders.ts";

const timeout = 60_000;
const stopped = once(() => stoppedFolder("SIGTERM"));

/** Appends a record that is large enough to go straight to a segment. */
function appendLarge(log: GroupLog, startsSegment = false) {
  return log.append({
    kind: BatchKind.records,
    payload: payloadOf("x".repeat(valueBytes)),
    recordCount: 1,
    startsSegment,
  });
}

/**
 * A follower's folder. Its stream "large" got three more records, and was truncated to the first one.
 * @param isFinished If false, the disk is too full to apply the truncation to the files.
 * @param afterwards Runs after the truncation.
 * @param options.isAtSegmentEnd The second record begins a segment. The third record always does.
 */
async function truncated(
  isFinished: boolean,
  afterwards: (log: GroupLog) => Promise<unknown> = async () => {},
  { isAtSegmentEnd = false } = {},
) {
  const { data: original, large } = await stopped();
  const data = copied(original);
  await oneOfThree(data);
  const real = nodeDisk();
  let isFull = false;
  const disk: Disk = {
    ...real,
    remove: (name) => (isFull ? Promise.reject(new NoSpaceError("the disk is full")) : real.remove(name)),
  };
  const folder = await openFolder(data, disk);
  const log = folder.log(large);
  assert.ok(log);
  log.attach({ admit: () => undefined, apply() {}, truncate() {}, committed() {}, snapshot: () => new Uint8Array(0) });
  const index = (await appendLarge(log)).index + 1;
  await appendLarge(log, isAtSegmentEnd);
  await appendLarge(log, true);
  isFull = !isFinished;
  await log.truncateSuffix(index);
  await afterwards(log);
  const killed = copied(data);
  await folder.close();
  return { killed, closed: data, large };
}

/** Corrupts the last frame that has a record of this kind. */
async function corruptFrame(data: string, kind: number): Promise<void> {
  const frames: { file: string; position: number }[] = [];
  await checkFolder(
    { path: data, disk: nodeDisk() },
    { hash: systemHash, visitFrame: (frame) => frame.records.some((one) => one.kind === kind) && frames.push(frame) },
    async () => {},
  );
  const frame = frames.at(-1);
  assert.ok(frame);
  flip(data, frame.file, frame.position + 70);
}

/** Repairs the folder, and returns the number of records that a node then finds in a log. */
async function recordsAfterRepair(data: string, group: number, options: RepairOptions): Promise<number | undefined> {
  await repairOn(systemHost, data, options, async () => {});
  const folder = await openFolder(data);
  const log = folder.log(group);
  await folder.close();
  assert.equal(log?.corruption, undefined);
  return log?.end.offset;
}

for (const [flag, options] of [
  ["--alone", { alone: true }],
  ["--new-disk-id", { newDiskId: true }],
] as const) {
  test(`repair ${flag} finishes an open truncation, and quarantines the truncated bytes`, { timeout }, async () => {
    const { killed, large } = await truncated(false);
    const last = segmentsOf(killed, large).at(-1) ?? "";
    const bytes = fs.readFileSync(path.join(killed, last));
    assert.equal(await recordsAfterRepair(killed, large, options), largeRecords + 1);
    assert.deepEqual(fs.readFileSync(path.join(killed, "aside/1", last)), bytes);
  });
}

test("batches that were journaled after an open truncation are kept", { timeout }, async () => {
  const { killed, large } = await truncated(false, (log) =>
    log.append({ kind: BatchKind.records, payload: payloadOf("a", "b", "c", "d"), recordCount: 4 }),
  );
  assert.equal(await recordsAfterRepair(killed, large, { alone: true }), largeRecords + 5);
});

test("a truncation is finished if the journal lost only an earlier frame", { timeout }, async () => {
  const { killed, large } = await truncated(false);
  await corruptFrame(killed, RecordKind.note);
  assert.equal(await recordsAfterRepair(killed, large, { alone: true, acceptLoss: true }), largeRecords + 1);
});

test("a truncation is not repeated if the record of its completion may be lost", { timeout }, async () => {
  const { killed, large } = await truncated(true, async (log) => {
    await log.save({ vote: { term: log.vote.term + 1 } });
    await appendLarge(log);
  });
  await corruptFrame(killed, RecordKind.cutDone);
  assert.equal(await recordsAfterRepair(killed, large, { alone: true, acceptLoss: true }), largeRecords + 2);
});

test("segments beyond an open truncation don't make the journal of a clean stop look outdated", {
  timeout,
}, async () => {
  const { closed } = await truncated(false);
  await checkFolder({ path: closed, disk: nodeDisk() }, { hash: systemHash }, async ({ journal, findings }) => {
    assert.deepEqual([journal?.isClean, findings.filter(({ kind }) => kind === "damage")], [true, []]);
  });
});

test("a truncation at the end of a segment is finished", { timeout }, async () => {
  const { killed, large } = await truncated(false, undefined, { isAtSegmentEnd: true });
  assert.equal(await recordsAfterRepair(killed, large, { alone: true }), largeRecords + 1);
});

test("a truncation that has removed only some of the later segments is not corruption", { timeout }, async () => {
  const { killed, large } = await truncated(false, undefined, { isAtSegmentEnd: true });
  fs.rmSync(path.join(killed, segmentsOf(killed, large).at(-2) ?? ""));
  assert.equal(await recordsAfterRepair(killed, large, { alone: true }), largeRecords + 1);
});
