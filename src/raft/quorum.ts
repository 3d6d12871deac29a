/**
 * A leader's view of its voters: which of them follow it, whether they are a majority, and how much of the log each has.
 * @module
 */

import { missingObservers } from "./announce.ts";
import { countsForQuorum, type Group, isMajority, type LeaderRole, majorityValue, progressOf } from "./group.ts";
import type { StepContext } from "./step-context.ts";
import { stepDown } from "./step-down.ts";
import { type NodeId, nodeOf, type ReplicaId } from "./types.ts";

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
  const isMissing =
    g.log.voters.some((voter) => voter !== g.self && !g.pendingFetches.has(voter)) ||
    missingObservers(g, context).length > 0;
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

/**
 * Returns the index below which the leader's batches are durable on a voter, or 0 if the voter doesn't count toward a
 * majority.
 */
export function durableEndOf(g: Group, role: LeaderRole, voter: ReplicaId): number {
  // rule leader-counts-synced: like any other voter, the leader counts only for the batches that it has synced
  if (voter === g.self) return g.log.durable;
  return countsForQuorum(g, role, voter) ? (role.progress.get(voter)?.durable ?? 0) : 0;
}
