/**
 * Transfers leadership to another voter. The leader accepts no appends meanwhile, and tells the voter to campaign once
 * it has the whole log.
 * @module
 */

import { nearRoundTripMaxMs } from "../model/round-trip.ts";
import { proposeLeaderChange } from "./announce.ts";
import { countsForQuorum, type Group, isMajority, type LeaderRole } from "./group.ts";
import { durableEndOf, isActive } from "./quorum.ts";
import { emitEvent, type StepContext, sendCall } from "./step-context.ts";
import { nodeOf, type ReplicaId } from "./types.ts";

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
  // The log is about to grow.
  if (role.leaderChange === "proposed") return;
  transfer.isRequested = true;
  sendCall(g, context, { kind: "stepUp", group: g.group, term: g.term, from: g.self, to: transfer.to });
}

export function failTransfer(g: Group, rejection: string, context: StepContext): void {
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
