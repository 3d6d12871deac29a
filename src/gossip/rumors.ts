/**
 * Updates this member's view from rumors, and from the entries of other members' views (`sync.ts`). All members order
 * claims in the same way, so their views converge.
 * - A higher incarnation overrides a lower one, even if it belongs to another process with the same id.
 * - Within an incarnation, alive < suspect < dead < left. Only a member itself raises its incarnation.
 * - Only claims that changed the view are broadcast.
 * @module
 */

import { infoBytes } from "./message-size.ts";
import { onClaimedAlive, onClaimedGone, onClaimedSuspect } from "./own-name.ts";
import { scheduleProbe } from "./probe.ts";
import { broadcast, type Gossip, reportLimit } from "./state.ts";
import { suspect } from "./suspicion.ts";
import { bury } from "./tombstones.ts";
import type { Claim, Entry, MemberInfo, NodeId, Rumor } from "./types.ts";
import type { Tombstone } from "./view.ts";

interface AliveClaim {
  readonly info: MemberInfo;
  readonly incarnation: number;
}

/** Applies rumors in order. */
export function applyRumors(g: Gossip, rumors: readonly Rumor[]): void {
  for (const rumor of rumors) {
    switch (rumor.kind) {
      case "alive":
        applyAlive(g, rumor, true);
        break;
      case "suspect":
        if (rumor.id === g.self.id) onClaimedSuspect(g, rumor);
        else suspect(g, rumor, rumor.by);
        break;
      case "dead":
        applyGone(g, rumor, { how: "dead", by: rumor.by });
        break;
      case "left":
        applyGone(g, rumor, { how: "left", by: rumor.id });
        break;
    }
  }
}

/**
 * Merges entries of another member's view.
 * @param how.from The member that sent them.
 * @param how.shouldBroadcast Whether to broadcast the changes.
 */
export function mergeEntries(
  g: Gossip,
  entries: readonly Entry[],
  how: { from: NodeId; shouldBroadcast: boolean },
): void {
  const { from, shouldBroadcast } = how;
  for (const { info, incarnation, is, ageMs } of entries) {
    const claim = { id: info.id, instance: info.instance, incarnation };
    switch (is) {
      case "alive":
        applyAlive(g, { info, incarnation }, shouldBroadcast);
        break;
      case "suspect":
        applyAlive(g, { info, incarnation }, shouldBroadcast);
        applyRumors(g, [{ kind: "suspect", ...claim, by: from }]);
        break;
      case "dead":
        // rule dead-may-refute: if this view lists the process as live, only suspect it, so that it can refute the
        // claim. The sender may have declared it dead during a partition
        if (g.view.members.get(info.id)?.info.instance === info.instance) suspect(g, claim, from);
        else applyTombstone(g, { info, incarnation, how: "dead", ageMs }, { by: from, shouldBroadcast });
        break;
      case "left":
        applyTombstone(g, { info, incarnation, how: "left", ageMs }, { by: info.id, shouldBroadcast });
        break;
    }
  }
}

function applyAlive(g: Gossip, claim: AliveClaim, shouldBroadcast: boolean): void {
  const { info, incarnation } = claim;
  if (info.id === g.self.id) {
    onClaimedAlive(g, claim);
    return;
  }
  const member = g.view.members.get(info.id);
  // rule old-rumor-revives-no-member: check tombstones too, or a late `alive` rumor would revive a dead member
  const known = member ?? g.view.tombstones.get(info.id);
  if (known && incarnation <= known.incarnation) return;
  if (isTooLarge(g, info)) return;
  if (member) {
    const before = member.info;
    g.view.update(info, incarnation);
    if (!isSame(info, before))
      g.effects.push({ kind: "event", event: { kind: "update", member: info, incarnation, before } });
  } else {
    const { membersMax } = g.settings;
    if (g.view.size >= membersMax) {
      reportLimit(g, { limit: "membersMax", value: membersMax, what: info.id });
      return;
    }
    g.view.add(info, incarnation);
    scheduleProbe(g, info.id);
    g.effects.push({ kind: "event", event: { kind: "join", member: info, incarnation } });
  }
  if (shouldBroadcast) broadcast(g, { kind: "alive", info, incarnation });
}

function applyGone(g: Gossip, claim: Claim, { how, by }: { how: "dead" | "left"; by: NodeId }): void {
  if (claim.id === g.self.id) {
    onClaimedGone(g, claim);
    return;
  }
  const known = g.view.members.get(claim.id) ?? g.view.tombstones.get(claim.id);
  if (!known || !overridesKnown(g, claim, how)) return;
  const { instance, incarnation } = claim;
  const tombstone = { info: { ...known.info, instance }, incarnation, how, sinceMs: g.nowMs };
  bury(g, tombstone, { by, shouldBroadcast: true });
}

function applyTombstone(
  g: Gossip,
  { info, incarnation, how, ageMs }: Omit<Tombstone, "sinceMs"> & { readonly ageMs: number },
  options: { by: NodeId; shouldBroadcast: boolean },
): void {
  const { id, instance } = info;
  if (id === g.self.id) {
    onClaimedGone(g, { id, instance, incarnation });
    return;
  }
  // A tombstone keeps its age. Otherwise members would keep passing it to each other as new, and it would never expire.
  if (ageMs >= g.settings.tombstoneMs || !overridesKnown(g, { id, instance, incarnation }, how)) return;
  if (isTooLarge(g, info)) return;
  bury(g, { info, incarnation, how, sinceMs: g.nowMs - ageMs }, options);
}

/**
 * Whether a member's info exceeds `tagsMaxBytes`. An entry that is too large for a page would stall syncs: the page
 * that starts with it would be requested again and again.
 */
function isTooLarge(g: Gossip, info: MemberInfo): boolean {
  const { tagsMaxBytes: value } = g.settings;
  if (infoBytes(info) <= value) return false;
  reportLimit(g, { limit: "tagsMaxBytes", value, what: info.id });
  return true;
}

/** Whether the claim overrides the known state of its id. Always true for an unknown id. */
function overridesKnown(g: Gossip, { id, incarnation }: Claim, how: "dead" | "left"): boolean {
  const member = g.view.members.get(id);
  if (member) return incarnation >= member.incarnation;
  const tombstone = g.view.tombstones.get(id);
  // rule remember-newest-death: if the tombstone kept its old incarnation, a late `alive` rumor could revive the member
  if (!tombstone || incarnation > tombstone.incarnation) return true;
  return incarnation === tombstone.incarnation && how === "left" && tombstone.how === "dead";
}

function isSame(a: MemberInfo, b: MemberInfo): boolean {
  return (
    a.instance === b.instance &&
    a.peerAddress === b.peerAddress &&
    a.apiAddress === b.apiAddress &&
    a.region === b.region &&
    a.role === b.role &&
    a.version === b.version
  );
}
