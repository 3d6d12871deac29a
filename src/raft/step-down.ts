/**
 * Ends leadership. The leader first sends `notLeader` to its followers. They wouldn't notice otherwise, because the
 * heartbeats of its node continue for other groups.
 * @module
 */

import type { RaftEvent } from "./effects.ts";
import type { Group, LeaderRole, PendingFetch } from "./group.ts";
import { between, emitEvent, type StepContext, send } from "./step-context.ts";

/** Ends everything that only a leader does. The caller sets the role. */
export function endLeadership(g: Group, why: RaftEvent, context: StepContext): void {
  if (g.role.kind !== "leader") return;
  g.leaderHint = null;
  rejectAllFetches(g, context);
  emitEvent(g, context, why);
  rejectWaiting(g, g.role, context);
}

/** Becomes a follower in the same term. */
export function stepDown(g: Group, why: RaftEvent, context: StepContext): void {
  if (g.role.kind !== "leader") return;
  endLeadership(g, why, context);
  const { electionMinMs, electionMaxMs } = context.settings;
  const campaignAtMs = context.nowMs + between(context, electionMinMs, electionMaxMs);
  g.role = { kind: "follower", upstream: undefined, campaignAtMs };
}

/** Stops the group on this node after a violated invariant. Its data stays as it is. */
export function stop(g: Group, why: RaftEvent, context: StepContext): void {
  if (g.role.kind === "stopped") return;
  if (g.role.kind === "leader") endLeadership(g, why, context);
  else {
    rejectAllFetches(g, context);
    emitEvent(g, context, why);
  }
  if ((g.role.kind === "follower" || g.role.kind === "prospective") && g.role.upstream) {
    const { node, id } = g.role.upstream;
    if (id > 0) send(g, context, { lane: "leader", node, message: { kind: "unfetch", group: g.group, term: g.term } });
    context.unfollow(g.group, node);
  }
  g.role = { kind: "stopped", why };
}

/** Ends all pending fetches, and tells the followers. */
export function rejectAllFetches(g: Group, context: StepContext): void {
  for (const pending of g.pendingFetches.values()) {
    const { node } = pending;
    releaseInFlight(pending, context);
    const message = { kind: "notLeader", group: g.group, term: g.term, leader: g.leaderHint } as const;
    // rule tell-followers
    send(g, context, { lane: "follower", node, message });
    context.removeFetch(g.group, node);
  }
  g.pendingFetches.clear();
}

/** Removes the batches of an ended fetch from the node's flow control. */
export function releaseInFlight({ node, inFlightBytes, reservedBytes }: PendingFetch, context: StepContext): void {
  context.addInFlight(node, -(inFlightBytes + reservedBytes));
}

function rejectWaiting(g: Group, role: LeaderRole, context: StepContext): void {
  const { group } = g;
  for (const { read } of role.reads.splice(0)) {
    emitEvent(g, context, "rejected a read");
    context.effect({ kind: "rejectRead", group, read, why: "this replica no longer leads" });
  }
  if (role.change) {
    const outcomeUnknown = role.change.isProposed;
    context.effect({ kind: "changed", group, rejection: "this replica no longer leads", outcomeUnknown });
  }
  if (role.transfer && !role.transfer.isRequested) {
    context.effect({ kind: "transferred", group, rejection: "this replica no longer leads" });
  } else if (role.transfer) {
    emitEvent(g, context, "transferred leadership");
    context.effect({ kind: "transferred", group, rejection: undefined });
  }
}
