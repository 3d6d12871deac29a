/**
 * Cluster membership by gossip: SWIM (Das, Gupta, Motivala 2002) with Lifeguard (Dadgar, Phillips, Currey 2017), as a
 * pure state machine. docs/gossip.md describes the protocol.
 * - Each input carries the time, random numbers come from an injected function, and messages are returned as effects.
 * - The view is advisory. Nothing durable depends on it, and a restart may lose it.
 * - Messages may be lost, duplicated, delayed and reordered.
 * @module
 */
import { contactDoubted, contactLost, join, setSeeds } from "./contact.ts";
import { reap } from "./gone.ts";
import { hear } from "./hear.ts";
import { endLeave, leave } from "./leave.ts";
import { advanceProbe, detectPause, endRelays, onAck, onNack, onPing, onPingRequest, probeDueMs } from "./probe.ts";
import { announceSelf, contestName, onWho } from "./self.ts";
import { spread } from "./spread.ts";
import { checkInfoSize, type Gossip } from "./state.ts";
import { endSuspicions } from "./suspicion.ts";
import { onSyncAsk, onSyncNext, onSyncPage, onSyncRest, onSyncSame, syncPeriodically } from "./sync.ts";
import type { Effect, Input, Message } from "./types.ts";
import { isValidMessage } from "./validate.ts";

/**
 * Advances a member by one input. Mutates only `g`; the driver executes the returned effects in order.
 * @throws {RangeError} if the tags of a `change` exceed `tagsMaxBytes`. The change is then not applied.
 */
export function step(g: Gossip, input: Input): Effect[] {
  if (g.standing.kind === "gone") return [];
  g.nowMs = Math.max(g.nowMs, input.nowMs);
  detectPause(g);
  const out: Effect[] = [];
  switch (input.kind) {
    case "tick":
      onTick(g, out);
      break;
    case "message":
      onMessage(g, out, input.message);
      break;
    case "seeds":
      setSeeds(g, out, input.addresses);
      break;
    case "change": {
      const changed = { ...g.self, ...input.tags, peerAddress: input.peerAddress };
      checkInfoSize(changed, g.cluster, g.settings);
      g.self = changed;
      if (g.standing.kind === "member") announceSelf(g, out, g.incarnation);
      break;
    }
    case "leave":
      leave(g, out);
      break;
  }
  return out;
}

/** Returns when the next tick is due. An earlier tick is harmless. */
export function wakeAtMs(g: Gossip): number {
  if (g.standing.kind === "gone") return Number.POSITIVE_INFINITY;
  const relays = [...g.relays.values()].map(({ nackMs, endMs }) => Math.min(nackMs, endMs));
  return Math.min(
    probeDueMs(g.probe),
    g.suspicionsEndMs,
    g.nextSyncMs,
    g.nextContactMs,
    g.nextReapMs,
    g.broadcasts.size > 0 && g.view.size > 0 ? g.nextGossipMs : Number.POSITIVE_INFINITY,
    g.view.size === 0 && g.seeds.length > 0 ? g.nextJoinMs : Number.POSITIVE_INFINITY,
    g.sync.kind === "asking" ? g.sync.deadlineMs : Number.POSITIVE_INFINITY,
    standingDueMs(g),
    ...relays,
  );
}

function standingDueMs({ standing }: Gossip): number {
  switch (standing.kind) {
    case "member":
    case "gone":
      return Number.POSITIVE_INFINITY;
    case "contending":
    case "leaving":
      return standing.deadlineMs;
    case "displaced":
      return standing.retryAtMs;
  }
}

function onTick(g: Gossip, out: Effect[]): void {
  endRelays(g, out);
  contestName(g, out);
  advanceProbe(g, out);
  // After probing, because a failed probe may confirm a suspicion and make it expire.
  endSuspicions(g, out);
  syncPeriodically(g, out);
  contactDoubted(g, out);
  join(g, out);
  contactLost(g, out);
  spread(g, out);
  reap(g);
  endLeave(g, out);
}

function onMessage(g: Gossip, out: Effect[], message: Message): void {
  const { sender } = message;
  if (!isValidMessage(message, g.settings)) {
    g.counters.junk += 1;
    return;
  }
  if (sender.cluster !== g.cluster) {
    g.counters.foreign += 1;
    return;
  }
  if (sender.id === g.self.id && sender.instance === g.self.instance) {
    g.counters.stray += 1;
    return;
  }
  switch (message.kind) {
    case "ping":
      hear(g, out, message.rumors);
      onPing(g, out, message);
      break;
    case "pingRequest":
      hear(g, out, message.rumors);
      onPingRequest(g, out, message);
      break;
    case "ack":
      hear(g, out, message.rumors);
      onAck(g, out, message);
      break;
    case "nack":
      onNack(g, message);
      break;
    case "gossip":
      hear(g, out, message.rumors);
      break;
    case "who":
      onWho(g, out, sender);
      break;
    case "syncAsk":
      onSyncAsk(g, out, message);
      break;
    case "syncSame":
      onSyncSame(g, message);
      break;
    case "syncPage":
      onSyncPage(g, out, message);
      break;
    case "syncNext":
      onSyncNext(g, out, message);
      break;
    case "syncRest":
      onSyncRest(g, out, message);
      break;
  }
}
