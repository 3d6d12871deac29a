/**
 * Cluster membership by gossip: SWIM (Das, Gupta, Motivala 2002) with Lifeguard (Dadgar, Phillips, Currey 2017), as a
 * pure state machine. docs/internals/gossip.md describes the protocol.
 * - Each input carries the time, random numbers come from an injected function, and messages are returned as effects.
 * - The view is advisory. Nothing durable depends on it, and a restart may lose it.
 * - Messages may be lost, duplicated, delayed and reordered.
 * @module
 */
import { contactDoubted, contactLost, join, setSeeds } from "./contact.ts";
import { endLeave, leave } from "./leave.ts";
import { announceSelf, contestName, onWho } from "./own-name.ts";
import { advanceProbe, detectPause, endRelays, onAck, onNack, onPing, onPingRequest, probeDueMs } from "./probe.ts";
import { applyRumors } from "./rumors.ts";
import { checkInfoSize, type Gossip, sendGossip } from "./state.ts";
import { endSuspicions } from "./suspicion.ts";
import { onSyncAsk, onSyncNext, onSyncPage, onSyncRest, onSyncSame, syncPeriodically } from "./sync.ts";
import { reap } from "./tombstones.ts";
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
  switch (input.kind) {
    case "tick":
      onTick(g);
      break;
    case "message":
      onMessage(g, input.message);
      break;
    case "seeds":
      setSeeds(g, input.addresses);
      break;
    case "change": {
      const changed = { ...g.self, ...input.tags, peerAddress: input.peerAddress };
      checkInfoSize(changed, g.cluster, g.settings);
      g.self = changed;
      if (g.standing.kind === "member") announceSelf(g, g.incarnation);
      break;
    }
    case "leave":
      leave(g);
      break;
  }
  return g.effects.splice(0);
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

function standingDueMs({ standing, view, nowMs }: Gossip): number {
  switch (standing.kind) {
    case "member":
    case "gone":
      return Number.POSITIVE_INFINITY;
    case "contending":
      return standing.deadlineMs;
    case "leaving":
      return view.size === 0 ? nowMs : standing.deadlineMs;
    case "displaced":
      return standing.retryAtMs;
  }
}

function onTick(g: Gossip): void {
  endRelays(g);
  contestName(g);
  advanceProbe(g);
  // After probing, because a failed probe may confirm a suspicion and make it expire.
  endSuspicions(g);
  syncPeriodically(g);
  contactDoubted(g);
  join(g);
  contactLost(g);
  sendGossip(g);
  reap(g);
  endLeave(g);
}

function onMessage(g: Gossip, message: Message): void {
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
  if ("rumors" in message) applyRumors(g, message.rumors);
  switch (message.kind) {
    case "ping":
      onPing(g, message);
      break;
    case "pingRequest":
      onPingRequest(g, message);
      break;
    case "ack":
      onAck(g, message);
      break;
    case "nack":
      onNack(g, message);
      break;
    case "gossip":
      // This message carries only rumors, which were applied above.
      break;
    case "who":
      onWho(g, sender);
      break;
    case "syncAsk":
      onSyncAsk(g, message);
      break;
    case "syncSame":
      onSyncSame(g, message);
      break;
    case "syncPage":
      onSyncPage(g, message);
      break;
    case "syncNext":
      onSyncNext(g, message);
      break;
    case "syncRest":
      onSyncRest(g, message);
      break;
  }
}
