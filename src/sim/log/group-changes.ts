/**
 * Changes to a log other than appends: truncating its suffix or prefix, replacing it with a checkpoint, and rebuilding
 * the replica.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import type { Hash } from "../../host/hash.ts";
import { readBatch } from "../../log/format/batch-reader.ts";
import { type BatchFields, checkpointPayload, writeBatchHeader } from "../../log/format/batch-writer.ts";
import { batchHeader, digestBytes } from "../../log/format/format.ts";
import type { GroupLog } from "../../log/state/types.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { must } from "../common/must.ts";
import type { SimRandom } from "../common/random.ts";
import type { GroupLoad } from "./group-load.ts";
import type { Change, GroupModel } from "./model.ts";
import { checkpointState, noFold } from "./state-fold.ts";
import { outcomeOf, type ProcessContext } from "./world.ts";

/**
 * Starts a random change of a log, if the log allows it now. Resolves as soon as the change has started.
 * @param onRebuilt Called after a rebuild of the replica. The caller must then switch to the replica's new log.
 */
export async function changeLog(
  load: GroupLoad,
  random: SimRandom,
  context: ProcessContext,
  onRebuilt: (load: GroupLoad) => void,
): Promise<void> {
  const { model, log } = load;
  const { world } = context;
  // Appends that are in flight during a truncation get their indexes after the truncation. In most cases, wait for them
  // to finish before starting the change.
  if (random.chance(0.6)) await load.quiet();
  const change = await changeOf(random, load, context);
  if (!change || model.change || load.hasEnded || model.stage !== "made") return;
  model.begin(change);
  const { disk, plan } = world;
  disk.faults = { ...plan, syncFails: plan.changeSyncFails ?? plan.syncFails };
  const what = `${change.kind} at ${indexOf(change)} of group ${model.group}`;
  world.trace?.(what);
  const done = makeChange(log, change, context).then(
    () => {
      world.trace?.(`${what} is done`);
      disk.faults = plan;
      disk.count(`changed: ${change.kind}`);
      model.done();
      if (change.kind === "rebuild") onRebuilt(load);
      else load.changed();
    },
    (error: unknown) => {
      world.trace?.(`${what}: ${error}`);
      const outcome = outcomeOf(error, what, context, model);
      // The next process finds out at startup whether the change took effect.
      if (outcome === "unknown") return;
      disk.faults = plan;
      disk.count(`change rejected: ${change.kind}`);
      model.aborted();
      load.changed();
    },
  );
  context.spawn(done);
}

/** Checks after a restart that an interrupted change took effect either completely or not at all. */
export async function resolveChange(model: GroupModel, log: GroupLog): Promise<void> {
  const { change, group, isCorrupted } = model;
  if (change && (await isDone(change, model, log))) model.done();
  else if (change) model.aborted();
  // `done()` clears this flag if the log was replaced. Keep it: the corruption may have been planted in the new log.
  model.isCorrupted = isCorrupted;
  const { index } = log.base;
  must(index === model.base, `group ${group}: the log starts at ${index}, expected ${model.base}`);
}

async function isDone(change: Change, model: GroupModel, log: GroupLog): Promise<boolean> {
  switch (change.kind) {
    case "truncate prefix":
      return log.base.index === change.checkpointIndex;
    case "install":
      return log.base.index === change.checkpoint.index;
    case "rebuild":
      return log.generation === change.generation;
    case "truncate suffix": {
      if (log.durableEnd.index <= change.index) return true;
      // The batch at this index is either the one that was to be truncated, or a new batch that replaced it.
      const { index } = change;
      const [batch] = await log.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 });
      must(batch !== undefined, `group ${model.group}: batch ${index} is missing, although the log ends after it`);
      const known = model.batchAt(index);
      must(known !== undefined, `group ${model.group}: batch ${index} was to be truncated, but was never read`);
      return !sameBytes(known.digest, batch.digest);
    }
  }
}

async function makeChange(log: GroupLog, change: Change, { folder }: ProcessContext): Promise<void> {
  switch (change.kind) {
    case "truncate suffix":
      await log.truncateSuffix(change.index);
      return;
    case "truncate prefix":
      await log.truncatePrefix(change.checkpointIndex);
      return;
    case "install":
      await log.install(bytesOf(change.checkpoint));
      return;
    case "rebuild":
      await folder.rebuild(change.group);
  }
}

function bytesOf({ header, payload }: StoredBatch): Uint8Array {
  const bytes = new Uint8Array(header.length + payload.length);
  bytes.set(header);
  bytes.set(payload, header.length);
  return bytes;
}

/** The index from which a change applies. */
function indexOf(change: Change): number {
  switch (change.kind) {
    case "truncate suffix":
      return change.index;
    case "truncate prefix":
      return change.checkpointIndex;
    case "install":
    case "rebuild":
      return change.checkpoint.index;
  }
}

/** Draws a random change for the log. Undefined if that change is not possible now. */
async function changeOf(random: SimRandom, load: GroupLoad, context: ProcessContext): Promise<Change | undefined> {
  const { model, log } = load;
  const kind = random.pick<Change["kind"]>(model.isFollower ? context.world.plan.changeKinds : ["truncate prefix"]);
  switch (kind) {
    case "truncate suffix":
      return suffixTruncationOf(random, model, log);
    case "truncate prefix":
      return await prefixTruncationOf(random, load);
    case "install":
    case "rebuild": {
      await load.quiet();
      if (random.chance(0.3)) return nextGeneration(random, load, context);
      const copied = random.chance(0.3) ? random.pick([undefined, ...model.batches]) : undefined;
      const checkpoint = copied?.kind === BatchKind.checkpoint ? copied : newCheckpoint(random, load, context);
      return checkpoint.index === model.base ? undefined : { kind: "install", checkpoint };
    }
  }
}

/**
 * Draws a suffix truncation, often of only a few batches. It keeps the log's first batch and all committed batches. All
 * batches to be truncated must have been read already.
 */
function suffixTruncationOf(random: SimRandom, model: GroupModel, log: GroupLog): Change | undefined {
  const least = Math.max(log.base.index + 1, model.commit);
  const { index: end } = log.durableEnd;
  if (least >= end || model.end !== end) return undefined;
  const index = random.chance(0.5) ? random.between(least, end - 1) : end - random.skewed(1, end - least);
  return { kind: "truncate suffix", index };
}

/**
 * Draws a prefix truncation up to a committed checkpoint: either a random checkpoint, or the last checkpoint below an
 * offset.
 */
async function prefixTruncationOf(random: SimRandom, { model, log, reads }: GroupLoad): Promise<Change | undefined> {
  // Pass the commit index to the log again: after a restart, the log knows only the value that it had persisted.
  reads.commit(model.commit);
  const fit = model.batches.filter(
    ({ kind, index }) => kind === BatchKind.checkpoint && index < model.commit && index > model.base,
  );
  const [first, ...rest] = fit;
  if (!first) return undefined;
  const picked = random.pick([first, ...rest]);
  if (random.chance(0.5)) return { kind: "truncate prefix", checkpointIndex: picked.index };
  const { changes } = model;
  const index = await log.segmentBelow(picked.baseOffset).catch(() => model.base);
  if (changes !== model.changes || index >= model.end) return undefined;
  const batch = model.batchAt(index);
  must(
    batch?.kind === BatchKind.checkpoint && batch.baseOffset <= picked.baseOffset,
    `group ${model.group}: no segment below offset ${picked.baseOffset} begins at ${index}`,
  );
  return index > model.base && index < model.commit ? { kind: "truncate prefix", checkpointIndex: index } : undefined;
}

/** Draws a rebuild of the replica, as if its log had been lost. */
function nextGeneration(
  random: SimRandom,
  { model, log }: GroupLoad,
  { world, clock }: ProcessContext,
): Change | undefined {
  if (model.promises.isSaving) return undefined;
  const { group } = model;
  const state = checkpointState(noFold, group, random.between(0, 1500));
  const [startOffset, appendTimeMicros, note] = [random.pick([0, 7]), clock.nowMicros(), random.bytes(12)];
  const place = { index: 0, baseOffset: startOffset, term: 0, appendTimeMicros };
  const checkpoint = checkpointAt({ group, ...place }, new Uint8Array(digestBytes), state, world.hash);
  const made = { group, checkpointState: state, startOffset, appendTimeMicros, note };
  return { kind: "rebuild", group: made, checkpoint, generation: log.generation + 1 };
}

/** Generates a checkpoint at or after the end of this log, as if another replica had sent it. */
function newCheckpoint(random: SimRandom, { log }: GroupLoad, { world, clock }: ProcessContext): StoredBatch {
  const { group, durableEnd } = log;
  const term = Math.max(durableEnd.term, log.vote.term);
  const index = durableEnd.index + random.between(0, 30);
  const fold = { count: random.between(0, 1000), sum: random.word() };
  const digestBefore = random.bytes(digestBytes);
  const place = {
    ...{ group, index, term },
    baseOffset: durableEnd.offset + random.between(0, 100),
    appendTimeMicros: Math.max(clock.nowMicros(), durableEnd.appendTimeMicros),
  };
  return checkpointAt(place, digestBefore, checkpointState(fold, group, index), world.hash);
}

function checkpointAt(
  place: Omit<BatchFields, "kind" | "recordCount">,
  digestBefore: Uint8Array,
  state: Uint8Array,
  hash: Hash,
): StoredBatch {
  const payload = checkpointPayload(place.term, digestBefore, state);
  const bytes = new Uint8Array(batchHeader.bytes + payload.length);
  bytes.set(payload, batchHeader.bytes);
  writeBatchHeader(bytes, payload, { kind: BatchKind.checkpoint, recordCount: 0, ...place }, digestBefore, hash);
  const batch = readBatch(bytes, place.group, hash);
  must(batch !== undefined, `the checkpoint generated for group ${place.group} is invalid`);
  return batch;
}
