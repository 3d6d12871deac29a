/**
 * Failure detection: each period probes one member, first directly and then through others (SWIM 3.1).
 * Members are probed round-robin in a random order (SWIM 4.3), so each is probed once per round.
 * @module
 */
import { improveHealth, scaleByHealth, worsenHealth } from "./health.ts";
import { claimsFor, requestInfo, sendClaims, suspicionOf } from "./news.ts";
import { onRivalAck, onRivalPing, yieldTo } from "./self.ts";
import { type Gossip, nextSequence, type Probe, reportLimit, senderOf, sendPacket } from "./state.ts";
import { prolongSuspicions, suspect } from "./suspicion.ts";
import type { Effect, MessageOf, NodeId } from "./types.ts";
import type { Member } from "./view.ts";

/** Advances the current probe, or starts the next one. */
export function advanceProbe(g: Gossip, out: Effect[]): void {
  const { probe } = g;
  if (g.nowMs < probeDueMs(probe)) return;
  switch (probe.kind) {
    case "idle":
      probeNext(g, out);
      return;
    case "direct":
      probeIndirectly(g, out, probe);
      return;
    case "indirect":
      failProbe(g, out, probe);
      probeNext(g, out);
      return;
  }
}

/**
 * Inserts a new member at a random position in the probe order. If the current round has passed that position, the
 * member is first probed in the next round (SWIM 4.3).
 */
export function scheduleProbe(g: Gossip, id: NodeId): void {
  // Departed members are normally skipped when their turn comes. Prune them here, so that churn can't grow the list.
  if (g.probeOrder.length > 2 * g.view.size) g.probeOrder = g.probeOrder.filter((other) => g.view.members.has(other));
  const place = Math.floor(g.random() * g.view.size);
  if (place <= g.probeOrder.length && !g.probeOrder.includes(id)) g.probeOrder.splice(place, 0, id);
}

/** Returns when the probe's next timer is due. */
export function probeDueMs(probe: Probe): number {
  switch (probe.kind) {
    case "idle":
      return probe.nextMs;
    case "direct":
      return probe.indirectMs;
    case "indirect":
      return probe.endMs;
  }
}

/**
 * Detects from a very late timer that this process was paused: a suspended laptop, a frozen container, a long garbage
 * collection. Responses may be waiting unread, so other members aren't blamed for their silence during the pause.
 */
export function detectPause(g: Gossip): void {
  const lateMs = g.nowMs - probeDueMs(g.probe);
  // rule notice-pauses
  if (lateMs < g.settings.pauseMs) return;
  worsenHealth(g, 1);
  g.probe = { kind: "idle", nextMs: g.nowMs };
  prolongSuspicions(g, lateMs);
}

/** Answers a ping, unless it is meant for a previous owner of this address. */
export function onPing(g: Gossip, out: Effect[], { sender, sequence, target }: MessageOf<"ping">): void {
  // rule pings-name-their-target
  if (target !== g.self.id) {
    g.counters.misdirected += 1;
    return;
  }
  if (sender.id === g.self.id) onRivalPing(g, out, sender.address);
  const upMs = g.nowMs - g.startedMs;
  // rule tell-the-dead
  const rumors = sender.id === g.self.id ? yieldTo(g, sender) : claimsFor(g, sender);
  sendPacket(g, out, sender.address, { kind: "ack", sender: senderOf(g), sequence, upMs, rumors });
  requestInfo(g, out, sender);
}

/** Handles an ack for this member's probe, for a relayed probe, or from a rival with the same id. */
export function onAck(g: Gossip, out: Effect[], ack: MessageOf<"ack">): void {
  const { probe } = g;
  const relay = g.relays.get(ack.sequence);
  if (probe.kind !== "idle" && probe.sequence === ack.sequence) {
    improveHealth(g);
    g.probe = { kind: "idle", nextMs: probe.endMs };
  } else if (relay) {
    g.relays.delete(ack.sequence);
    const { upMs } = ack;
    const { sequence } = relay;
    sendPacket(g, out, relay.to, { kind: "ack", sender: senderOf(g), sequence, upMs, rumors: [] });
  } else if (!onRivalAck(g, out, ack)) {
    g.counters.stray += 1;
    return;
  }
  sendClaims(g, out, ack.sender);
  requestInfo(g, out, ack.sender);
}

/** Pings the target on behalf of a member whose direct probe timed out. */
export function onPingRequest(g: Gossip, out: Effect[], request: MessageOf<"pingRequest">): void {
  const { sender, target, address } = request;
  const { relaysMax, probeIntervalMs, probeTimeoutMs } = g.settings;
  if (g.relays.size >= relaysMax) {
    reportLimit(g, out, { limit: "relaysMax", value: relaysMax, what: sender.id });
    return;
  }
  const sequence = nextSequence(g);
  // The nack must arrive before the requester gives up, so it is sent after 80 % of the time (Lifeguard, LHA-Probe).
  const nackMs = g.nowMs + 0.8 * (probeIntervalMs - probeTimeoutMs);
  g.relays.set(sequence, { to: sender.address, sequence: request.sequence, endMs: g.nowMs + probeIntervalMs, nackMs });
  const rumors = suspicionOf(g, target);
  sendPacket(g, out, address, { kind: "ping", sender: senderOf(g), sequence, target, rumors });
}

/**
 * Handles a nack: a helper, which probed the target for this member, got no ack either. The nack shows that this
 * member's own connection works.
 */
export function onNack(g: Gossip, { sender, sequence }: MessageOf<"nack">): void {
  const { probe } = g;
  if (probe.kind === "indirect" && probe.sequence === sequence) probe.nacks.add(sender.id);
  else g.counters.stray += 1;
}

/** Sends nacks for relayed probes that weren't answered in time, and removes expired relays. */
export function endRelays(g: Gossip, out: Effect[]): void {
  for (const [own, relay] of g.relays) {
    const { to, sequence } = relay;
    if (g.nowMs >= relay.nackMs) {
      relay.nackMs = Number.POSITIVE_INFINITY;
      out.push({ kind: "send", to, message: { kind: "nack", sender: senderOf(g), sequence } });
    }
    if (g.nowMs >= relay.endMs) g.relays.delete(own);
  }
}

function probeNext(g: Gossip, out: Effect[]): void {
  const { probeIntervalMs, probeTimeoutMs } = g.settings;
  const member = nextInOrder(g);
  const endMs = g.nowMs + scaleByHealth(g, probeIntervalMs);
  if (!member) {
    g.probe = { kind: "idle", nextMs: endMs };
    return;
  }
  const { id, peerAddress } = member.info;
  const sequence = nextSequence(g);
  g.probe = { kind: "direct", target: id, sequence, indirectMs: g.nowMs + scaleByHealth(g, probeTimeoutMs), endMs };
  const rumors = suspicionOf(g, id);
  sendPacket(g, out, peerAddress, { kind: "ping", sender: senderOf(g), sequence, target: id, rumors });
}

function probeIndirectly(g: Gossip, out: Effect[], { target, sequence, endMs }: Probe & { kind: "direct" }): void {
  const member = g.view.members.get(target);
  const isHelper = ({ info, standing }: Readonly<Member>) => info.id !== target && standing.kind === "alive";
  // rule probe-indirectly
  const helpers = member ? g.view.pick(g.settings.indirectProbes, isHelper) : [];
  for (const { info } of helpers) {
    const address = member?.info.peerAddress ?? "";
    const request = { kind: "pingRequest", sender: senderOf(g), sequence, target, address, rumors: [] } as const;
    sendPacket(g, out, info.peerAddress, request);
  }
  g.probe = { kind: "indirect", target, sequence, endMs, asked: helpers.length, nacks: new Set() };
}

function failProbe(g: Gossip, out: Effect[], { target, asked, nacks }: Probe & { kind: "indirect" }): void {
  // rule nacks-spare-health: nacks show that this member's network works. With no helpers, it may be at fault itself
  worsenHealth(g, asked > 0 ? asked - nacks.size : 1);
  const member = g.view.members.get(target);
  if (!member) return;
  const { info, incarnation } = member;
  suspect(g, out, { id: target, instance: info.instance, incarnation }, g.self.id);
  // rule doubt-lone-failures: one lost message may have caused the failure, and the next ping can be a round away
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
