/**
 * Ends a replica's role when the replica moves to a higher term, steps down within its term, or stops.
 * A leader first sends `notLeader` to its followers. They wouldn't notice otherwise, because the heartbeats of its node
 * continue for other groups.
 * @module
 */

import type { RaftEvent } from "./effects.ts";
import type { Group, LeaderRole, PendingFetch } from "./group.ts";
import { rejectRead } from "./reads.ts";
import {
  earlyElectionDelay,
  electionTimeout,
  emitEvent,
  type StepContext,
  save,
  sendToFollower,
  sendToLeader,
} from "./step-context.ts";
import type { NodeId, ReplicaId } from "./types.ts";

/** Adopts the term of a message if it is higher, and becomes a follower without a leader. */
export function adoptTerm(g: Group, term: number, context: StepContext): void {
  if (term <= g.term || g.role.kind === "stopped") return;
  // A replica that was already campaigning may be the only one whose log can win an election, so it campaigns again
  // soon.
  const delayMs = g.role.kind === "prospective" ? earlyElectionDelay(context) : electionTimeout(context);
  raiseTerm(g, term, null, context);
  g.role = { kind: "follower", upstream: undefined, campaignAtMs: context.nowMs + delayMs };
  emitEvent(g, context, "adopted a term");
}

/**
 * Raises the term. Ends the current fetch first, so that the leader of the old term no longer counts this replica's
 * heartbeat responses. The caller sets the role.
 */
export function raiseTerm(g: Group, term: number, votedFor: ReplicaId | null, context: StepContext): void {
  if (g.role.kind === "leader") endLeadership(g, g.role, "stepped down: higher term", context);
  else rejectAllFetches(g, context);
  // rule unfetch-before-new-term: the old leader must stop counting this replica for reads
  unfetch(g, context);
  g.term = term;
  g.votedFor = votedFor;
  g.leaderHint = null;
  save(g, context);
}

/** Becomes a follower in the same term. */
export function stepDown(g: Group, why: RaftEvent, context: StepContext): void {
  if (why === "stepped down: no majority follows" || why === "stepped down: a majority left") g.wasLed = false;
  if (g.role.kind !== "leader") return;
  endLeadership(g, g.role, why, context);
  g.role = { kind: "follower", upstream: undefined, campaignAtMs: context.nowMs + electionTimeout(context) };
}

/** Stops the replica, because an invariant was violated, or it is closed or falls asleep. Its data stays as it is. */
export function stop(g: Group, why: RaftEvent, context: StepContext): void {
  if (g.role.kind === "stopped") return;
  if (g.role.kind === "leader") endLeadership(g, g.role, why, context);
  else {
    rejectAllFetches(g, context);
    emitEvent(g, context, why);
  }
  unfetch(g, context);
  g.role = { kind: "stopped", why };
}

/** Ends this replica's fetch (its open request for batches), and tells the node it was fetching from (its upstream). */
export function unfetch(g: Group, context: StepContext): void {
  const { role, group, term } = g;
  if ((role.kind !== "follower" && role.kind !== "prospective") || !role.upstream) return;
  const { node, id } = role.upstream;
  // A fetch that waits for a save outlasts its session. Sent later, it would stay open at the upstream for ever.
  if (id > 0 || g.unsent.count > 0) sendToLeader(g, context, node, { kind: "unfetch", group, term });
  context.upstreams.unfollow(group, node);
  role.upstream = undefined;
}

/** Ends all pending fetches, and tells the followers. */
export function rejectAllFetches(g: Group, context: StepContext): void {
  for (const pending of g.pendingFetches.values()) {
    releaseInFlight(pending, context);
    // rule tell-followers: otherwise the follower would keep waiting, because this node's heartbeats may continue
    rejectFetch(g, pending.node, context);
    context.followers.removeFetch(g.group, pending.node);
  }
  g.pendingFetches.clear();
}

export function rejectFetch(g: Group, node: NodeId, context: StepContext): void {
  sendToFollower(g, context, node, { kind: "notLeader", group: g.group, term: g.term, leader: g.leaderHint });
}

/** Releases the share of the node's flow-control window that an ended fetch was using. */
function releaseInFlight({ node, inFlight, reservedBytes, reservedIn }: PendingFetch, context: StepContext): void {
  for (const { window, bytes } of inFlight) context.followers.addInFlight(node, window, -bytes);
  context.followers.addInFlight(node, reservedIn, -reservedBytes);
}

/** Ends the fetches that the leader serves, and its pending requests. The caller sets the role. */
function endLeadership(g: Group, role: LeaderRole, why: RaftEvent, context: StepContext): void {
  const { group } = g;
  g.leaderHint = null;
  rejectAllFetches(g, context);
  emitEvent(g, context, why);
  const rejection = "this replica is no longer the leader";
  for (const { read } of role.reads.splice(0)) rejectRead(g, read, rejection, context);
  if (role.change) context.effect({ kind: "changed", group, rejection, outcomeUnknown: role.change.isProposed });
  if (role.transfer?.isRequested) {
    emitEvent(g, context, "transferred leadership");
    context.effect({ kind: "transferred", group, rejection: undefined });
  } else if (role.transfer) context.effect({ kind: "transferred", group, rejection });
}

export function endFetch(g: Group, replica: ReplicaId, node: NodeId, context: StepContext): void {
  deleteFetch(g, replica, context);
  context.followers.removeFetch(g.group, node);
}

/**
 * Deletes a pending fetch. A leader also drops an observer's progress, because there may be any number of observers.
 */
export function deleteFetch(g: Group, replica: ReplicaId, context: StepContext): void {
  const pending = g.pendingFetches.get(replica);
  if (pending) releaseInFlight(pending, context);
  g.pendingFetches.delete(replica);
  if (g.role.kind === "leader" && !g.log.voters.includes(replica)) g.role.progress.delete(replica);
}
