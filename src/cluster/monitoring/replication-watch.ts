/**
 * Observes the steps of the Raft driver. It counts events for the metrics, and notifies listeners when leaders or
 * voters change.
 * @module
 */

import { Listeners } from "../../base/listeners.ts";
import { metaGroup } from "../../model/stream-name.ts";
import type { Effect } from "../../raft/effects.ts";
import type { Hello, Input } from "../../raft/inputs.ts";
import type { FollowerMessage, LeaderMessage, NodeId } from "../../raft/types.ts";

/** The send times of a node's unanswered heartbeats, keyed by heartbeat number, oldest first. */
type Heartbeats = Map<number, number>;

export interface ReplicationWatchOptions {
  /** A heartbeat without a response within this time counts as missed. */
  readonly missedAfterMs: number;
  readonly nowMs: () => number;
  /** Called with the round-trip time of each heartbeat. */
  readonly roundTrip: (node: NodeId, ms: number) => void;
}

/**
 * Maximum number of unanswered heartbeats tracked per node. Linearizable reads trigger heartbeats in addition to the
 * periodic ones.
 */
const heartbeatsMax = 256;

export class ReplicationWatch {
  /** Elections that local replicas have started. */
  elections = 0;
  /** Elections that local replicas have won. */
  electionsWon = 0;
  /** Leaders that local replicas have seen, whether on this node or another. Each group and term counts once. */
  leaders = 0;
  /**
   * Elections won after the loss of a leader. Transfers don't count, nor does a group's first election after the group
   * was created or this node started.
   */
  reelections = 0;
  /** Replicas that restarted at a checkpoint because they were too far behind. */
  restarted = 0;
  /** Replicas whose corrupt bytes were repaired in place. */
  repaired = 0;
  /** Replicas that were rebuilt as a new generation, because their log was lost or beyond repair. */
  renewed = 0;
  /** Replicas that were removed because their streams moved to other nodes. */
  left = 0;
  /**
   * Voters that this leader replaced with a new replica on the voter's node, after that node was wiped or lost its log.
   */
  replaced = 0;
  /** Missed heartbeats, by node. */
  readonly missed = new Map<NodeId, number>();
  readonly #options: ReplicationWatchOptions;
  readonly #heartbeats = new Map<NodeId, Heartbeats>();
  readonly #terms = new Map<number, number>();
  /** For each group whose leadership is being transferred to this node: the term of the resulting election. */
  readonly #transfers = new Map<number, number>();
  readonly #listeners = new Listeners();
  readonly #successionListeners = new Listeners();

  constructor(options: ReplicationWatchOptions) {
    this.#options = options;
  }

  /** Calls `listener` when a group's leader or voters change, until the returned function is called. */
  onChange(listener: () => void): () => void {
    return this.#listeners.add(listener);
  }

  /** Like `onChange`, but only for `_meta` and for replaced leaders: not when streams come, go, wake or sleep. */
  onSuccession(listener: () => void): () => void {
    return this.#successionListeners.add(listener);
  }

  /** Called after each step of the driver. */
  stepped(input: Input, effects: readonly Effect[]): void {
    if (input.kind === "fromFollower") this.#onReceived(input.hello, input.messages);
    else if (input.kind === "ended") this.#heartbeats.delete(input.hello.from);
    else if (input.kind === "close") this.#forget(input.group);
    for (const effect of effects) {
      if (effect.kind === "toFollower") this.#onSent(effect.hello, effect.messages);
      else if (effect.kind === "event") this.#onEvent(effect);
    }
  }

  #onEvent({ event, group, term }: Extract<Effect, { kind: "event" }>): void {
    if (event.startsWith("stepped down") || event.startsWith("stopped")) this.#changed(group);
    switch (event) {
      case "started an election":
        this.elections += 1;
        return;
      case "stepped up":
        this.#transfers.set(group, term + 1);
        return;
      case "became leader":
      case "became leader without a batch":
        this.electionsWon += 1;
        // Only the winner knows whether leadership was handed over, so only the winner counts reelections.
        if (this.#terms.has(group) && this.#transfers.get(group) !== term) this.reelections += 1;
        this.#transfers.delete(group);
        this.#onLeader(group, term);
        return;
      case "follows":
        this.#onLeader(group, term);
        return;
      case "restarted at a checkpoint":
        this.restarted += 1;
        return;
      case "repaired":
        this.repaired += 1;
        return;
      case "lost its leader":
      case "changed voters":
        this.#changed(group);
        return;
      // The next election wakes the group, and is no sign of a fault.
      case "needs no leader":
      case "fell asleep":
        this.#forget(group);
        return;
      default:
    }
  }

  #forget(group: number): void {
    this.#terms.delete(group);
    this.#transfers.delete(group);
  }

  /** Counts the leader only once per term, because the "follows" event can occur many times in a term. */
  #onLeader(group: number, term: number): void {
    if (term <= (this.#terms.get(group) ?? -1)) return;
    const isSuccession = this.#terms.has(group);
    this.#terms.set(group, term);
    this.leaders += 1;
    this.#changed(group, isSuccession);
  }

  #changed(group: number, isSuccession = false): void {
    this.#listeners.call();
    if (isSuccession || group === metaGroup) this.#successionListeners.call();
  }

  #onSent({ from }: Hello, messages: readonly LeaderMessage[]): void {
    for (const message of messages) {
      if (message.kind !== "heartbeat") continue;
      const nowMs = this.#options.nowMs();
      const heartbeats: Heartbeats = this.#heartbeats.get(from) ?? new Map();
      this.#heartbeats.set(from, heartbeats);
      this.#countMissed(from, heartbeats, nowMs - this.#options.missedAfterMs);
      heartbeats.set(message.n, nowMs);
      const [oldest] = heartbeats.keys();
      if (heartbeats.size > heartbeatsMax && oldest !== undefined) heartbeats.delete(oldest);
    }
  }

  #onReceived({ from }: Hello, messages: readonly FollowerMessage[]): void {
    for (const message of messages) {
      const heartbeats = message.kind === "heartbeatResponse" ? this.#heartbeats.get(from) : undefined;
      if (message.kind !== "heartbeatResponse" || heartbeats === undefined) continue;
      const nowMs = this.#options.nowMs();
      this.#countMissed(from, heartbeats, nowMs - this.#options.missedAfterMs);
      const sentAtMs = heartbeats.get(message.n);
      if (sentAtMs !== undefined) this.#options.roundTrip(from, nowMs - sentAtMs);
      for (const n of heartbeats.keys()) if (n <= message.n) heartbeats.delete(n);
    }
  }

  #countMissed(node: NodeId, heartbeats: Heartbeats, sentBeforeMs: number): void {
    for (const [n, sentAtMs] of heartbeats) {
      if (sentAtMs >= sentBeforeMs) return;
      heartbeats.delete(n);
      this.missed.set(node, (this.missed.get(node) ?? 0) + 1);
    }
  }
}
