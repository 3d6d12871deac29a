/**
 * The leader role. A leader announces itself to the voters, appends to the log, checks that a majority follows, and
 * transfers leadership.
 * @module
 */
import { BatchKind } from "../base/batch.ts";
import { nearRoundTripMaxMs } from "../base/round-trip.ts";
import { advanceCommit, confirmCommit, durableEndOf } from "./commit.ts";
import { progressOf, sendBatchesToAll } from "./fetches.ts";
import { countsForQuorum, type Group, isMajority, type LeaderRole, majorityValue } from "./group.ts";
import { earlyElectionDelay, emitEvent, type StepContext, sendCall } from "./step-context.ts";
import { stepDown } from "./step-down.ts";
import { type BatchInfo, type NodeId, nodeOf, type ReplicaId } from "./types.ts";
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
    progress: new Map(),
    confirmed: false,
    leaderChange: "none",
    sentEnd: 0,
    reads: [],
    announceAtMs: 0,
    announceGapMs: context.settings.heartbeatMs,
    quorumLostAtMs: undefined,
    diskBehindSinceMs: undefined,
    needsNewTerm: false,
    transfer: undefined,
    change: undefined,
  };
  g.role = role;
  g.leaderHint = g.self;
  if (confirmed) confirmCommit(g, role);
  emitEvent(g, context, confirmed ? "became leader without a batch" : "became leader");
  announce(g, role, context);
  checkQuorum(g, role, context);
  // rule begin-term-with-a-batch: otherwise batches of earlier terms would stay uncommitted until the next append
  if (!confirmed) proposeLeaderChange(g, role, context);
}

/** Proposes the first batch of the term, if that hasn't happened yet. Nothing else can be committed before it. */
export function proposeLeaderChange(g: Group, role: LeaderRole, context: StepContext): void {
  if (role.leaderChange !== "none") return;
  role.leaderChange = "proposed";
  const { group, term } = g;
  context.effect({ kind: "append", group, term, batch: { kind: "leaderChange", term } });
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
    if (batch.kind === BatchKind.leaderChange) role.leaderChange = batch.index;
    if (batch.kind === BatchKind.voters && role.change) role.change.index = batch.index;
    if (batch.voters) checkQuorum(g, role, context);
  }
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

/** Announces this leader with a `lead` message to each voter that isn't fetching. Repeats at growing intervals. */
function announce(g: Group, role: LeaderRole, context: StepContext): void {
  const missing = announceTo(g, g.log.voters, context);
  // rule call-voters-again: a `lead` message can be lost, and its recipient would not learn who leads
  role.announceAtMs = missing > 0 ? context.nowMs + role.announceGapMs : Number.POSITIVE_INFINITY;
  role.announceGapMs = Math.min(role.announceGapMs * 2, context.settings.electionMinMs);
}

/** Sends `lead` to each of `replicas` that isn't fetching, and returns the number of messages sent. */
export function announceTo(g: Group, replicas: readonly ReplicaId[], context: StepContext): number {
  const { group, term, self } = g;
  const missing = replicas.filter((replica) => replica !== self && !g.pendingFetches.has(replica));
  // rule call-voters: followers open the sessions, so they must be told which replica to fetch from
  for (const to of missing) sendCall(g, context, { kind: "lead", group, term, from: self, to });
  return missing.length;
}

/** Whether a voter follows this leader, and counts toward a majority. */
export function isActive(g: Group, role: LeaderRole, voter: ReplicaId, context: StepContext): boolean {
  return countsForQuorum(g, role, voter) && isFollowing(g, voter, context);
}

/** Whether a voter has a pending fetch, and its node has sent a message recently. */
function isFollowing(g: Group, voter: ReplicaId, context: StepContext): boolean {
  return voter === g.self || (g.pendingFetches.has(voter) && context.followers.isAlive(nodeOf(voter)));
}

/**
 * Checks whether a majority of the voters follows this leader. Followers that lost data do count for this check: if the
 * leader stepped down before they had caught up, a replica without all acknowledged batches could win with their votes.
 * @param sinceMs The time at which the majority was lost. Used only if no majority follows.
 */
export function checkQuorum(g: Group, role: LeaderRole, context: StepContext, sinceMs = context.nowMs): void {
  const hasQuorum = isMajority(g.log.voters, (voter) => isFollowing(g, voter, context));
  if (hasQuorum) role.quorumLostAtMs = undefined;
  else role.quorumLostAtMs ??= sinceMs;
  const isMissing = g.log.voters.some((voter) => voter !== g.self && !g.pendingFetches.has(voter));
  // rule call-lost-voters: a voter whose fetch has ended may no longer know who leads, so resume the announcements
  if (isMissing && role.announceAtMs === Number.POSITIVE_INFINITY) {
    role.announceGapMs = context.settings.heartbeatMs;
    role.announceAtMs = context.nowMs + role.announceGapMs;
  }
}

/**
 * Returns when the leader last heard from a majority that includes itself. Up to that time there was no other leader,
 * and this leader had all committed batches.
 * @param contactAtMs Returns when a node's last message arrived, or undefined without a session.
 */
export function quorumContactAtMs(
  g: Group,
  role: LeaderRole,
  nowMs: number,
  contactAtMs: (node: NodeId) => number | undefined,
): number {
  const contactOf = (voter: ReplicaId) => {
    if (voter === g.self) return nowMs;
    const counts = countsForQuorum(g, role, voter) && g.pendingFetches.has(voter);
    return (counts ? contactAtMs(nodeOf(voter)) : undefined) ?? Number.NEGATIVE_INFINITY;
  };
  const atMs = majorityValue(g.log.voters, contactOf);
  // If there are no sessions to a majority, fall back to the time at which the majority was lost.
  return Number.isFinite(atMs) ? atMs : (role.quorumLostAtMs ?? nowMs);
}

/**
 * A voter ended its fetch. If the remaining voters are not a majority, the leader steps down without waiting for the
 * election timeout.
 */
export function voterLeft(g: Group, role: LeaderRole, replica: ReplicaId, context: StepContext): void {
  progressOf(role, replica).hasLeft = true;
  const hasNotLeft = (voter: ReplicaId) => voter === g.self || role.progress.get(voter)?.hasLeft !== true;
  // rule step-down-if-left: a leader that a majority has left can't commit, and would only keep its clients waiting
  if (isMajority(g.log.voters, hasNotLeft)) checkQuorum(g, role, context);
  else stepDown(g, "stepped down: a majority left", context);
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
    role.transfer = undefined;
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

/** Transfers leadership to a voter. The default is the voter with the most durable batches. */
export function onTransfer(g: Group, to: ReplicaId | undefined, context: StepContext): void {
  const { role, log } = g;
  if (role.kind !== "leader") {
    failTransfer(g, "this replica is not the leader", context);
    return;
  }
  const chosen = to ?? bestVoter(g, role, context);
  const rejection = transferRejection(g, role, chosen, context);
  if (rejection !== undefined || chosen === undefined) {
    failTransfer(g, rejection ?? "no other voter follows this leader", context);
    return;
  }
  role.transfer = { to: chosen, untilMs: context.nowMs + context.settings.electionMaxMs, isRequested: false };
  if (log.end > log.commit) proposeLeaderChange(g, role, context);
  continueTransfer(g, role, context);
}

/** Tells the target of a leadership transfer to campaign once it has the whole log. */
export function continueTransfer(g: Group, role: LeaderRole, context: StepContext): void {
  const { transfer } = role;
  if (!transfer || transfer.isRequested || durableEndOf(g, role, transfer.to) < g.log.end) return;
  transfer.isRequested = true;
  sendCall(g, context, { kind: "stepUp", group: g.group, term: g.term, from: g.self, to: transfer.to });
}

/**
 * Called when this node's disk hangs while the disks of other voters work. The leader steps down if the other voters
 * form a majority by themselves. It does so even in an idle group, because the next append would hang.
 */
export function stepDownForDisk(g: Group, context: StepContext): void {
  if (isMajority(g.log.voters, (voter) => voter !== g.self)) stepDown(g, "stepped down: cannot write", context);
}

function failTransfer(g: Group, rejection: string, context: StepContext): void {
  emitEvent(g, context, "leadership transfer failed");
  context.effect({ kind: "transferred", group: g.group, rejection });
}

function transferRejection(
  g: Group,
  role: LeaderRole,
  to: ReplicaId | undefined,
  context: StepContext,
): string | undefined {
  if (role.transfer) return "leadership is already being transferred";
  if (to === undefined) return undefined;
  if (to === g.self) return `${to} is already the leader`;
  if (!g.log.voters.includes(to)) return `${to} is not a voter`;
  if (!countsForQuorum(g, role, to))
    return `${to} lost part of its log, and counts toward no majority until the next term`;
  if (!isActive(g, role, to, context)) return `${to} does not follow this leader`;
  if (isFarFromMajority(g, to, context)) return `${to} is too far from the other voters to lead them`;
  const behind = g.log.end - durableEndOf(g, role, to);
  return behind > context.settings.catchUpMaxBatches ? `${to} is ${behind} batches behind` : undefined;
}

/** Whether a majority is near this leader, and a voter is so far away that its election would likely time out. */
function isFarFromMajority(g: Group, far: ReplicaId, { followers, settings }: StepContext): boolean {
  if ((followers.roundTripMs(nodeOf(far)) ?? 0) <= settings.electionMinMs / 2) return false;
  const isNear = (voter: ReplicaId) =>
    voter === g.self || (followers.roundTripMs(nodeOf(voter)) ?? Number.POSITIVE_INFINITY) <= nearRoundTripMaxMs;
  return isMajority(g.log.voters, isNear);
}

function bestVoter(g: Group, role: LeaderRole, context: StepContext): ReplicaId | undefined {
  const others = g.log.voters.filter(
    (voter) => voter !== g.self && isActive(g, role, voter, context) && !isFarFromMajority(g, voter, context),
  );
  return others.sort((a, b) => durableEndOf(g, role, b) - durableEndOf(g, role, a))[0];
}
