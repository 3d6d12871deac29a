/**
 * The leader role: how it begins, how it reacts to writes to its own log, and its timers.
 * @module
 */

import { BatchKind } from "../model/batch.ts";
import { announce, proposeLeaderChange } from "./announce.ts";
import { advanceCommit, confirmCommit } from "./commit.ts";
import { type Group, isMajority, type LeaderRole } from "./group.ts";
import { checkQuorum, isActive } from "./quorum.ts";
import { sendBatchesToAll } from "./send-batches.ts";
import { earlyElectionDelay, emitEvent, type StepContext } from "./step-context.ts";
import { stepDown } from "./step-down.ts";
import { continueTransfer, failTransfer } from "./transfer.ts";
import type { BatchInfo } from "./types.ts";
import { continueChange } from "./voters.ts";

/**
 * Starts to lead. If the log has batches above the commit index, the leader proposes a `leaderChange` batch at once:
 * committing that batch commits them too. Otherwise the commit index already covers everything that was acknowledged,
 * and the `leaderChange` batch is deferred until the first append. So in an idle group, a change of leader appends
 * nothing to the log.
 */
export function becomeLeader(g: Group, context: StepContext): void {
  // rule confirm-commit-first: batches above the commit index may already be committed, and a read would miss them
  const confirmed = g.log.end === g.log.commit;
  const role: LeaderRole = {
    kind: "leader",
    electedAtMs: context.nowMs,
    progress: new Map(),
    confirmed: false,
    leaderChange: "none",
    sentEnd: 0,
    appendedAtMs: Number.NEGATIVE_INFINITY,
    reads: [],
    announceAtMs: (g.role.kind === "candidate" ? g.role.first?.quietUntilMs : undefined) ?? 0,
    announceGapMs: context.settings.heartbeatMs,
    quorumLostAtMs: undefined,
    diskBehindSinceMs: undefined,
    needsNewTerm: false,
    transfer: undefined,
    change: undefined,
  };
  g.role = role;
  g.leaderHint = g.self;
  g.activeAtMs = context.nowMs;
  if (confirmed) confirmCommit(g, role);
  emitEvent(g, context, confirmed ? "became leader without a batch" : "became leader");
  if (context.nowMs >= role.announceAtMs) announce(g, role, context);
  checkQuorum(g, role, context);
  // rule begin-term-with-a-batch: otherwise batches of earlier terms would stay uncommitted until the next append
  if (!confirmed) proposeLeaderChange(g, role, context);
}

/** Whether the replica accepts appends now: it leads, and isn't transferring leadership. */
export function takesAppends({ role }: Group): boolean {
  // rule no-appends-during-transfer: otherwise the target of the transfer might never catch up with the log
  return role.kind === "leader" && role.transfer === undefined;
}

/** Called when the log has appended batches. They are sent to the followers in parallel with the local sync. */
export function appended(g: Group, role: LeaderRole, batches: readonly BatchInfo[], context: StepContext): void {
  for (const batch of batches) {
    g.log.append(batch);
    if (batch.kind === BatchKind.records) role.appendedAtMs = context.nowMs;
    if (batch.kind === BatchKind.leaderChange) role.leaderChange = batch.index;
    if (batch.kind === BatchKind.voters && role.change) role.change.index = batch.index;
    if (batch.voters) checkQuorum(g, role, context);
  }
  g.activeAtMs = context.nowMs;
  sendBatchesToAll(g, context);
}

/** The disk was full, so batches from `end` on were rolled back. */
export function rolledBack(g: Group, role: LeaderRole, end: number, context: StepContext): void {
  if (end < g.log.end) g.log.truncate(end);
  if (typeof role.leaderChange !== "number" || role.leaderChange >= end) role.leaderChange = "none";
  const { change } = role;
  const isRolledBack = change?.index !== undefined && change.index >= end;
  // A change of voters survives the rollback if its batch is below `end`, or has been proposed but not appended yet.
  if (change && (isRolledBack || !change.isProposed)) {
    role.change = undefined;
    const outcomeUnknown = isRolledBack && role.sentEnd > end;
    context.effect({ kind: "changed", group: g.group, rejection: "the leader's disk is full", outcomeUnknown });
  }
  // rule sent-batch-is-final: once a batch was sent to a replica, its index can't be reused in the same term
  if (role.sentEnd > end) stepDown(g, "stepped down: cannot write", context);
  // The log is shorter now, so the target of a leadership transfer may have all of it.
  else continueTransfer(g, role, context);
}

/** More batches are durable on the leader's own disk. */
export function leaderSynced(g: Group, role: LeaderRole, context: StepContext): void {
  role.diskBehindSinceMs = undefined;
  advanceCommit(g, role, context);
  continueTransfer(g, role, context);
}

/** Runs the leader's timers. */
export function onLeaderTime(g: Group, role: LeaderRole, context: StepContext): void {
  const { nowMs, settings } = context;
  if (role.needsNewTerm) {
    beginNewTerm(g, context);
    return;
  }
  checkQuorum(g, role, context);
  if (role.quorumLostAtMs !== undefined && nowMs >= role.quorumLostAtMs + settings.electionMaxMs) {
    // rule check-quorum: otherwise a leader that is cut off would keep accepting appends that it can't commit
    stepDown(g, "stepped down: no majority follows", context);
    return;
  }
  if (role.diskBehindSinceMs !== undefined && nowMs >= role.diskBehindSinceMs + settings.electionMaxMs) {
    context.diskHangs();
    return;
  }
  if (nowMs >= role.announceAtMs) announce(g, role, context);
  if (role.transfer && nowMs >= role.transfer.untilMs) {
    const { defersLeaderChange } = role.transfer;
    role.transfer = undefined;
    if (defersLeaderChange) proposeLeaderChange(g, role, context);
    failTransfer(g, "no new leader was elected in time", context);
    continueChange(g, role, context);
  }
}

/**
 * Steps down and campaigns again soon, so that a replica that lost data counts toward majorities again. The election
 * also reveals a higher term that such a replica may have forgotten.
 */
function beginNewTerm(g: Group, context: StepContext): void {
  stepDown(g, "stepped down: a follower recovered", context);
  if (g.role.kind === "follower") g.role.campaignAtMs = context.nowMs + earlyElectionDelay(context);
}

/** Returns when `onLeaderTime()` is due next. */
export function leaderDeadline(role: LeaderRole, electionMaxMs: number): number {
  const { announceAtMs, quorumLostAtMs, diskBehindSinceMs, transfer, needsNewTerm } = role;
  if (needsNewTerm) return 0;
  const lostAtMs = Math.min(quorumLostAtMs ?? Number.POSITIVE_INFINITY, diskBehindSinceMs ?? Number.POSITIVE_INFINITY);
  return Math.min(announceAtMs, lostAtMs + electionMaxMs, transfer?.untilMs ?? Number.POSITIVE_INFINITY);
}

/**
 * Called when this node's disk hangs while the disks of other voters work. The leader steps down if its followers
 * form a majority by themselves. It does so even in an idle group, because the next append would hang.
 */
export function stepDownForDisk(g: Group, context: StepContext): void {
  const { role } = g;
  if (role.kind !== "leader") return;
  // rule needed-disk-keeps-leading: if the live voters need this disk for a majority, an election only adds an outage
  const isReplaceable = isMajority(g.log.voters, (voter) => voter !== g.self && isActive(g, role, voter, context));
  if (isReplaceable) stepDown(g, "stepped down: cannot write", context);
  // Check again after another timeout, because a voter may return.
  else if (role.diskBehindSinceMs !== undefined) role.diskBehindSinceMs = context.nowMs;
}
