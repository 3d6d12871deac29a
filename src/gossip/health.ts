/**
 * Local health (Lifeguard, LHA-Probe): a member that is slow or badly connected becomes slower to suspect others.
 * The score rises with failed probes, missing nacks, refuted suspicions of this member, and late timers. It falls with
 * each successful probe.
 * @module
 */
import type { Gossip } from "./state.ts";

/** Records a failure that may be this member's fault. */
export function worsenHealth(g: Gossip, points: number): void {
  g.health = Math.min(g.settings.healthMax, g.health + points);
}

/** Records a successful probe. */
export function improveHealth(g: Gossip): void {
  g.health = Math.max(0, g.health - 1);
}

/** Scales a probe interval or timeout by the health score. */
export function scaleByHealth(g: Gossip, ms: number): number {
  // rule patience-in-bad-health: otherwise a slow member would suspect healthy ones because of its own delays
  return ms * (g.health + 1);
}
