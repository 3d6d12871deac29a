/**
 * Tells a member what is claimed about it, so that it can refute the claim as soon as it is reachable.
 * @module
 */
import { goneRumor } from "./gone.ts";
import { type Gossip, senderOf } from "./state.ts";
import type { Effect, NodeId, Rumor, Sender } from "./types.ts";

/**
 * Returns the claims about the sender's id that the sender needs to know. Returns none if the view already lists the
 * sending process as alive.
 */
export function claimsFor(g: Gossip, { id, instance, incarnation }: Sender): readonly Rumor[] {
  const member = g.view.members.get(id);
  if (member) {
    const { info, standing } = member;
    if (member.incarnation < incarnation) return [];
    // The view has another process under this id. The sender needs that process's address to contend for the id.
    if (info.instance !== instance) return [{ kind: "alive", info, incarnation: member.incarnation }];
    switch (standing.kind) {
      case "alive":
        return [];
      case "suspect":
        return [{ kind: "suspect", id, instance, incarnation: member.incarnation, by: g.self.id }];
    }
  }
  const tombstone = g.view.tombstones.get(id);
  return tombstone && tombstone.incarnation >= incarnation ? [goneRumor(tombstone, g.self.id)] : [];
}

/** Sends the result of `claimsFor` to the sender, in a separate message. */
export function sendClaims(g: Gossip, out: Effect[], sender: Sender): void {
  const rumors = claimsFor(g, sender);
  if (rumors.length === 0) return;
  out.push({ kind: "send", to: sender.address, message: { kind: "gossip", sender: senderOf(g), rumors } });
}

/**
 * Asks a sender for its member info if the view doesn't have the sender's current incarnation. That can happen because
 * rumors don't always reach every member.
 */
export function requestInfo(g: Gossip, out: Effect[], { id, incarnation, address }: Sender): void {
  const known = g.view.members.get(id) ?? g.view.tombstones.get(id);
  // rule ask-unknown-members
  if (id === g.self.id || (known && known.incarnation >= incarnation)) return;
  out.push({ kind: "send", to: address, message: { kind: "who", sender: senderOf(g) } });
}

/** If a member is suspected, returns that rumor, to be included in a ping to the member (Lifeguard, Buddy System). */
export function suspicionOf(g: Gossip, id: NodeId): readonly Rumor[] {
  const member = g.view.members.get(id);
  // rule tell-suspects
  if (!member || member.standing.kind === "alive" || !g.settings.tellsSuspects) return [];
  const { info, incarnation } = member;
  return [{ kind: "suspect", id, instance: info.instance, incarnation, by: g.self.id }];
}
