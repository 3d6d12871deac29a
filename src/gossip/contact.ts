/**
 * Finds other members: through the seeds at first, and again after a partition has healed.
 * A member that was declared dead gets occasional requests to sync (exchange member lists, see `sync.ts`) until its
 * tombstone expires. If the member is in fact alive, it refutes its death, and the two sides of the partition merge.
 * Seeds that match no member's address are contacted too. This merges sets of members that never knew each other, and
 * recovers a cluster whose addresses have all changed.
 * @module
 */
import { clusterSize, type Gossip, reportLimit } from "./state.ts";
import { startSync } from "./sync.ts";
import type { NodeId } from "./types.ts";

/** Replaces the seed addresses. */
export function setSeeds(g: Gossip, addresses: readonly string[]): void {
  const { seedsMax } = g.settings;
  g.seeds = addresses.slice(0, seedsMax);
  const [firstDropped] = addresses.slice(seedsMax);
  if (firstDropped !== undefined) reportLimit(g, { limit: "seedsMax", value: seedsMax, what: firstDropped });
}

/** Contacts a random seed while no other member is known. */
export function join(g: Gossip): void {
  if (g.view.size > 0 || g.nowMs < g.nextJoinMs) return;
  // Jitter, so that members that start together don't contact a seed at the same moment.
  g.nextJoinMs = g.nowMs + g.settings.syncTimeoutMs * (0.5 + g.random());
  if (g.sync.kind === "asking") return;
  const seeds = g.seeds.filter((address) => address !== g.self.peerAddress);
  const seed = seeds[Math.floor(g.random() * seeds.length)];
  // rule join-by-seed: a new member knows no other members, so it needs a seed to find the cluster
  if (seed !== undefined) startSync(g, seed);
}

/**
 * Starts a sync with `g.doubted`, a suspected member whose indirect probe got neither an ack nor a nack. The request
 * tells the member about the suspicion, so that the member can refute it in the response.
 */
export function contactDoubted(g: Gossip): void {
  const { doubted } = g;
  if (doubted === undefined || g.sync.kind === "asking") return;
  g.doubted = undefined;
  const member = g.view.members.get(doubted);
  if (member?.standing.kind === "suspect") startSync(g, member.info.peerAddress, doubted);
}

/** Periodically starts a sync with a dead member or an unknown seed. */
export function contactLost(g: Gossip): void {
  if (g.nowMs < g.nextContactMs) return;
  g.nextContactMs = g.nowMs + g.settings.contactIntervalMs * (0.5 + g.random());
  if (g.sync.kind === "asking") return;
  // rule contact-the-dead: each side of a partition considers the other side dead
  const lost = [...lostMembers(g), ...unknownSeeds(g)];
  // Per interval, the whole cluster makes about one attempt for each lost member, regardless of the cluster's size. A
  // member tries in every interval if it has few peers left, or if its local health is poor, which suggests that it is
  // cut off from the rest.
  const isCutOff = g.health > 0 && g.health >= g.settings.healthMax / 2;
  if (!isCutOff && g.random() * clusterSize(g) >= lost.length) return;
  const chosen = lost[Math.floor(g.random() * lost.length)];
  if (chosen) startSync(g, chosen.address, chosen.id);
}

interface Lost {
  readonly id: NodeId | undefined;
  readonly address: string;
}

function lostMembers(g: Gossip): Lost[] {
  const lost: Lost[] = [];
  for (const [id, { info, how }] of g.view.tombstones) {
    if (how === "dead" && info.peerAddress !== g.self.peerAddress) lost.push({ id, address: info.peerAddress });
  }
  return lost;
}

function unknownSeeds(g: Gossip): Lost[] {
  if (g.seeds.length === 0) return [];
  const unknown = new Set(g.seeds);
  unknown.delete(g.self.peerAddress);
  for (const { info } of g.view.members.values()) unknown.delete(info.peerAddress);
  return [...unknown].map((address) => ({ id: undefined, address }));
}
