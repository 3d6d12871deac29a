/**
 * Changes of voters, one replica at a time (Ongaro's thesis, section 4.1, with the fix that Ongaro published in 2015).
 * - The leader must have committed a batch of its own term, and the previous change must be committed too.
 * - A majority of the new voters must be following the leader and nearly caught up.
 * - A leader doesn't remove itself: it transfers leadership, and the next leader removes it.
 * @module
 */

import { announceTo, proposeLeaderChange } from "./announce.ts";
import { type Group, hasCommittedInTerm, isMajority, type LeaderRole, type VotersChange } from "./group.ts";
import { durableEndOf, isActive } from "./quorum.ts";
import { emitEvent, type StepContext } from "./step-context.ts";
import type { ReplicaId } from "./types.ts";

/**
 * Starts a change of voters.
 * @param force Allows a removal even if no majority of the new voters is caught up. Used to remove dead replicas.
 */
export function onChange(g: Group, voters: readonly ReplicaId[], force: boolean, context: StepContext): void {
  const { role } = g;
  if (role.kind !== "leader") {
    rejectChange(g, "this replica is not the leader", context);
    return;
  }
  // rule one-request-at-a-time: otherwise a second request would overwrite the change in progress
  const why = busyRejection(role) ?? changeRejection(g, voters);
  if (why !== undefined) {
    rejectChange(g, why, context);
    return;
  }
  role.change = { voters, force, isProposed: false, index: undefined };
  proposeLeaderChange(g, role, context);
  continueChange(g, role, context);
}

/** After each commit: reports a change that is committed, or continues one that waited. */
export function changeAfterCommit(g: Group, role: LeaderRole, context: StepContext): void {
  const { change } = role;
  if (change?.isProposed && g.log.votersAreCommitted && sameVoters(g.log.voters, change.voters)) {
    role.change = undefined;
    emitEvent(g, context, "changed voters");
    context.effect({ kind: "changed", group: g.group, rejection: undefined, outcomeUnknown: false });
    return;
  }
  continueChange(g, role, context);
}

/**
 * Proposes the requested change as soon as its conditions are met. Like all appends, it waits during a transfer of
 * leadership.
 */
export function continueChange(g: Group, role: LeaderRole, context: StepContext): void {
  const { log, group } = g;
  const { change } = role;
  if (!change || change.isProposed || role.transfer) return;
  // rule change-voters-after-own-commit: wait for a commit in this term, because until then a change by an earlier
  // leader can still be committed
  if (!hasCommittedInTerm(g, role)) return;
  // rule one-change-at-a-time: two uncommitted changes could allow two majorities that have no voter in common
  if (!log.votersAreCommitted) return;
  const why = changeRejection(g, change.voters) ?? readinessRejection(g, role, change, context);
  if (why !== undefined) {
    role.change = undefined;
    // The new voter may be following a replica other than the leader. Announce this leader to the new voter, so that
    // the change succeeds when it is requested again.
    announceTo(g, change.voters, context);
    rejectChange(g, why, context);
    return;
  }
  change.isProposed = true;
  context.effect({ kind: "append", group, term: g.term, batch: { kind: "voters", voters: change.voters } });
}

function rejectChange(g: Group, rejection: string, context: StepContext): void {
  emitEvent(g, context, "rejected a change of voters");
  context.effect({ kind: "changed", group: g.group, rejection, outcomeUnknown: false });
}

function busyRejection({ change, transfer }: LeaderRole): string | undefined {
  if (change) return "another change of voters is in progress";
  return transfer ? "leadership is being transferred" : undefined;
}

function changeRejection({ log, self }: Group, requested: readonly ReplicaId[]): string | undefined {
  const added = requested.filter((voter) => !log.voters.includes(voter));
  const removed = log.voters.filter((voter) => !requested.includes(voter));
  if (added.length + removed.length !== 1) return "only one voter can be added or removed at a time";
  if (new Set(requested).size !== requested.length) return "a voter is listed twice";
  // rule leader-stays-voter: a leader that crashed while removing itself could leave the group unable to elect another
  return removed.includes(self) ? "a leader cannot remove itself: transfer leadership first" : undefined;
}

function readinessRejection(
  g: Group,
  role: LeaderRole,
  { voters: requested, force }: VotersChange,
  context: StepContext,
): string | undefined {
  const isRemoval = requested.length < g.log.voters.length;
  // rule new-majority-is-ready: only a forced removal skips the checks below
  if (force && isRemoval) return undefined;
  const bound = g.log.end - context.settings.catchUpMaxBatches;
  const isReady = (voter: ReplicaId) =>
    voter === g.self || (isActive(g, role, voter, context) && durableEndOf(g, role, voter) >= bound);
  const added = requested.filter((voter) => !g.log.voters.includes(voter));
  const missing = added.filter((voter) => !isReady(voter));
  if (missing.length > 0) return `${missing.join(", ")} is down or too far behind`;
  // rule leaving-replica-is-not-added: a leaving replica may be deleted at any time, which could cost the group its
  // majority for good
  const leaving = added.filter((voter) => g.pendingFetches.get(voter)?.isLeaving === true);
  if (leaving.length > 0) return `${leaving.join(", ")} is being deleted by its node`;
  return isMajority(requested, isReady) ? undefined : "a majority of the new voters is down or too far behind";
}

function sameVoters(a: readonly ReplicaId[], b: readonly ReplicaId[]): boolean {
  return a.length === b.length && a.every((voter) => b.includes(voter));
}
