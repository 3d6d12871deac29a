/**
 * Runs the core's effects on a group's log.
 * @module
 */
import { isBug } from "../base/assert.ts";
import { BatchKind } from "../base/batch.ts";
import { DiskError, NoRoomError } from "../base/disk-errors.ts";
import { TailraceError } from "../base/errors.ts";
import type { Hash } from "../host/hash.ts";
import { checkpointPrefix, digestFollows, readBatch } from "../log/batch-reader.ts";
import { BatchRejectedError, verifyStored } from "../log/stored-batch.ts";
import type { GroupLog } from "../log/types.ts";
import type { Effect } from "../raft/effects.ts";
import { type LogFloor, upstreamOf } from "../raft/group.ts";
import type { GroupInput } from "../raft/inputs.ts";
import type { Batch, LeaderMessage, ReplicaId } from "../raft/types.ts";
import { encodeVoters } from "../wire/checkpoint.ts";
import { ControlProposal } from "./control-proposal.ts";
import { coreBatch, infoOf, isReceived, type ReceivedBatch, replicaOf } from "./core-batch.ts";
import { repairFromOthers } from "./log-repair.ts";
import type { RaftDriver } from "./raft-driver.ts";
import { isCorruption, NotLeaderError } from "./replica-errors.ts";
import type { ReplicaGroup } from "./replica-group.ts";

type PromisedState = Pick<Extract<Effect, { kind: "save" }>, "term" | "votedFor" | "floor">;

type Batches = Extract<LeaderMessage, { kind: "batches" }>;

export type LogEffect = Extract<
  Effect,
  { kind: "save" | "append" | "write" | "truncate" | "install" | "read" | "verifyLog" | "repair" }
>;

/** Delay before retrying an effect that found the disk full. */
const retryMs = 100;

/** Runs an effect. The result is fed back to the core as an input. */
export function runLogEffect(driver: RaftDriver, replica: ReplicaGroup, effect: LogEffect): void {
  const { log } = replica;
  switch (effect.kind) {
    case "save":
      save(driver, replica, effect);
      return;
    case "append":
      appendControl(driver, replica, effect);
      return;
    case "write":
      write(driver, replica, effect);
      return;
    case "truncate":
      change(driver, replica, () => log.truncateSuffix(effect.index, encodeVoters(effect.voters.map(replicaOf))));
      return;
    case "install":
      change(driver, replica, async () => {
        // The floor records how far the discarded log reached. Without it, this replica could vote for a candidate that
        // lacks those batches.
        await saveFloor(log, driver.core.group(effect.group)?.floor);
        await log.install(effect.checkpoint.bytes);
        await log.save({ note: encodeVoters((effect.checkpoint.voters ?? []).map(replicaOf)) });
      });
      return;
    case "read":
      read(driver, replica, effect);
      return;
    case "verifyLog":
      void selfCheck(driver, replica);
      return;
    case "repair":
      void repair(driver, replica, effect.index);
      return;
  }
}

/** Verifies a message's batches. The first one that doesn't continue the log is reported as bad. */
export function receive({ log, state }: ReplicaGroup, message: Batches, hash: Hash): Batches {
  const restartAt = state && upstreamOf(state)?.restartAt;
  if (restartAt !== undefined) return receiveBase(message, restartAt, hash);
  const [first] = message.batches;
  if (!first) return withBadIndex(message, log.end.index);
  if (first.index !== log.end.index) return message;
  const { group } = message;
  const batches: ReceivedBatch[] = [];
  let after = log.end;
  for (const { bytes } of message.batches) {
    const run = verifyStored(bytes, { after, group, hash });
    const [verified] = run.batches;
    if (!verified || run.rejected) return { ...message, batches, bad: after.index };
    batches.push({ ...infoOf(verified.batch), bytes, verified });
    after = run.end;
  }
  return { ...message, batches };
}

/** An unreadable batch has no index of its own, so it is reported at the expected index. */
function withBadIndex(message: Batches, expected: number): Batches {
  return message.bad === undefined ? message : { ...message, bad: expected };
}

/** A checkpoint that replaces a log need not continue that log. It only has to be self-consistent. */
function receiveBase(message: Batches, restartAt: number, hash: Hash): Batches {
  const [first] = message.batches;
  if (!first) return withBadIndex(message, restartAt);
  const batch = readBatch(first.bytes, message.group, hash);
  const before = batch && checkpointPrefix(batch.payload);
  const isRequested = batch?.kind === BatchKind.checkpoint && batch.index === restartAt;
  if (!isRequested || !before || !digestFollows(batch, before.digest, hash)) {
    return { ...message, batches: [], bad: restartAt };
  }
  return { ...message, batches: [{ ...infoOf(batch), bytes: first.bytes }] };
}

/** Saves the vote and floor, retrying for as long as it takes. Messages that depend on them wait. */
function save(driver: RaftDriver, replica: ReplicaGroup, promised: PromisedState): void {
  const { group, log } = replica;
  const { term, votedFor, floor } = promised;
  const vote = votedFor === null ? { term } : { term, votedFor: replicaOf(votedFor) };
  log.save({ vote, ...(isAbove(floor, log.floor) ? { floor } : {}) }).then(
    () => driver.feed({ kind: "group", group, input: { kind: "saved" } }),
    // A later state may have been saved meanwhile, so retry with the core's current state, which supersedes `promised`.
    (error: unknown) => retryOrFail(driver, error, () => save(driver, replica, driver.core.group(group) ?? promised)),
  );
}

async function saveFloor(log: GroupLog, floor: LogFloor | undefined): Promise<void> {
  if (floor && isAbove(floor, log.floor)) await log.save({ floor });
}

function isAbove(a: LogFloor, b: LogFloor): boolean {
  return a.term > b.term || (a.term === b.term && a.index > b.index);
}

function appendControl(
  driver: RaftDriver,
  replica: ReplicaGroup,
  effect: Extract<LogEffect, { kind: "append" }>,
): void {
  const { group, log, self } = replica;
  log.append(proposalOf(effect, self)).catch((error: unknown) => {
    // If the batch is rejected, step down: a term can't commit anything without its leader change, and another node may
    // have disk space.
    if (!(error instanceof NotLeaderError)) batchRejected(driver, group, error, { kind: "cannotWrite" });
  });
}

function proposalOf({ term, batch }: Extract<LogEffect, { kind: "append" }>, self: ReplicaId): ControlProposal {
  if (batch.kind === "leaderChange") return ControlProposal.leaderChange(term, replicaOf(self));
  return ControlProposal.voters(term, batch.voters.map(replicaOf));
}

function write(driver: RaftDriver, replica: ReplicaGroup, effect: Extract<LogEffect, { kind: "write" }>): void {
  const { group, log } = replica;
  const { generation } = effect;
  for (const batch of effect.batches) {
    if (!isReceived(batch)) {
      // This batch was not verified, because the log rejected the batch before it.
      driver.feedLater(group, { kind: "writeRejected", generation });
      return;
    }
    // Only a `voters` batch updates the log's `note`, its stored copy of the voters. A checkpoint names the same voters
    // as the batches before it. Also, a batch with a note must fit into a journal frame, and a checkpoint may not.
    const changes = batch.kind === BatchKind.voters ? batch.voters : undefined;
    const note = changes ? { note: encodeVoters(changes.map(replicaOf)) } : {};
    const trace = driver.options.traces?.take(group, batch.index);
    log
      .appendStored(batch.verified, trace ? { ...note, trace } : note)
      .catch((error: unknown) => batchRejected(driver, group, error, { kind: "writeRejected", generation }));
  }
}

/** Reports a rejected append to the core. A disk error has already failed the folder; other errors are bugs. */
function batchRejected(driver: RaftDriver, group: number, error: unknown, rejection: GroupInput): void {
  if (isRejection(error)) driver.feed({ kind: "group", group, input: rejection });
  else if (!(error instanceof DiskError)) driver.broken(error);
  if (isCorruption(error)) driver.feed({ kind: "group", group, input: { kind: "corruptionFound" } });
}

/** Truncates or replaces the log. If the operation finds corruption, it is retried while the log is being repaired. */
function change(driver: RaftDriver, replica: ReplicaGroup, work: () => Promise<void>): void {
  replica.changing += 1;
  const run = () => {
    work().then(
      () => driver.changed(replica),
      (error: unknown) => {
        if (!isCorruption(error)) return retryOrFail(driver, error, run);
        driver.feed({ kind: "group", group: replica.group, input: { kind: "corruptionFound" } });
        driver.options.clock.after(retryMs, () => {
          if (driver.isOpen(replica)) run();
        });
      },
    );
  };
  run();
}

function read(driver: RaftDriver, replica: ReplicaGroup, effect: Extract<LogEffect, { kind: "read" }>): void {
  const { group, log } = replica;
  const { to, id, generation, from, below, maxBytes } = effect;
  const report = (batches: readonly Batch[]) =>
    driver.feed({ kind: "group", group, input: { kind: "read", to, id, generation, batches } });
  log.read({ from: { index: from }, belowIndex: below, maxBytes, unsynced: true }).then(
    (batches) => report(batches.map(coreBatch)),
    (error: unknown) => {
      if (error instanceof NoRoomError) driver.options.clock.after(retryMs, () => read(driver, replica, effect));
      // The batches were truncated or trimmed. The core knows what to send instead.
      else report([]);
      if (isBug(error)) driver.broken(error);
      if (isCorruption(error)) driver.feed({ kind: "group", group, input: { kind: "corruptionFound" } });
    },
  );
}

/** Verifies the log's chain of digests, retrying if the process is out of file handles. */
async function selfCheck(driver: RaftDriver, replica: ReplicaGroup): Promise<void> {
  const { group, log } = replica;
  try {
    const bad = await log.selfCheck();
    driver.feed({ kind: "group", group, input: { kind: "logVerified", badAt: bad?.index } });
  } catch (error) {
    retryOrFail(driver, error, () => void selfCheck(driver, replica));
  }
}

/** Repairs the log, and reports its digests to the core once all of it is durable. Stops if the group is closed. */
async function repair(driver: RaftDriver, replica: ReplicaGroup, index: number): Promise<void> {
  const { group, log } = replica;
  const pause = () => new Promise<void>((resolve) => driver.options.clock.after(retryMs, resolve));
  let isWhole: boolean;
  try {
    isWhole = await repairFromOthers(driver, replica, index);
  } catch (error) {
    if (!(error instanceof DiskError)) driver.broken(error);
    return;
  }
  // If a truncation found the corruption, wait until its retry succeeds: the core has already dropped the truncated
  // batches.
  while (replica.changing > 0 && driver.isOpen(replica)) await pause();
  const report = async () => {
    while (driver.isOpen(replica)) {
      const known = await digestsOf(driver, group, log);
      if (known.from + known.digests.length === driver.core.group(group)?.log.end) {
        driver.feed({ kind: "group", group, input: { kind: "repaired", isWhole, ...known } });
        return;
      }
      // A batch that arrived before the repair is not durable yet.
      await pause();
    }
  };
  const run = () => void report().catch((error: unknown) => retryOrFail(driver, error, run));
  run();
}

/**
 * Reads the digests that a leader may compare with its own: those from the last committed batch on. Returns no digests
 * if they lie in a corrupt range that will be dropped.
 */
async function digestsOf(driver: RaftDriver, group: number, log: GroupLog) {
  const state = driver.core.group(group)?.log;
  const from = Math.max((state?.commit ?? 1) - 1, log.base.index);
  const digests: Uint8Array[] = [];
  try {
    for await (const header of log.headers(from)) digests.push(header.digest.slice());
  } catch (error) {
    if (!isCorruption(error)) throw error;
    log.ignoreCorruption();
    return { from: state?.end ?? from, digests: [] };
  }
  return { from, digests };
}

/** Retries if the disk was full. Any other disk error has already stopped the node. */
function retryOrFail(driver: RaftDriver, error: unknown, retry: () => void): void {
  if (error instanceof NoRoomError) driver.options.clock.after(retryMs, retry);
  // Errors of a removed, corrupt or closing log are expected. Anything else is a bug.
  else if (!(error instanceof DiskError) && !(error instanceof TailraceError)) driver.broken(error);
}

function isRejection(error: unknown): boolean {
  return error instanceof NoRoomError || error instanceof BatchRejectedError || error instanceof TailraceError;
}
