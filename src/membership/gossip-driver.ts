/**
 * Runs the gossip core of this node: its timer, its messages and its events.
 * @module
 */

import type { GossipSettings } from "../gossip/settings.ts";
import { createGossip, type Gossip } from "../gossip/state.ts";
import { step, wakeAtMs } from "../gossip/step.ts";
import type { Conflict, Effect, Input, MemberEvent, Message, NodeId, ReachedLimit, Tags } from "../gossip/types.ts";
import type { Clock, Timer } from "../host/clock.ts";

/** `Input` without `nowMs`, which the driver adds. */
type WithoutTime<T> = T extends unknown ? Omit<T, "nowMs"> : never;

export interface GossipDriverOptions {
  readonly id: NodeId;
  readonly peerAddress: string;
  readonly tags: Tags;
  readonly cluster: string;
  readonly settings: GossipSettings;
  readonly clock: Clock;
  readonly random: () => number;
  /** Sends a message to an address. The message may be lost. */
  readonly send: (to: string, message: Message) => void;
  /** Estimates the round-trip time to an address. By default, all members are near. */
  readonly roundTripMs?: (address: string) => number;
  /** Called for each change of the known members. */
  readonly changed: (event: MemberEvent) => void;
  /** Called when a member becomes suspected, or is no longer suspected. */
  readonly suspicionChanged: () => void;
  /** Called when another process uses this node's name. */
  readonly conflict: (conflict: Conflict) => void;
  /** Called when gossip drops data because of a limit. */
  readonly limitReached: (reached: ReachedLimit) => void;
}

export class GossipDriver {
  readonly state: Gossip;
  readonly #options: GossipDriverOptions;
  #timer: Timer | undefined;
  #gone: () => void = () => {};
  #isStopped = false;

  constructor(options: GossipDriverOptions) {
    const { id, peerAddress, tags, cluster, settings, random, roundTripMs, clock } = options;
    this.#options = options;
    this.state = createGossip({
      id,
      peerAddress,
      tags,
      cluster,
      settings,
      random,
      roundTripMs,
      nowMs: clock.monotonicMs(),
    });
    this.#schedule();
  }

  /** Handles a received message. */
  receive(message: Message): void {
    this.#step({ kind: "message", message });
  }

  /** Sets the addresses at which gossip looks for members. */
  seeds(addresses: readonly string[]): void {
    this.#step({ kind: "seeds", addresses });
  }

  /** Announces that this node is leaving. Resolves when enough other members know, or after a timeout. */
  async leave(): Promise<void> {
    const gone = new Promise<void>((resolve) => {
      this.#gone = resolve;
    });
    this.#step({ kind: "leave" });
    await gone;
    this.stop();
  }

  /** Stops without an announcement. */
  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #step(input: WithoutTime<Input>): void {
    if (this.#isStopped) return;
    const { clock, suspicionChanged } = this.#options;
    const { suspects } = this.state.view;
    const before = [...suspects];
    for (const effect of step(this.state, { ...input, nowMs: clock.monotonicMs() })) this.#execute(effect);
    if (before.length !== suspects.size || before.some((id) => !suspects.has(id))) suspicionChanged();
    this.#schedule();
  }

  #execute(effect: Effect): void {
    const { send, changed, conflict, limitReached } = this.#options;
    switch (effect.kind) {
      case "send":
        send(effect.to, effect.message);
        return;
      case "event":
        changed(effect.event);
        return;
      case "conflict":
        conflict(effect.conflict);
        return;
      case "limitReached":
        limitReached(effect.reached);
        return;
      case "gone":
        this.#gone();
        return;
    }
  }

  #schedule(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    const atMs = wakeAtMs(this.state);
    if (atMs === Number.POSITIVE_INFINITY) return;
    const { clock } = this.#options;
    this.#timer = clock.after(Math.max(atMs - clock.monotonicMs(), 0), () => this.#step({ kind: "tick" }));
  }
}
