/**
 * Runs the Raft core's effects on a group's log.
 * @module
 */
import { isBug } from "../base/assert.ts";
import { plainBytes } from "../base/bytes.ts";
import type { Hash } from "../host/hash.ts";
import { checkpointPrefix, digestFollows, readBatch } from "../log/format/batch-reader.ts";
import { BatchRejectedError, verifyRead } from "../log/format/stored-batch.ts";
import type { GroupLog } from "../log/state/types.ts";
import { BatchKind } from "../model/batch.ts";
import { DiskError, NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import { metaGroup } from "../model/stream-name.ts";
import type { Effect } from "../raft/effects.ts";
import { type LogFloor, upstreamOf } from "../raft/group.ts";
import type { GroupInput } from "../raft/inputs.ts";
import type { Batch, LeaderMessage } from "../raft/types.ts";
import { encodeVoters } from "../wire/checkpoint.ts";
import { ControlProposal } from "./control-proposal.ts";
import { coreBatch, isParsed, isReceived, type ReceivedBatch, receivedBatch, replicaOf } from "./core-batch.ts";
import { repairFromOthers } from "./log-repair.ts";
import { isCorruption, NotLeaderError } from "./replica-errors.ts";
import type { ReplicaGroup } from "./replica-group.ts";

type EffectOf<Kind extends Effect["kind"]> = Extract<Effect, { kind: Kind }>;

type PromisedState = Pick<EffectOf<"save">, "term" | "votedFor" | "floor">;

type Batches = Extract<LeaderMessage, { kind: "batches" }>;

type LogEffect = EffectOf<"save" | "append" | "write" | "truncate" | "install" | "read" | "verifyLog" | "repair">;

/** Delay before retrying an effect that found the disk full. */
const retryMs = 100;

/** Runs an effect. The result is fed back to the core as an input. */
export function runLogEffect(replica: ReplicaGroup, effect: LogEffect): void {
  const { log } = replica;
  switch (effect.kind) {
    case "save":
      save(replica, effect);
      return;
    case "append":
      appendControl(replica, effect);
      return;
    case "write":
      write(replica, effect);
      return;
    case "truncate":
      change(replica, () => log.truncateSuffix(effect.index, encodeVoters(effect.voters.map(replicaOf))));
      return;
    case "install":
      change(replica, () => install(replica, effect.checkpoint));
      return;
    case "read":
      read(replica, effect);
      return;
    case "verifyLog":
      void verifyLog(replica);
      return;
    case "repair":
      void repair(replica, effect.index);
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
  for (const batch of message.batches) {
    const parsed = isParsed(batch) ? batch.parsed : readBatch(plainBytes(batch.bytes), group, hash);
    const verified = parsed && verifyRead(parsed, after, hash);
    if (!verified) return { ...message, batches, bad: after.index };
    batches.push(receivedBatch(verified, batch.bytes));
    after = verified.end;
  }
  return { ...message, batches };
}

/** An unreadable batch has no index of its own, so it is reported at the expected index. */
function withBadIndex(message: Batches, expected: number): Batches {
  return message.bad === undefined ? message : { ...message, bad: expected };
}

/**
 * Verifies a checkpoint that will replace the log. The checkpoint only has to be self-consistent, and doesn't have to
 * continue the old log.
 */
function receiveBase(message: Batches, restartAt: number, hash: Hash): Batches {
  const [first] = message.batches;
  if (!first) return withBadIndex(message, restartAt);
  const batch = readBatch(first.bytes, message.group, hash);
  const before = batch && checkpointPrefix(batch.payload);
  const isRequested = batch?.kind === BatchKind.checkpoint && batch.index === restartAt;
  if (!isRequested || !before || !digestFollows(batch, before.digest, hash)) {
    return { ...message, batches: [], bad: restartAt };
  }
  return { ...message, batches: [{ ...coreBatch(batch), bytes: first.bytes }] };
}

/** Saves the vote and floor (see `LogFloor`), retrying for as long as it takes. Messages that depend on them wait. */
function save(replica: ReplicaGroup, promised: PromisedState): void {
  const { log } = replica;
  const { term, votedFor, floor } = promised;
  const vote = votedFor === null ? { term } : { term, votedFor: replicaOf(votedFor) };
  log.save({ vote, ...(isAbove(floor, log.floor) ? { floor } : {}) }).then(
    () => replica.submit({ kind: "saved" }),
    // A later state may have been saved meanwhile, so retry with the core's current state, which supersedes `promised`.
    (error: unknown) => retryOrFail(replica, error, () => save(replica, replica.state ?? promised)),
  );
}

async function saveFloor(log: GroupLog, floor: LogFloor | undefined): Promise<void> {
  if (floor && isAbove(floor, log.floor)) await log.save({ floor });
}

function isAbove(a: LogFloor, b: LogFloor): boolean {
  return a.term > b.term || (a.term === b.term && a.index > b.index);
}

function appendControl(replica: ReplicaGroup, { term, batch }: EffectOf<"append">): void {
  const proposal =
    batch.kind === "leaderChange"
      ? ControlProposal.leaderChange(term, replicaOf(replica.self))
      : ControlProposal.voters(term, batch.voters.map(replicaOf));
  replica.log.append(proposal).catch((error: unknown) => {
    // If the batch is rejected, step down: a leader can't commit anything without its `leaderChange` batch, and another
    // node may have disk space.
    if (!(error instanceof NotLeaderError)) batchRejected(replica, error, { kind: "cannotWrite" });
  });
}

function write(replica: ReplicaGroup, effect: EffectOf<"write">): void {
  const { driver, group, log } = replica;
  const { generation } = effect;
  for (const batch of effect.batches) {
    if (!isReceived(batch)) {
      // This batch was not verified, because the log rejected the batch before it.
      driver.submitLater(group, { kind: "writeRejected", generation });
      return;
    }
    // Only a `voters` batch updates the log's `note`, its stored copy of the voters. A checkpoint names the same voters
    // as the batches before it. Also, a batch with a note must fit into a journal frame, and a checkpoint might be too
    // large for one.
    const changes = batch.kind === BatchKind.voters ? batch.voters : undefined;
    const trace = driver.options.traces?.take(group, batch.index);
    // Elections and trims are control batches, and the catalogue has the deletions. Without them a full disk stays full.
    const { recordCount, kind } = batch.verified.batch;
    const freesSpace = (recordCount === 0 && kind !== BatchKind.snapshot) || group === metaGroup;
    const options = changes ? { note: encodeVoters(changes.map(replicaOf)), trace, freesSpace } : { trace, freesSpace };
    log.appendStored(batch.verified, options).catch((error: unknown) => {
      batchRejected(replica, error, { kind: "writeRejected", generation });
      if (error instanceof NoSpaceError) replica.driver.fullDisks.stuck(replica);
    });
  }
}

/**
 * Reports a rejected append to the core. A `DiskError` needs no report, because the data folder has already handled it.
 * Any other error is a bug.
 */
function batchRejected(replica: ReplicaGroup, error: unknown, rejection: GroupInput): void {
  const isRejection =
    error instanceof NoSpaceError || error instanceof BatchRejectedError || error instanceof TailraceError;
  if (isRejection) replica.submit(rejection);
  else if (!(error instanceof DiskError)) replica.driver.broken(error);
  if (isCorruption(error)) replica.submit({ kind: "corruptionFound" });
}

/** Truncates or replaces the log. If the operation finds corruption, it is retried while the log is being repaired. */
function change(replica: ReplicaGroup, work: () => Promise<void>): void {
  const { driver } = replica;
  replica.changing += 1;
  const run = () => {
    work().then(
      () => driver.changed(replica),
      (error: unknown) => {
        if (!isCorruption(error)) return retryOrFail(replica, error, run);
        replica.submit({ kind: "corruptionFound" });
        driver.options.clock.after(retryMs, () => {
          if (replica.isOpen) run();
        });
      },
    );
  };
  run();
}

/** Replaces the log with a checkpoint. */
async function install(replica: ReplicaGroup, checkpoint: Batch): Promise<void> {
  const { log } = replica;
  // The floor records how far the discarded log reached. Without it, this replica could vote for a candidate that lacks
  // those batches.
  await saveFloor(log, replica.state?.floor);
  await log.install(checkpoint.bytes);
  await log.save({ note: encodeVoters((checkpoint.voters ?? []).map(replicaOf)) });
}

function read(replica: ReplicaGroup, effect: EffectOf<"read">): void {
  const { driver } = replica;
  const { to, id, generation } = effect;
  const report = (batches: readonly Batch[]) => replica.submit({ kind: "read", to, id, generation, batches });
  sharedRead(replica, effect).then(report, (error: unknown) => {
    if (error instanceof NoSpaceError) driver.options.clock.after(retryMs, () => read(replica, effect));
    // Otherwise report an empty read, for example because the batches were truncated or trimmed. The core knows what
    // to send instead.
    else report([]);
    if (isBug(error)) driver.broken(error);
    if (isCorruption(error)) replica.submit({ kind: "corruptionFound" });
  });
}

/** Followers that keep up need the same batches in the same step, so they share one read. */
function sharedRead(replica: ReplicaGroup, effect: EffectOf<"read">): Promise<readonly Batch[]> {
  const { generation, from, below, maxBytes } = effect;
  const { latestRead } = replica;
  const other = latestRead?.effect;
  const isSame =
    other?.generation === generation && other.from === from && other.below === below && other.maxBytes === maxBytes;
  if (latestRead && isSame) return latestRead.batches;
  const request = { from: { index: from }, belowIndex: below, maxBytes, unsynced: true };
  const batches = replica.log.read(request).then((stored) => stored.map(coreBatch));
  replica.latestRead = { effect, batches };
  queueMicrotask(() => {
    replica.latestRead = undefined;
  });
  return batches;
}

/** Verifies the log's chain of digests, retrying if the process is out of file handles. */
async function verifyLog(replica: ReplicaGroup): Promise<void> {
  try {
    const bad = await replica.log.selfCheck();
    replica.submit({ kind: "logVerified", badAt: bad?.index });
  } catch (error) {
    retryOrFail(replica, error, () => void verifyLog(replica));
  }
}

/** Repairs the log, and reports its digests to the core once the whole log is durable. Stops if the group is closed. */
async function repair(replica: ReplicaGroup, index: number): Promise<void> {
  const { driver } = replica;
  let isWhole: boolean;
  try {
    isWhole = await repairFromOthers(replica, index);
  } catch (error) {
    if (!(error instanceof DiskError)) driver.broken(error);
    return;
  }
  // If a truncation found the corruption, wait until its retry succeeds: the core has already dropped the truncated
  // batches.
  while (replica.changing > 0 && replica.isOpen) await driver.sleep(retryMs);
  const report = async () => {
    while (replica.isOpen) {
      const known = await digestsOf(replica);
      if (known.from + known.digests.length === replica.state?.log.end) {
        replica.submit({ kind: "repaired", isWhole, ...known });
        return;
      }
      // Wait for a batch that arrived before the repair to become durable.
      await driver.sleep(retryMs);
    }
  };
  const run = () => void report().catch((error: unknown) => retryOrFail(replica, error, run));
  run();
}

/**
 * Reads the digests that a leader may compare with its own: those from the last committed batch on. Returns no digests
 * if they lie in a corrupt range that will be dropped.
 */
async function digestsOf({ log, state }: ReplicaGroup) {
  const from = Math.max((state?.log.commit ?? 1) - 1, log.base.index);
  const digests: Uint8Array[] = [];
  try {
    for await (const header of log.headers(from)) digests.push(header.digest.slice());
  } catch (error) {
    if (!isCorruption(error)) throw error;
    log.ignoreCorruption();
    return { from: state?.log.end ?? from, digests: [] };
  }
  return { from, digests };
}

/** Retries if the disk was full or the process was out of file handles. */
function retryOrFail({ driver }: ReplicaGroup, error: unknown, retry: () => void): void {
  if (error instanceof NoSpaceError) driver.options.clock.after(retryMs, retry);
  else driver.reportIfBug(error);
}
