/**
 * Push on one node. The node runs a sender while it leads `_consumers`, and a new one for each term.
 * @module
 */

import { present } from "../base/assert.ts";
import { every } from "../base/every.ts";
import { sleep } from "../base/sleep.ts";
import type { ConsumerLog } from "../consumer/consumer-log.ts";
import { type NewEnds, rewindStored } from "../consumer/rewind.ts";
import type { Timer } from "../host/clock.ts";
import type { Notice } from "../model/notice.ts";
import { consumersName } from "../model/stream-name.ts";
import { NotLeaderError } from "../replica/replica-errors.ts";
import type { LocalStream } from "../stream/local-stream.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import type { Stream } from "../stream/types.ts";
import { type MemoryOptions, PushMemory } from "./memory.ts";
import type { Owners } from "./owners.ts";
import { Sender, type SubscriptionReport } from "./sender.ts";
import { pushNotices } from "./status.ts";
import { Subscriptions } from "./subscriptions.ts";
import type { SenderContext } from "./types.ts";

/** How often the node checks whether it must begin or stop sending. */
const tickMs = 500;
/** How often a stopping node checks whether its requests have ended. */
const drainPollMs = 20;

/** The dependencies that exist before the node has opened its streams. */
export type PushOptions = Pick<SenderContext, "groups" | "owners" | "clock" | "nowMicros"> &
  Omit<MemoryOptions, "collect"> & {
    readonly consumers: ConsumerLog;
  };

/** The other dependencies. */
export type PushHost = Omit<SenderContext, keyof PushOptions | "log" | "maySend" | "memory"> & {
  readonly local: Pick<LocalStreams, "list" | "catalogue">;
  /** See `MemoryOptions`. */
  readonly collect: () => void;
};

interface Term {
  readonly number: number;
  readonly sender: Sender;
  readonly started: Promise<void>;
}

export class Push {
  readonly #options: PushOptions;
  readonly #subscriptions: Subscriptions;
  readonly #memory: PushMemory;
  #host: PushHost | undefined;
  #term: Term | undefined;
  #timer: Timer | undefined;
  /** Kept for one tick, because a report visits all streams of its subscription. */
  #notices: readonly Notice[] | undefined;
  #lastMicros = 0;
  #isSending = true;

  constructor(options: PushOptions) {
    this.#options = options;
    this.#subscriptions = new Subscriptions(options.consumers);
    this.#memory = new PushMemory({ ...options, collect: () => this.#host?.collect() });
  }

  /** Undefined if push is off. */
  get access(): PushHost["access"] {
    return this.#host?.access;
  }

  get clusterId(): string {
    return present(this.#host, "push starts before the node serves requests").clusterId;
  }

  get nodeId(): string {
    return present(this.#host, "push starts before the node serves requests").nodeId;
  }

  get owners(): Owners {
    return this.#options.owners;
  }

  /** A time after all appends that this node has stamped. It is unique, so it can identify a subscription. */
  nextMicros(): number {
    this.#lastMicros = Math.max(this.#options.nowMicros(), this.#lastMicros) + 1;
    return this.#lastMicros;
  }

  start(host: PushHost): void {
    this.#host = host;
    this.#timer = every(this.#options.clock, tickMs, () => this.#tick(), { startsNow: true });
  }

  /** The subscriptions for which this node sends. */
  reports(): SubscriptionReport[] {
    const term = this.#term;
    if (term === undefined || term.number !== this.#log?.log.replica?.status.leadingTerm) return [];
    return term.sender.names.flatMap((name) => term.sender.report(name) ?? []);
  }

  notices(): readonly Notice[] {
    this.#notices ??= pushNotices(this.reports().map(({ status }) => status));
    return this.#notices;
  }

  /**
   * Resolves with a sender that knows all earlier changes.
   * @param options.confirms If false, the node may have been deposed without knowing it.
   * @throws {NotLeaderError}
   */
  async sender({ confirms = true } = {}): Promise<Sender> {
    const log = this.#log;
    if (confirms || this.#term === undefined) await log?.confirm();
    const term = log && this.#enter(log);
    if (term === undefined) throw new NotLeaderError(log?.id ?? 0, null);
    await term.started;
    // A sender that was stopped during its start has no subscriptions.
    return this.#term === term ? term.sender : await this.sender();
  }

  /** Runs `rewindStored`, and replaces the sender, which has the lost positions in memory. */
  async rewind(log: Stream, ends: NewEnds): Promise<void> {
    this.#leave();
    await rewindStored({ transact: (decide) => this.#options.consumers.transact(log, decide) }, ends);
    // A request or a tick may have started a sender meanwhile.
    this.#leave();
  }

  /**
   * Starts no more requests, and waits for those in flight. The next sender would otherwise have to wait for their
   * leases, and repeat them.
   */
  async drain(maxMs: number): Promise<void> {
    const { clock } = this.#options;
    const endMs = clock.monotonicMs() + maxMs;
    const sender = this.#term?.sender;
    this.#isSending = false;
    void sender?.save();
    while (sender?.isIdle === false && clock.monotonicMs() < endMs) await sleep(clock, drainPollMs);
  }

  stop(): void {
    this.#isSending = false;
    this.#timer?.cancel();
    this.#leave();
  }

  get #log(): LocalStream | undefined {
    return this.#host?.local.list({ prefix: consumersName, limit: 1 }).streams[0];
  }

  #tick(): void {
    this.#notices = undefined;
    const log = this.#host?.local.catalogue.uses("push") ? this.#log : undefined;
    // A sole voter elects itself only on demand.
    if (log !== undefined && log.log.stored.nodes.length <= 1) log.log.replica?.requestLeader();
    if (log !== undefined) this.#enter(log)?.sender.tick();
  }

  /** The sender of the current term. Undefined if this node doesn't lead. */
  #enter(log: LocalStream): Term | undefined {
    const host = this.#host;
    const number = log.log.replica?.status.leadingTerm;
    if (this.#term?.number === number) return this.#term;
    this.#leave();
    if (host === undefined || number === undefined) return undefined;
    const maySend = () => this.#isSending && log.log.replica?.status.leadingTerm === number;
    const sender = new Sender({ ...this.#options, ...host, log, maySend, memory: this.#memory }, this.#subscriptions);
    const term = { number, sender, started: sender.start() };
    this.#term = term;
    term.started.catch((error: unknown) => {
      if (this.#term === term) this.#leave();
      host.failed(error);
    });
    return term;
  }

  #leave(): void {
    this.#term?.sender.stop();
    this.#term = undefined;
  }
}
