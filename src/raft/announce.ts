/**
 * Makes a leader's term known: in the log with a `leaderChange` batch, and to the voters with `lead` messages.
 * @module
 */
import type { Group, LeaderRole } from "./group.ts";
import { type StepContext, sendCall } from "./step-context.ts";
import type { ReplicaId } from "./types.ts";

/** Proposes the first batch of the term, if that hasn't happened yet. Nothing else can be committed before it. */
export function proposeLeaderChange(g: Group, role: LeaderRole, context: StepContext): void {
  if (role.leaderChange !== "none") return;
  role.leaderChange = "proposed";
  const { group, term } = g;
  context.effect({ kind: "append", group, term, batch: { kind: "leaderChange", term } });
}

/** Announces this leader with a `lead` message to each voter that isn't fetching. Repeats at growing intervals. */
export function announce(g: Group, role: LeaderRole, context: StepContext): void {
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
