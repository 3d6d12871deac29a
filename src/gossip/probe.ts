/**
 * Failure detection: each period probes one member, first directly and then through others (SWIM 3.1).
 * Members are probed round-robin in a random order (SWIM 4.3), so each is probed once per round.
 * Pings and acks also tell their receiver if it is suspected or considered dead, so that it can refute that at once.
 * @module
 */
import { improveHealth, scaleByHealth, worsenHealth } from "./health.ts";
import { onRivalAck, onRivalPing, yieldTo } from "./own-name.ts";
import { type Gossip, nextSequence, type Probe, reportLimit, send, sendPacket } from "./state.ts";
import { prolongSuspicions, suspect } from "./suspicion.ts";
import { tombstoneRumor } from "./tombstones.ts";
import type { MessageOf, NodeId, Rumor, Sender } from "./types.ts";
import type { Member } from "./view.ts";

/** Advances the current probe, or starts the next one. */
export function advanceProbe(g: Gossip): void {
  const { probe } = g;
  if (g.nowMs < probeDueMs(probe)) return;
  switch (probe.kind) {
    case "idle":
      probeNext(g);
      return;
    case "direct":
      probeIndirectly(g, probe);
      return;
    case "indirect":
      failProbe(g, probe);
      probeNext(g);
      return;
  }
}

/**
 * Inserts a new member at a random position in the probe order. If the current round has passed that position, the
 * member is first probed in the next round (SWIM 4.3).
 */
export function scheduleProbe(g: Gossip, id: NodeId): void {
  // Departed members are normally skipped when they are next in line. Prune them here, so that churn can't grow the list.
  if (g.probeOrder.length > 2 * g.view.size) g.probeOrder = g.probeOrder.filter((other) => g.view.members.has(other));
  const position = Math.floor(g.random() * g.view.size);
  if (position <= g.probeOrder.length && !g.probeOrder.includes(id)) g.probeOrder.splice(position, 0, id);
}

/** Returns when the probe's next timer is due. */
export function probeDueMs(probe: Probe): number {
  switch (probe.kind) {
    case "idle":
      return probe.nextMs;
    case "direct":
      return probe.indirectMs;
    case "indirect":
      return probe.endMs + probe.slackMs;
  }
}

/**
 * Treats a very late timer as a sign that this process was paused, for example by a laptop's sleep, a frozen container
 * or a long garbage collection. Responses may be waiting unread, so other members aren't blamed for their silence
 * during the pause.
 */
export function detectPause(g: Gossip): void {
  const lateMs = g.nowMs - probeDueMs(g.probe);
  // rule notice-pauses: unless a pause is noticed here, this process would blame live members for its own delay
  if (lateMs < g.settings.pauseMs) return;
  worsenHealth(g, 1);
  g.probe = { kind: "idle", nextMs: g.nowMs };
  prolongSuspicions(g, lateMs);
}

/** Answers a ping, unless it is meant for a previous owner of this address. */
export function onPing(g: Gossip, { sender, sequence, target }: MessageOf<"ping">): void {
  // rule pings-name-their-target: an ack from the new owner of an address would make the previous owner seem alive
  if (target !== g.self.id) {
    g.counters.misdirected += 1;
    return;
  }
  if (sender.id === g.self.id) onRivalPing(g, sender.address);
  const upMs = g.nowMs - g.startedMs;
  // rule tell-the-dead: a sender that was declared dead can't refute that until it is told
  const rumors = sender.id === g.self.id ? yieldTo(g, sender) : claimsFor(g, sender);
  sendPacket(g, sender.address, { kind: "ack", sequence, upMs, rumors });
  requestInfo(g, sender);
}

/** Handles an ack for this member's probe, for a relayed probe, or from a rival with the same id. */
export function onAck(g: Gossip, ack: MessageOf<"ack">): void {
  const { probe } = g;
  const relay = g.relays.get(ack.sequence);
  if (probe.kind !== "idle" && probe.sequence === ack.sequence) {
    improveHealth(g);
    g.probe = { kind: "idle", nextMs: Math.max(probe.endMs, g.nowMs) };
  } else if (relay) {
    g.relays.delete(ack.sequence);
    sendPacket(g, relay.to, { kind: "ack", sequence: relay.sequence, upMs: ack.upMs, rumors: [] });
  } else if (!onRivalAck(g, ack)) {
    g.counters.stray += 1;
    return;
  }
  sendClaims(g, ack.sender);
  requestInfo(g, ack.sender);
}

/** Pings the target on behalf of a member whose direct probe timed out. */
export function onPingRequest(g: Gossip, request: MessageOf<"pingRequest">): void {
  const { sender, target, address } = request;
  const { relaysMax, probeIntervalMs, probeTimeoutMs } = g.settings;
  if (g.relays.size >= relaysMax) {
    reportLimit(g, { limit: "relaysMax", value: relaysMax, what: sender.id });
    return;
  }
  const sequence = nextSequence(g);
  // The nack must arrive before the requester gives up, so it is sent after 80 % of the indirect probe's timeout
  // (Lifeguard, LHA-Probe).
  const nackMs = g.nowMs + 0.8 * (probeIntervalMs - probeTimeoutMs);
  const endMs = g.nowMs + probeIntervalMs + g.slackMs(address);
  g.relays.set(sequence, { to: sender.address, sequence: request.sequence, endMs, nackMs });
  const rumors = suspicionOf(g, target);
  sendPacket(g, address, { kind: "ping", sequence, target, rumors });
}

/**
 * Handles a nack: the member that probed the target on this member's behalf got no ack either. The nack shows that
 * this member's own connection works.
 */
export function onNack(g: Gossip, { sender, sequence }: MessageOf<"nack">): void {
  const { probe } = g;
  if (probe.kind === "indirect" && probe.sequence === sequence) probe.nacks.add(sender.id);
  else g.counters.stray += 1;
}

/** Sends nacks for relayed probes that weren't answered in time, and removes expired relays. */
export function endRelays(g: Gossip): void {
  for (const [own, relay] of g.relays) {
    const { to, sequence } = relay;
    if (g.nowMs >= relay.nackMs) {
      relay.nackMs = Number.POSITIVE_INFINITY;
      send(g, to, { kind: "nack", sequence });
    }
    if (g.nowMs >= relay.endMs) g.relays.delete(own);
  }
}

function probeNext(g: Gossip): void {
  const { probeIntervalMs, probeTimeoutMs } = g.settings;
  const member = nextInOrder(g);
  const endMs = g.nowMs + scaleByHealth(g, probeIntervalMs);
  if (!member) {
    g.probe = { kind: "idle", nextMs: endMs };
    return;
  }
  const { id, peerAddress } = member.info;
  const sequence = nextSequence(g);
  const slackMs = g.slackMs(peerAddress);
  const indirectMs = g.nowMs + scaleByHealth(g, probeTimeoutMs) + slackMs / 2;
  g.probe = { kind: "direct", target: id, sequence, indirectMs, endMs, slackMs };
  const rumors = suspicionOf(g, id);
  sendPacket(g, peerAddress, { kind: "ping", sequence, target: id, rumors });
}

function probeIndirectly(g: Gossip, { target, sequence, endMs, slackMs }: Probe & { kind: "direct" }): void {
  const member = g.view.members.get(target);
  const isHelper = ({ info, standing }: Readonly<Member>) => info.id !== target && standing.kind === "alive";
  // rule probe-indirectly: otherwise one lost packet or one bad link would make a live member a suspect
  const helpers = member ? g.view.pick(g.settings.indirectProbes, isHelper) : [];
  for (const { info } of helpers) {
    const address = member?.info.peerAddress ?? "";
    sendPacket(g, info.peerAddress, { kind: "pingRequest", sequence, target, address, rumors: [] });
  }
  g.probe = { kind: "indirect", target, sequence, endMs, slackMs, asked: helpers.length, nacks: new Set() };
}

function failProbe(g: Gossip, { target, asked, nacks }: Probe & { kind: "indirect" }): void {
  // rule nacks-spare-health: each nack shows that this member's network works. Without helpers there is no such
  // evidence, so the failure counts against this member
  worsenHealth(g, asked > 0 ? asked - nacks.size : 1);
  const member = g.view.members.get(target);
  if (!member) return;
  const { info, incarnation } = member;
  suspect(g, { id: target, instance: info.instance, incarnation }, g.self.id);
  // rule sync-after-unconfirmed-failure: without a nack, a single lost message may be the cause. So send the target
  // the suspicion in a sync request (`contactDoubted`), because its next ping can be a whole round away
  if (nacks.size === 0) g.doubted = target;
}

function nextInOrder(g: Gossip): Readonly<Member> | undefined {
  if (g.probeOrder.length === 0) g.probeOrder = g.view.pick(g.view.size, () => true).map(({ info }) => info.id);
  for (let id: NodeId | undefined = g.probeOrder.pop(); id !== undefined; id = g.probeOrder.pop()) {
    const member = g.view.members.get(id);
    if (member) return member;
  }
  return undefined;
}

/**
 * Returns the rumors that the sender may need to refute: that it is suspected or gone, or that another process has its
 * id. Returns none if the view already lists the sending process as alive.
 */
function claimsFor(g: Gossip, { id, instance, incarnation }: Sender): readonly Rumor[] {
  const member = g.view.members.get(id);
  if (member) {
    const { info, standing } = member;
    if (member.incarnation < incarnation) return [];
    // The view has another process under this id. The sender needs that process's address to contend for the id.
    if (info.instance !== instance) return [{ kind: "alive", info, incarnation: member.incarnation }];
    if (standing.kind === "alive") return [];
    return [{ kind: "suspect", id, instance, incarnation: member.incarnation, by: g.self.id }];
  }
  const tombstone = g.view.tombstones.get(id);
  return tombstone && tombstone.incarnation >= incarnation ? [tombstoneRumor(tombstone, g.self.id)] : [];
}

/** Sends the rumors from `claimsFor`, if there are any, in a separate gossip message. */
function sendClaims(g: Gossip, sender: Sender): void {
  const rumors = claimsFor(g, sender);
  if (rumors.length > 0) send(g, sender.address, { kind: "gossip", rumors });
}

/** Asks a sender for its member info if the view doesn't have the sender's current incarnation. */
function requestInfo(g: Gossip, { id, incarnation, address }: Sender): void {
  const known = g.view.members.get(id) ?? g.view.tombstones.get(id);
  // rule ask-unknown-members: rumors don't always reach every member, so the view may have missed this sender
  if (id === g.self.id || (known && known.incarnation >= incarnation)) return;
  send(g, address, { kind: "who" });
}

/** Returns the `suspect` rumor to include in a ping to a suspected member (Lifeguard, Buddy System). */
function suspicionOf(g: Gossip, id: NodeId): readonly Rumor[] {
  const member = g.view.members.get(id);
  // rule tell-suspects: otherwise a live suspect might learn of the suspicion too late to refute it
  if (!member || member.standing.kind === "alive" || !g.settings.tellsSuspects) return [];
  const { info, incarnation } = member;
  return [{ kind: "suspect", id, instance: info.instance, incarnation, by: g.self.id }];
}
