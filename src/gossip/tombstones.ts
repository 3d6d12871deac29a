/**
 * Tombstones of members that died or left: creates them, reports them, and removes them after `tombstoneMs`.
 * @module
 */
import { broadcast, type Gossip, reapIntervalMs, reportLimit } from "./state.ts";
import type { NodeId, Rumor } from "./types.ts";
import type { Tombstone } from "./view.ts";

/**
 * Records a tombstone, and emits an event if the member was in the view.
 * @param options.by The member that declared the death or departure.
 * @param options.shouldBroadcast Whether to broadcast the tombstone as a rumor.
 */
export function bury(
  g: Gossip,
  tombstone: Tombstone,
  { by, shouldBroadcast }: { by: NodeId; shouldBroadcast: boolean },
): void {
  const { info, incarnation, how } = tombstone;
  const member = g.view.members.get(info.id);
  // rule record-tombstone: without a tombstone, a late `alive` rumor would bring the member back
  g.view.bury(tombstone);
  if (member)
    g.effects.push({
      kind: "event",
      event: { kind: how === "dead" ? "fail" : "leave", member: member.info, incarnation },
    });
  if (shouldBroadcast) broadcast(g, tombstoneRumor(tombstone, by));
  const { tombstonesMax } = g.settings;
  if (g.view.tombstones.size <= tombstonesMax) return;
  const oldest = [...g.view.tombstones.values()].reduce((a, b) => (b.sinceMs < a.sinceMs ? b : a), tombstone);
  g.view.forget(oldest.info.id);
  reportLimit(g, { limit: "tombstonesMax", value: tombstonesMax, what: oldest.info.id });
}

/** Removes expired tombstones. After that, a late rumor about such a member counts as new. */
export function reap(g: Gossip): void {
  if (g.nowMs < g.nextReapMs) return;
  g.nextReapMs = g.nowMs + reapIntervalMs(g.settings);
  for (const [id, { sinceMs }] of g.view.tombstones) {
    // rule tombstones-expire: otherwise tombstones would pile up, and dead members would be contacted forever
    if (g.nowMs - sinceMs >= g.settings.tombstoneMs) g.view.forget(id);
  }
}

/** Returns the rumor that announces a tombstone. */
export function tombstoneRumor({ info: { id, instance }, incarnation, how }: Tombstone, by: NodeId): Rumor {
  return how === "dead" ? { kind: "dead", id, instance, incarnation, by } : { kind: "left", id, instance, incarnation };
}
