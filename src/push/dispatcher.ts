/**
 * Runs the workers of one subscription. They take turns within the subscription's limits: its concurrency, its
 * open records, and its share of the sender. A stream gets a round only after an event, never by polling.
 * @module
 */
import { timerMaxMs } from "../base/timer-limit.ts";
import { groupOpenMax } from "../consumer/backlogs.ts";
import type { ConsumerName } from "../consumer/consumer-log.ts";
import type { Timer } from "../host/clock.ts";
import { TailraceError } from "../model/errors.ts";
import { Courier, type Route } from "./courier.ts";
import { openEndpoint } from "./endpoint.ts";
import type { Allowance, Delivery, GroupWorker } from "./group-worker.ts";
import { denialOf } from "./owners.ts";
import { Schedule } from "./schedule.ts";
import { type Pool, Share } from "./share.ts";
import type { Subscription } from "./subscriptions.ts";
import type { SenderContext } from "./types.ts";

/** Limit on the open records of a subscription. Each of its streams could otherwise open `groupOpenMax`. */
export const subscriptionOpenMax = 10_000;
/** One round takes this fraction of the free open records and bytes, which leaves some for the other streams. */
const roundFraction = 1 / 8;
/** Bounds for the bytes of one round. */
const roundMinBytes = 64 << 10;
const roundMaxBytes = 4 << 20;

/** The resources that the subscriptions of a sender share. */
export interface Pools {
  readonly requests: Pool;
  /** Stored bytes of the records that are being read or sent. */
  readonly bytes: Pool;
  readonly rounds: Pool;
}

/** A group from before a replay. It stays stored until its successor is, because it says where that must begin. */
export interface Superseded {
  readonly name: ConsumerName;
  readonly pendingOffset: number;
}

export class Dispatcher {
  readonly courier: Courier;
  /** By stream id. */
  readonly superseded = new Map<number, Superseded>();
  /** The unacknowledged records of deleted streams that the stored subscription does not count yet. */
  unstoredDeleted = 0;
  readonly #context: SenderContext;
  readonly #requests: Share;
  readonly #bytes: Share;
  readonly #rounds: Share;
  readonly #workers = new Map<number, GroupWorker>();
  readonly #schedule = new Schedule<GroupWorker>();
  #subscription: Subscription;
  /** Undefined if the node lacks the key. */
  #route: Route | undefined;
  #timer: { readonly atMs: number; readonly timer: Timer } | undefined;
  /** The open records of all groups, and those that running rounds may open. */
  #open = 0;
  #inFlight = 0;
  #isProbing = false;

  constructor(context: SenderContext, pools: Pools, subscription: Subscription) {
    this.#context = context;
    this.courier = new Courier(context);
    this.#requests = new Share(pools.requests);
    this.#bytes = new Share(pools.bytes);
    this.#rounds = new Share(pools.rounds);
    this.#subscription = subscription;
    this.use(subscription);
  }

  get subscription(): Subscription {
    return this.#subscription;
  }

  /** By stream id. */
  get workers(): ReadonlyMap<number, GroupWorker> {
    return this.#workers;
  }

  get hasKey(): boolean {
    return this.#route !== undefined;
  }

  get inFlight(): number {
    return this.#inFlight;
  }

  /** Whether no delivery or round is running, and no outcome waits to be stored. */
  get isIdle(): boolean {
    return this.#inFlight + this.#rounds.used === 0 && this.#schedule.isStored;
  }

  /** Takes over new settings. Like the next methods, it starts nothing before `dispatch`. */
  use(subscription: Subscription): void {
    const { access } = this.#context;
    const endpoint = access && openEndpoint(access.keys, subscription);
    this.#subscription = subscription;
    this.#route = access && endpoint && { subscription, endpoint, outbound: access.outbound };
  }

  add(worker: GroupWorker): void {
    this.#workers.set(worker.streamId, worker);
    this.#open += worker.progress?.open ?? 0;
    this.#update(worker);
  }

  /** Stops a worker. The outcomes of its requests are dropped. */
  remove(worker: GroupWorker): void {
    worker.stop();
    this.#workers.delete(worker.streamId);
    this.#schedule.remove(worker);
    // A running round gives the open records back when it ends.
    if (!worker.isInRound) this.#open -= worker.progress?.open ?? 0;
  }

  extend(worker: GroupWorker, endOffset: number): void {
    worker.extend(endOffset);
    this.#update(worker);
  }

  /** Gives the streams whose rounds have failed another try. */
  retryRounds(): void {
    for (const worker of this.#workers.values()) if (worker.retryRound()) this.#update(worker);
  }

  /** Ends all backoff. */
  retryAll(): void {
    this.courier.reset();
    for (const worker of this.#workers.values()) {
      worker.retryRecords();
      worker.retryRound();
      this.#update(worker);
    }
  }

  stop(): void {
    for (const worker of this.#workers.values()) this.remove(worker);
    this.#timer?.timer.cancel();
  }

  /** Starts the rounds that are possible now. */
  dispatch(): void {
    const schedule = this.#schedule;
    const nowMs = this.#context.clock.monotonicMs();
    for (let id = schedule.takeDue(nowMs); id !== undefined; id = schedule.takeDue(nowMs)) {
      const worker = this.#workers.get(id);
      if (worker !== undefined) this.#update(worker);
    }
    while (this.#rounds.room > 0) {
      const mayLease = this.#freeRequests > 0 && this.#bytes.room > 0;
      const leasing = mayLease ? schedule.takeLeasing(this.#open < subscriptionOpenMax) : undefined;
      const worker = leasing ?? schedule.takeStoring();
      if (worker === undefined) break;
      void this.#round(worker, leasing !== undefined);
    }
    const probeAtMs = this.courier.outage?.probeAtMs ?? nowMs;
    this.#wakeAt(probeAtMs > nowMs ? Math.min(schedule.nextMs, probeAtMs) : schedule.nextMs, nowMs);
  }

  /** How many more requests may start now. */
  get #freeRequests(): number {
    if (!this.#maySend) return 0;
    const { outage, requestLimit } = this.courier;
    const concurrency = Math.min(this.#subscription.concurrency, Math.floor(requestLimit));
    const free = Math.max(Math.min(concurrency - this.#requests.used, this.#requests.room), 0);
    if (outage === undefined) return free;
    return this.#isProbing || this.#context.clock.monotonicMs() < outage.probeAtMs ? 0 : Math.min(free, 1);
  }

  get #maySend(): boolean {
    const { pauseReason, clusterId } = this.#subscription;
    const isPaused = pauseReason !== "" || clusterId !== this.#context.clusterId || this.courier.isGone;
    return !isPaused && this.#route !== undefined && this.#context.maySend();
  }

  /** Never rejects. */
  async #round(worker: GroupWorker, isLeasing: boolean): Promise<void> {
    const subscription = this.#subscription;
    const isProbe = isLeasing && this.courier.outage !== undefined;
    /** The streams that are waiting divide the free requests. */
    const partOf = (free: number) =>
      isProbe || subscription.ordersStream ? 1 : Math.ceil(free / (this.#schedule.waiting + 1));
    const wantedRecords = isLeasing ? partOf(this.#freeRequests) * subscription.batch : 0;
    const maxBytes = Math.min(Math.max(Math.floor(this.#bytes.room * roundFraction), roundMinBytes), roundMaxBytes);
    // A round holds one request while it reads, and takes the others only for its lease.
    const held = { requests: Number(isLeasing), bytes: isLeasing ? maxBytes : 0, open: worker.progress?.open ?? 0 };
    const hold = (sign: 1 | -1) => {
      this.#rounds.take(sign);
      this.#requests.take(sign * held.requests);
      this.#bytes.take(sign * held.bytes);
      if (isProbe) this.#isProbing = sign > 0;
    };
    const allow = (newRecords: number): Allowance => {
      const { open = 0, delayed = 0, skipped = 0 } = worker.progress ?? {};
      const room = Math.ceil(Math.max(subscriptionOpenMax - this.#open, 0) * roundFraction);
      const openMax = Math.min(open + room, groupOpenMax);
      const opened = Math.min(openMax - open, newRecords + delayed + skipped);
      const more = isLeasing ? partOf(1 + this.#freeRequests) - 1 : 0;
      this.#requests.take(more);
      held.requests += more;
      this.#open += opened;
      held.open += opened;
      return { requests: held.requests, openMax };
    };
    const authorize = async () => {
      await this.#context.owners.confirm();
      const denial = denialOf(this.#context.owners, this.#subscription, worker.name.stream);
      if (denial !== undefined) throw new TailraceError("denied", denial);
    };
    hold(1);
    const superseded = this.superseded.get(worker.streamId);
    const pendingOffset = superseded?.pendingOffset;
    const deliveries = await worker.round({
      subscription,
      wantedRecords,
      maxBytes,
      isProbe,
      pendingOffset,
      allow,
      authorize,
      wake: () => this.#wake(worker),
    });
    hold(-1);
    this.#open -= held.open;
    if (this.#has(worker)) {
      this.#open += worker.progress?.open ?? 0;
      if (superseded !== undefined && worker.progress !== undefined) {
        const { groups, log, failed } = this.#context;
        this.superseded.delete(worker.streamId);
        groups.delete(log, superseded.name).catch(failed);
      }
      for (const delivery of deliveries) void this.#deliver(worker, delivery, isProbe);
      this.#update(worker);
    }
    this.dispatch();
  }

  /** Never rejects. */
  async #deliver(worker: GroupWorker, delivery: Delivery, isProbe: boolean): Promise<void> {
    const { courier } = this;
    const route = this.#route;
    // Anything may have changed while the lease was committed.
    const isAllowed =
      this.#maySend && denialOf(this.#context.owners, this.#subscription, worker.name.stream) === undefined;
    if (route === undefined || !isAllowed || (courier.outage !== undefined && !isProbe)) {
      if (!delivery.isDead) worker.settle(delivery, { kind: "undone" });
      return;
    }
    const bytes = delivery.records.reduce((sum, { stored }) => sum + stored.end - stored.start, 0);
    const hold = (sign: 1 | -1) => {
      this.#requests.take(delivery.isDead ? 0 : sign);
      this.#bytes.take(sign * bytes);
      this.#inFlight += sign;
      if (isProbe) this.#isProbing = sign > 0;
    };
    hold(1);
    const work = delivery.isDead
      ? courier.move(route.subscription, worker, delivery)
      : courier.send(route, worker, delivery, isProbe);
    await work.catch(this.#context.failed);
    hold(-1);
    this.#wake(worker);
  }

  #wake(worker: GroupWorker): void {
    if (this.#has(worker)) this.#update(worker);
    this.dispatch();
  }

  #has(worker: GroupWorker): boolean {
    return this.#workers.get(worker.streamId) === worker;
  }

  /** A worker in a round is updated when the round ends. */
  #update(worker: GroupWorker): void {
    if (!worker.isInRound) this.#schedule.update(worker, this.#context.clock.monotonicMs());
  }

  /** An earlier timer stays, because a needless `dispatch` costs less than a new timer. */
  #wakeAt(atMs: number, nowMs: number): void {
    if (atMs >= (this.#timer?.atMs ?? Number.POSITIVE_INFINITY)) return;
    this.#timer?.timer.cancel();
    const timer = this.#context.clock.after(Math.min(Math.ceil(atMs - nowMs), timerMaxMs), () => {
      this.#timer = undefined;
      this.dispatch();
    });
    this.#timer = { atMs, timer };
  }
}
