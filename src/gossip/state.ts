/**
 * The state of one gossip member, and the helpers that all handlers share.
 * @module
 */
import { slackMaxMs, slackMs } from "../model/round-trip.ts";
import { Broadcasts } from "./broadcasts.ts";
import { infoBytes, messageBytes, textBytes } from "./message-size.ts";
import type { GossipSettings } from "./settings.ts";
import type { Effect, MemberInfo, MessageBody, NodeId, ReachedLimit, Rumor, Sender, Tags } from "./types.ts";
import { View } from "./view.ts";

/** Whether this process holds its name (its node id) in the cluster. */
export type Standing =
  | { readonly kind: "member" }
  /**
   * Another process (the rival) was reported under the same name. This process pings the rival up to `triesLeft` more
   * times, to find out whether the rival is alive.
   */
  | {
      readonly kind: "contending";
      readonly rival: Rival;
      readonly sequence: number;
      readonly triesLeft: number;
      /** Whether this process was displaced before it started to contend. */
      readonly wasDisplaced: boolean;
      /** When the last ping was sent. */
      readonly sentMs: number;
      readonly deadlineMs: number;
    }
  /** The rival is alive and holds the name. It is pinged again at `retryAtMs`. */
  | { readonly kind: "displaced"; readonly rival: Rival; readonly retryAtMs: number }
  | { readonly kind: "leaving"; readonly deadlineMs: number }
  | { readonly kind: "gone" };

/** Another process with this member's id, as last reported. */
export interface Rival {
  readonly info: MemberInfo;
  readonly incarnation: number;
}

/** The probe of the current period. */
export type Probe =
  | { readonly kind: "idle"; readonly nextMs: number }
  | {
      readonly kind: "direct";
      readonly target: NodeId;
      readonly sequence: number;
      readonly indirectMs: number;
      /** The end of the period. */
      readonly endMs: number;
      /** A far target has this long after the end of the period to respond. */
      readonly slackMs: number;
    }
  | {
      readonly kind: "indirect";
      readonly target: NodeId;
      readonly sequence: number;
      readonly endMs: number;
      readonly slackMs: number;
      readonly asked: number;
      /** The members that pinged the target on behalf of this member, and sent a nack. */
      readonly nacks: Set<NodeId>;
    };

/**
 * A probe on behalf of another member. The target's ack is forwarded to that member. If no ack has arrived by `nackMs`,
 * a nack is sent instead.
 */
export interface Relay {
  readonly to: string;
  readonly sequence: number;
  readonly endMs: number;
  nackMs: number;
}

/** A sync (an exchange of views, see `sync.ts`) that this member started. */
export type Sync =
  | { readonly kind: "idle" }
  | {
      readonly kind: "asking";
      readonly sequence: number;
      /** The next page starts after this id. */
      readonly after: NodeId;
      /** Whether to broadcast the changes that the sync makes to the view. */
      readonly shouldBroadcast: boolean;
      readonly deadlineMs: number;
    };

/** Counts of messages that were dropped since startup. */
export interface Counters {
  /** Malformed. */
  junk: number;
  /** From another cluster. */
  foreign: number;
  /** Addressed to another id, usually a previous owner of this address. */
  misdirected: number;
  /** Unsolicited or late responses. */
  stray: number;
}

/** A message that carries rumors. */
type Packet = Extract<MessageBody, { readonly rumors: readonly Rumor[] }>;

/** The state of one member. */
export interface Gossip {
  readonly settings: GossipSettings;
  readonly cluster: string;
  readonly random: () => number;
  /** Returns how much longer than for a near member a response from an address may take. */
  readonly slackMs: (address: string) => number;
  readonly startedMs: number;
  /** The time of the latest input. */
  nowMs: number;
  self: MemberInfo;
  incarnation: number;
  standing: Standing;
  /** The last takeover of the name: the instance that lost the name, and the incarnation that this member announced. */
  overridden: { readonly instance: string; readonly incarnation: number } | undefined;
  seeds: readonly string[];
  readonly view: View;
  readonly broadcasts: Broadcasts;
  /**
   * The local health score; 0 is healthy. The probe interval and timeout are multiplied by `health + 1` (Lifeguard,
   * LHA-Probe).
   */
  health: number;
  probe: Probe;
  /**
   * A suspect whose indirect probe got neither an ack nor a nack. This member will start a sync with the suspect, so
   * that the suspect can refute the suspicion.
   */
  doubted: NodeId | undefined;
  /** Members still to be probed in this round. Departed members are skipped. */
  probeOrder: NodeId[];
  readonly relays: Map<number, Relay>;
  sync: Sync;
  nextGossipMs: number;
  nextSyncMs: number;
  /**
   * How many more syncs use a short interval. A new member syncs more often at first, because it missed the rumors that
   * were spread just before it joined.
   */
  earlySyncs: number;
  nextJoinMs: number;
  nextContactMs: number;
  nextReapMs: number;
  /** No suspicion expires before this time. */
  suspicionsEndMs: number;
  lastSequence: number;
  /** The effects of the current step. */
  readonly effects: Effect[];
  readonly counters: Counters;
  /** The time of the last report, for name conflicts and for each limit. */
  readonly reportedAtMs: Map<"conflict" | ReachedLimit["limit"], number>;
}

export interface GossipOptions {
  readonly settings: GossipSettings;
  /** Messages from clusters with another name are dropped. */
  readonly cluster: string;
  readonly id: NodeId;
  readonly peerAddress: string;
  readonly tags: Tags;
  /** Returns a number from 0 (inclusive) to 1 (exclusive). */
  readonly random: () => number;
  /** Estimates the round-trip time to an address. By default, all members are near. */
  readonly roundTripMs?: ((address: string) => number) | undefined;
  readonly nowMs: number;
}

/** Creates a member with an empty view. @throws {RangeError} if its id and tags exceed `tagsMaxBytes`. */
export function createGossip(options: GossipOptions): Gossip {
  const { settings, cluster, id, peerAddress, tags, random, roundTripMs, nowMs } = options;
  const instance = [random(), random()].map((part) => Math.floor(part * 2 ** 30).toString(36)).join("-");
  const self = { id, instance, peerAddress, ...tags };
  checkInfoSize(self, cluster, settings);
  // Jitter, so that members that start together don't act in lockstep.
  const within = (ms: number) => nowMs + random() * ms;
  return {
    settings,
    cluster,
    random,
    // Doubled, because a ping and its ack travel on two connections, and each may have to retransmit on a busy link.
    slackMs: (address) => Math.min(2 * slackMs(roundTripMs?.(address) ?? 0), slackMaxMs),
    startedMs: nowMs,
    nowMs,
    self,
    incarnation: 0,
    standing: { kind: "member" },
    overridden: undefined,
    seeds: [],
    view: new View(random),
    broadcasts: new Broadcasts(),
    health: 0,
    probe: { kind: "idle", nextMs: within(settings.probeIntervalMs) },
    doubted: undefined,
    probeOrder: [],
    relays: new Map(),
    sync: { kind: "idle" },
    nextGossipMs: within(settings.gossipIntervalMs),
    nextSyncMs: within(settings.syncIntervalMs),
    earlySyncs: 3,
    nextJoinMs: nowMs,
    nextContactMs: within(settings.contactIntervalMs),
    nextReapMs: within(reapIntervalMs(settings)),
    suspicionsEndMs: Number.POSITIVE_INFINITY,
    // Random, so that responses to an earlier process at this address don't match this process's requests.
    lastSequence: Math.floor(random() * 2 ** 32),
    effects: [],
    counters: { junk: 0, foreign: 0, misdirected: 0, stray: 0 },
    reportedAtMs: new Map(),
  };
}

/** @throws {RangeError} if the member's info is too large to gossip. */
export function checkInfoSize(info: MemberInfo, cluster: string, { tagsMaxBytes }: GossipSettings): void {
  const bytes = infoBytes(info) + textBytes(cluster);
  if (bytes <= tagsMaxBytes) return;
  const what = `The cluster name, id, addresses and tags of node "${info.id}" take ${bytes} bytes`;
  throw new RangeError(`${what}, but the limit tagsMaxBytes is ${tagsMaxBytes}`);
}

/** Interval between scans for expired tombstones. A tombstone outlives `tombstoneMs` by at most 1 %. */
export function reapIntervalMs({ tombstoneMs }: GossipSettings): number {
  return tombstoneMs / 100;
}

/** Number of members that are alive or suspected, including this one. */
export function clusterSize(g: Gossip): number {
  return g.view.size + 1;
}

/** The header of this member's messages. */
export function senderOf({ cluster, self, incarnation }: Gossip): Sender {
  return { cluster, id: self.id, instance: self.instance, incarnation, address: self.peerAddress };
}

/** Returns a sequence number that this process hasn't used yet. */
export function nextSequence(g: Gossip): number {
  g.lastSequence += 1;
  return g.lastSequence;
}

/** How many times each rumor is sent (SWIM 4.1). */
function sendsMax(g: Gossip): number {
  return g.settings.retransmitMult * Math.ceil(Math.log10(clusterSize(g) + 1));
}

export function send(g: Gossip, to: string, body: MessageBody): void {
  g.effects.push({ kind: "send", to, message: { ...body, sender: senderOf(g) } });
}

/** Sends a message, and piggybacks as many queued rumors as fit. */
export function sendPacket(g: Gossip, to: string, packet: Packet): void {
  const freeBytes = g.settings.packetMaxBytes - messageBytes({ ...packet, sender: senderOf(g) });
  const rumors = [...packet.rumors, ...g.broadcasts.take(freeBytes, sendsMax(g))];
  send(g, to, { ...packet, rumors });
}

/** Sends queued rumors to a few random members, in addition to the rumors that are piggybacked on probes. */
export function sendGossip(g: Gossip): void {
  if (g.nowMs < g.nextGossipMs || g.broadcasts.size === 0) return;
  g.nextGossipMs = g.nowMs + g.settings.gossipIntervalMs;
  for (const { info } of g.view.pick(g.settings.gossipFanout, () => true)) {
    if (g.broadcasts.size === 0) return;
    sendPacket(g, info.peerAddress, { kind: "gossip", rumors: [] });
  }
}

/** Queues a rumor for broadcast. */
export function broadcast(g: Gossip, rumor: Rumor): void {
  const id = rumor.kind === "alive" ? rumor.info.id : rumor.id;
  g.broadcasts.put(id, rumor);
  const { broadcastsMax } = g.settings;
  if (g.broadcasts.size <= broadcastsMax) return;
  const dropped = g.broadcasts.dropMostSent();
  if (dropped !== undefined) reportLimit(g, { limit: "broadcastsMax", value: broadcastsMax, what: dropped });
}

/** Reports that a limit was reached, at most once a minute for each limit. */
export function reportLimit(g: Gossip, reached: ReachedLimit): void {
  if (shouldReport(g, reached.limit, 60_000)) g.effects.push({ kind: "limitReached", reached });
}

/** Rate-limits reports. Returns true, and records the time, if `what` wasn't reported within `intervalMs`. */
export function shouldReport(g: Gossip, what: "conflict" | ReachedLimit["limit"], intervalMs: number): boolean {
  const last = g.reportedAtMs.get(what);
  if (last !== undefined && g.nowMs - last < intervalMs) return false;
  g.reportedAtMs.set(what, g.nowMs);
  return true;
}
