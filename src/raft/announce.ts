/**
 * Makes a leader's term known: in the log with a `leaderChange` batch, and to the voters with `lead` messages.
 * @module
 */
import { isOnDemand } from "./dormancy.ts";
import { type Group, type LeaderRole, pendingFetchOf } from "./group.ts";
import { type StepContext, sendCall } from "./step-context.ts";
import { anyReplicaOn, nodeOf, type ReplicaId } from "./types.ts";

/** Proposes the first batch of the term, if that hasn't happened yet. Nothing else can be committed before it. */
export function proposeLeaderChange(g: Group, role: LeaderRole, context: StepContext): void {
  if (role.leaderChange !== "none") return;
  if (role.transfer?.isRequested) {
    // The target is campaigning without this batch, so the voters that had it would reject the target.
    role.transfer.defersLeaderChange = true;
    return;
  }
  role.leaderChange = "proposed";
  const { group, term } = g;
  context.effect({ kind: "append", group, term, batch: { kind: "leaderChange", term } });
}

/** Announces this leader with a `lead` message to each replica that should fetch. Repeats at growing intervals. */
export function announce(g: Group, role: LeaderRole, context: StepContext): void {
  const missing = announceTo(g, [...g.log.voters, ...missingObservers(g, context)], context);
  // rule call-voters-again: a `lead` message can be lost, and its recipient would not learn who leads
  role.announceAtMs = missing > 0 ? context.nowMs + role.announceGapMs : Number.POSITIVE_INFINITY;
  role.announceGapMs = Math.min(role.announceGapMs * 2, context.settings.electionMinMs);
}

/** The observers that may be dormant, and don't fetch from this leader. */
export function missingObservers(g: Group, context: StepContext): ReplicaId[] {
  // rule call-observers: a dormant observer looks for no leader, so its tails would miss the new batches
  if (!isOnDemand(g, context)) return [];
  const isMissing = (node: string) => !pendingFetchOf(g, node) && !g.log.voters.some((voter) => nodeOf(voter) === node);
  return context.observers.filter(isMissing).map(anyReplicaOn);
}

/** Sends `lead` to each of `replicas` that isn't fetching, and returns the number of messages sent. */
export function announceTo(g: Group, replicas: readonly ReplicaId[], context: StepContext): number {
  const { group, term, self } = g;
  const missing = replicas.filter((replica) => replica !== self && !g.pendingFetches.has(replica));
  // rule call-voters: followers open the sessions, so they must be told which replica to fetch from
  for (const to of missing) sendCall(g, context, { kind: "lead", group, term, from: self, to });
  return missing.length;
}
