/**
 * Changes of voters, one replica at a time (Ongaro's thesis, section 4.1, with the correction of 2015).
 * - The leader must have committed a batch of its own term, and the previous change must be committed too.
 * - A majority of the new voters must be following the leader and nearly caught up.
 * - A leader doesn't remove itself: it transfers leadership, and the next leader removes it.
 * @module
 */
import { durableEndOf } from "./commit.ts";
import { type Group, hasCommittedInTerm, isMajority, type LeaderRole } from "./group.ts";
import { isActive, proposeLeaderChange } from "./leader.ts";
import { emitEvent, type StepContext, send } from "./step-context.ts";
import { nodeOf, type ReplicaId } from "./types.ts";

/**
 * Starts a change of voters.
 * @param force Skips the check that a majority of the new voters follows. Used to remove dead replicas.
 */
export function onChange(g: Group, voters: readonly ReplicaId[], force: boolean, context: StepContext): void {
  const { role, group } = g;
  // rule one-request-at-a-time
  const why =
    role.kind !== "leader"
      ? "this replica does not lead"
      : role.change
        ? "another change of voters is in progress"
        : role.transfer
          ? "leadership is being transferred"
          : changeRejection(g, voters);
  if (role.kind !== "leader" || why !== undefined) {
    emitEvent(g, context, "rejected a change of voters");
    context.effect({ kind: "changed", group, rejection: why, outcomeUnknown: false });
    return;
  }
  role.change = { voters, force, isProposed: false, index: undefined };
  proposeLeaderChange(g, role, context);
  continueChange(g, role, context);
}

/** After each commit: reports a change that is committed, or continues one that waited. */
export function committedVoters(g: Group, role: LeaderRole, context: StepContext): void {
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
  // rule change-voters-after-own-commit: until then, a change by an earlier leader can still be committed
  if (!hasCommittedInTerm(g, role)) return;
  // rule one-change-at-a-time
  if (!log.votersAreCommitted) return;
  const why = changeRejection(g, change.voters) ?? readinessRejection(g, role, change.voters, change.force, context);
  if (why !== undefined) {
    role.change = undefined;
    announceToMissing(g, change.voters, context);
    emitEvent(g, context, "rejected a change of voters");
    context.effect({ kind: "changed", group, rejection: why, outcomeUnknown: false });
    return;
  }
  change.isProposed = true;
  context.effect({ kind: "append", group, term: g.term, batch: { kind: "voters", voters: change.voters } });
}

/**
 * A replica that is to be added may be following a replica other than the leader. A `lead` message makes it follow the
 * leader, so the change succeeds when it is requested again.
 */
function announceToMissing(g: Group, voters: readonly ReplicaId[], context: StepContext): void {
  const { group, term, self: from, pendingFetches } = g;
  for (const to of voters) {
    if (to === from || pendingFetches.has(to)) continue;
    send(g, context, { lane: "call", node: nodeOf(to), message: { kind: "lead", group, term, from, to } });
  }
}

function changeRejection({ log, self }: Group, requested: readonly ReplicaId[]): string | undefined {
  const added = requested.filter((voter) => !log.voters.includes(voter));
  const removed = log.voters.filter((voter) => !requested.includes(voter));
  if (added.length + removed.length !== 1) return "only one voter can be added or removed at a time";
  if (new Set(requested).size !== requested.length) return "a voter is named twice";
  // rule leader-stays-voter
  return removed.includes(self) ? "a leader cannot remove itself: transfer leadership first" : undefined;
}

function readinessRejection(
  g: Group,
  role: LeaderRole,
  requested: readonly ReplicaId[],
  force: boolean,
  context: StepContext,
): string | undefined {
  const isRemoval = requested.length < g.log.voters.length;
  // rule new-majority-is-ready
  if (force && isRemoval) return undefined;
  const bound = g.log.end - context.settings.catchUpMaxBatches;
  const isReady = (voter: ReplicaId) =>
    voter === g.self || (isActive(g, role, voter, context) && durableEndOf(g, role, voter) >= bound);
  const added = requested.filter((voter) => !g.log.voters.includes(voter));
  const missing = added.filter((voter) => !isReady(voter));
  if (missing.length > 0) return `${missing.join(", ")} is down or too far behind`;
  // rule leaving-replica-is-not-added: its node may delete it at any time, which could cost the majority for good
  const leaving = added.filter((voter) => g.pendingFetches.get(voter)?.isLeaving === true);
  if (leaving.length > 0) return `${leaving.join(", ")} is being deleted by its node`;
  return isMajority(requested, isReady) ? undefined : "a majority of the new voters is down or too far behind";
}

function sameVoters(a: readonly ReplicaId[], b: readonly ReplicaId[]): boolean {
  return a.length === b.length && a.every((voter) => b.includes(voter));
}
