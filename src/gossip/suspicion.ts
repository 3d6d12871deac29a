/**
 * Suspicions. A failed probe starts one, and confirmations shorten it. It ends when the member refutes it or is declared
 * dead.
 * @module
 */

import { broadcast, clusterSize, type Gossip } from "./state.ts";
import { bury } from "./tombstones.ts";
import type { Claim, NodeId } from "./types.ts";
import type { Member, Suspicion } from "./view.ts";

/** Starts or confirms a suspicion raised by `by`, which may be this member. Ignores claims about older incarnations. */
export function suspect(g: Gossip, claim: Claim, by: NodeId): void {
  const { id, instance, incarnation } = claim;
  const member = g.view.members.get(id);
  // A suspicion carries no address, so it is useless if the process is unknown.
  if (!member || member.info.instance !== instance || incarnation < member.incarnation) return;
  const { standing } = member;
  if (standing.kind === "suspect" && incarnation === member.incarnation) {
    if (!confirm(standing, by)) return;
    g.suspicionsEndMs = Math.min(g.suspicionsEndMs, standing.deadlineMs);
  } else {
    const suspicion = newSuspicion(g, by);
    g.view.suspect(id, incarnation, suspicion);
    g.suspicionsEndMs = Math.min(g.suspicionsEndMs, suspicion.deadlineMs);
  }
  broadcast(g, { kind: "suspect", id, instance, incarnation, by });
}

/** Declares a member dead when its suspicion has expired. */
export function endSuspicions(g: Gossip): void {
  if (g.nowMs < g.suspicionsEndMs) return;
  for (const member of suspected(g)) {
    if (g.nowMs < deadlineOf(member)) continue;
    const { info, incarnation } = member;
    bury(g, { info, incarnation, how: "dead", sinceMs: g.nowMs }, { by: g.self.id, shouldBroadcast: true });
  }
  g.suspicionsEndMs = Math.min(...suspected(g).map(deadlineOf));
}

/** Extends all suspicions after a pause of this process, because refutations may still be unread. */
export function prolongSuspicions(g: Gossip, byMs: number): void {
  for (const { standing } of suspected(g)) {
    if (standing.kind !== "suspect") continue;
    standing.sinceMs += byMs;
    standing.deadlineMs += byMs;
  }
  g.suspicionsEndMs += byMs;
}

/** The timeout falls from `maxMs` to `minMs` with the logarithm of the confirmations (Lifeguard, LHA-Suspicion). */
function suspicionMs(of: Pick<Suspicion, "minMs" | "maxMs" | "confirmationsMax">, confirmations: number): number {
  const { minMs, maxMs, confirmationsMax } = of;
  if (confirmationsMax < 1) return minMs;
  const part = Math.log(confirmations + 1) / Math.log(confirmationsMax + 1);
  return Math.max(minMs, maxMs - (maxMs - minMs) * part);
}

function newSuspicion(g: Gossip, by: NodeId): Suspicion {
  const { suspicionMult, suspicionMaxMult, suspicionConfirmations, probeIntervalMs } = g.settings;
  const minMs = suspicionMult * Math.max(1, Math.log10(clusterSize(g))) * probeIntervalMs;
  // Neither the suspect nor its first accuser can confirm the suspicion.
  const confirmationsMax = Math.min(suspicionConfirmations, clusterSize(g) - 2);
  const times = { minMs, maxMs: suspicionMaxMult * minMs, confirmationsMax };
  const deadlineMs = g.nowMs + suspicionMs(times, 0);
  return { kind: "suspect", sinceMs: g.nowMs, ...times, by: new Set([by]), deadlineMs };
}

/** Adds a confirmation. Returns false if it is a duplicate, or if the suspicion has enough confirmations already. */
function confirm(suspicion: Suspicion, by: NodeId): boolean {
  if (suspicion.by.has(by) || suspicion.by.size > suspicion.confirmationsMax) return false;
  suspicion.by.add(by);
  const shortened = suspicion.sinceMs + suspicionMs(suspicion, suspicion.by.size - 1);
  // rule confirmations-shorten-suspicion: otherwise declaring a member dead would always take the longest timeout
  suspicion.deadlineMs = Math.min(suspicion.deadlineMs, shortened);
  return true;
}

function suspected(g: Gossip): Readonly<Member>[] {
  return [...g.view.suspects].flatMap((id) => g.view.members.get(id) ?? []);
}

function deadlineOf({ standing }: Readonly<Member>): number {
  return standing.kind === "suspect" ? standing.deadlineMs : Number.POSITIVE_INFINITY;
}
