/**
 * Runs the workers of one subscription. They share the subscription's limits round robin: its concurrency, its
 * open records, and its share of the sender. A stream gets a round only after an event, never by polling.
 * Only a stream with work has a worker, and the others are rows (`resting.ts`).
 * With `pull`, the waiting calls of its clients take the place of the concurrency.
 * @module
 */
import { present } from "../base/assert.ts";
import { timerMaxMs } from "../base/timer-limit.ts";
import { groupOpenMax } from "../consumer/backlogs.ts";
import type { ConsumerName } from "../consumer/consumer-log.ts";
import { type LeaseUpdate, undoDelivery } from "../consumer/leases.ts";
import type { Timer } from "../host/clock.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { TailraceError } from "../model/errors.ts";
import { holderOf } from "../model/holder.ts";
import type { StoredConsumerGroup } from "../wire/consumer-group.ts";
import { Courier, type Route } from "./courier.ts";
import { type Allowance, type Delivery, GroupWorker } from "./group-worker.ts";
import type { Account, Claim } from "./memory.ts";
import { denialOf } from "./owners.ts";
import { leaseOf, type Pull, type Pulled, type PulledLease, Pulls, type Receives } from "./pulls.ts";
import { type Rest, RestingStreams, SupersededGroups } from "./resting.ts";
import { Schedule } from "./schedule.ts";
import { type Pool, Share } from "./share.ts";
import { groupNameOf, type Subscription } from "./subscriptions.ts";
import { openEndpoint } from "./target.ts";
import type { SenderContext, StreamEnd } from "./types.ts";

/** Limit on the open records of a subscription. Each of its streams could otherwise open `groupOpenMax`. */
export const subscriptionOpenMax = 10_000;
/** One round takes this fraction of the free open records, which leaves some for the other streams. */
const roundFraction = 1 / 8;
/** Limit on the stored bytes of one round, and on the part of the memory that they take. */
const roundMaxBytes = 2 << 20;
const roundMemoryFraction = 1 / 4;
/** A round begins with memory for this many stored bytes. */
const roundMinBytes = 2 << 10;
/** A round holds its window, its leased records, and their JSON, in which a zero takes six bytes. */
const memoryPerByte = 8;
/** The memory of a request besides its body: the head, the connection and its write buffer. */
const requestBytes = 80 << 10;

/** What the subscriptions of a sender share. */
export interface Pools {
  readonly rounds: Pool;
  readonly receives: Receives;
  readonly places: Places;
}

/** The workers of all subscriptions. */
export interface Places {
  used: number;
  /** Infinite while an earlier release, which has no limit, could hold the streams. */
  limit: number;
  /** A subscription may always have this many workers, and no more than this many that only wait to lease. */
  share: number;
}

/** The groups that a subscription has in a deleted stream. */
export interface Orphan {
  readonly groups: readonly ConsumerName[];
  /** Whether it is known where the subscription began in the stream. Otherwise `missed` returns 0. */
  readonly hasStart: boolean;
  /** @param finalEnd Undefined if the deletion is not read yet, is trimmed, or is that of an older node. */
  readonly missed: (finalEnd?: number) => number;
}

export class Dispatcher {
  readonly courier: Courier;
  readonly superseded = new SupersededGroups();
  resting = new RestingStreams();
  /** The deleted streams that the stored subscription does not count yet, by id. */
  readonly orphans = new Map<number, Orphan>();
  /** The trims that the stored `uncountedLosses` lacks. */
  uncountedTrims = 0;
  readonly #context: SenderContext;
  readonly #account: Account = { owner: "", bytes: 0, hasGivenWay: false, wake: () => this.dispatch() };
  readonly #rounds: Share;
  readonly #places: Places;
  readonly #pulls: Pulls;
  readonly #workers = new Map<number, GroupWorker>();
  readonly #schedule = new Schedule<GroupWorker>();
  /** The workers that were found to have only suspects, while those may not be sent. */
  readonly #parked = new Set<GroupWorker>();
  #subscription: Subscription;
  /** Undefined with `pull`, or if the node lacks the key. */
  #route: Route | undefined;
  #timer: { readonly atMs: number; readonly timer: Timer } | undefined;
  /** The open records of all groups, and those that running rounds may open. */
  #open = 0;
  /** The requests in flight, and those that running rounds may start. */
  #requests = 0;
  #inFlight = 0;
  #isProbing = false;

  constructor(context: SenderContext, { rounds, receives, places }: Pools, subscription: Subscription) {
    this.#context = context;
    this.courier = new Courier(context);
    this.#rounds = new Share(rounds);
    this.#places = places;
    this.#pulls = new Pulls(context.clock, receives);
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

  /** Whether streams wait because all subscriptions together have too many workers. */
  get lacksPlaces(): boolean {
    return this.resting.totals.waiting > 0 && this.#isFull;
  }

  get #isFull(): boolean {
    const { used, limit, share } = this.#places;
    return used >= limit && this.#workers.size >= share;
  }

  get #hasPlace(): boolean {
    return !this.#isFull && this.#schedule.queued < this.#places.share;
  }

  /** Whether the stream has a worker or a row. */
  has(streamId: number): boolean {
    return this.#workers.has(streamId) || this.resting.has(streamId);
  }

  get hasKey(): boolean {
    return this.#route !== undefined;
  }

  get inFlight(): number {
    return this.#inFlight;
  }

  get waitingCalls(): number {
    return this.#pulls.waiting;
  }

  /** The cluster that a webhook comes from may still call its endpoint. */
  get isPausedByRestore(): boolean {
    return !this.#subscription.pull && this.#subscription.clusterId !== this.#context.clusterId;
  }

  /** Whether no delivery or round is running, and no outcome waits to be stored. */
  get isIdle(): boolean {
    return this.#inFlight + this.#rounds.used === 0 && this.#schedule.isStored;
  }

  /** Takes over new settings. Like the next methods, it starts nothing before `dispatch`. */
  use(subscription: Subscription): void {
    const { access } = this.#context;
    const endpoint = subscription.pull ? undefined : access && openEndpoint(access.keys, subscription);
    this.#subscription = subscription;
    this.#account.owner = holderOf(subscription.owner);
    this.#route = access && endpoint && { subscription, endpoint, outbound: access.outbound };
  }

  add(worker: GroupWorker): void {
    worker.wantsRecords = worker.isReplay || this.#subscription.events !== "closes";
    this.#places.used += 1;
    this.#workers.set(worker.streamId, worker);
    this.#open += worker.progress?.open ?? 0;
    this.#update(worker);
  }

  /** Stops a worker. The outcomes of its requests are dropped. */
  remove(worker: GroupWorker): void {
    worker.stop();
    if (this.#workers.delete(worker.streamId)) this.#places.used -= 1;
    this.#parked.delete(worker);
    this.#schedule.remove(worker);
    // A running round gives the open records back when it ends.
    if (!worker.isInRound) this.#open -= worker.progress?.open ?? 0;
  }

  extend(worker: GroupWorker, endOffset: number, closeReason?: CloseReason): void {
    worker.extend(endOffset, closeReason);
    this.#update(worker);
  }

  /** Takes the end of one of the subscription's streams. @param unseenOffset For a stream that has no group yet. */
  reported({ streamId, name, endOffset }: StreamEnd, closeReason?: CloseReason, unseenOffset?: number): void {
    const known = this.#workers.get(streamId);
    if (known !== undefined) {
      this.extend(known, endOffset, closeReason);
      return;
    }
    const rest = this.resting.get(streamId);
    // rule resting-stream-wakes-for-its-close: a close is one more record
    if (endOffset + Number(closeReason !== undefined) <= (rest?.group?.nextOffset ?? 0)) return;
    const worker = this.#resumed(streamId, name, rest);
    worker.unseenOffset = unseenOffset ?? worker.unseenOffset;
    worker.extend(endOffset, closeReason);
    if (this.resting.totals.waiting > 0 || !this.#hasPlace) this.#rest(worker);
    else {
      this.resting.take(streamId);
      this.add(worker);
    }
  }

  /** Forgets a stream. Returns its worker, which is stopped. */
  take(streamId: number): GroupWorker | undefined {
    const rest = this.resting.take(streamId);
    const worker = rest ? this.#resumed(streamId, "", rest) : this.#workers.get(streamId);
    if (worker !== undefined) this.remove(worker);
    return worker;
  }

  /** Begins a replay: the current groups become superseded. */
  supersede(): void {
    const streams = this.resting;
    this.resting = new RestingStreams();
    for (const worker of this.#workers.values()) {
      if (worker.isReplay) continue;
      this.remove(worker);
      streams.set(worker.streamId, { group: worker.rest().group, work: undefined });
    }
    if (streams.size > 0) this.superseded.sets.set(groupNameOf(this.#subscription), streams);
  }

  #resumed(streamId: number, stream: string, rest: Rest | undefined): GroupWorker {
    const worker = new GroupWorker(this.#context, { streamId, stream, name: groupNameOf(this.#subscription) }, false);
    worker.wantsRecords = this.#subscription.events !== "closes";
    if (rest !== undefined) worker.resume(rest);
    return worker;
  }

  #rest(worker: GroupWorker): void {
    const { events, fromMicros } = this.#subscription;
    const entry = worker.progress ? undefined : this.#context.local.catalogue.stream(worker.streamId);
    const startOffset = entry && entry.createdMicros >= fromMicros ? entry.creation.startOffset : undefined;
    this.resting.set(worker.streamId, worker.rest(events === "closes" ? worker.closeOffset : startOffset));
  }

  /** Gives the free places to the streams that have waited longest. */
  #admit(): void {
    const { resting } = this;
    for (let id = resting.firstWaiting(); id !== undefined && this.#hasPlace; id = resting.firstWaiting()) {
      const name = this.#context.local.catalogue.peek(id)?.name;
      // Another node has reported the stream before this node's catalogue has it.
      if (name === undefined && !this.#context.streams.isDeleted(id)) return;
      const rest = resting.takeFirst();
      if (name !== undefined) this.add(this.#resumed(id, name, rest));
    }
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
    this.resting = new RestingStreams();
    for (const worker of this.#workers.values()) this.remove(worker);
    this.#context.memory.stopWaiting(this.#account);
    this.#timer?.timer.cancel();
    this.#pulls.stop();
  }

  /**
   * Waits for a lease, on behalf of a ReceiveRecords call. `cancel` ends the wait, or undoes its lease. Unlike
   * `undoReceive`, it doesn't affect a retry of the call.
   * @throws {TailraceError} `limit`
   */
  receive(pull: Pull): { readonly pulled: Promise<Pulled>; readonly cancel: () => void } {
    const pulled = this.#pulls.add(pull);
    this.dispatch();
    const cancel = () => {
      this.#pulls.end(pull, "nothing");
      pulled.then((outcome) => this.#undo(leaseOf(outcome))).catch(this.#context.failed);
    };
    return { pulled, cancel };
  }

  /** Ends a ReceiveRecords call, and undoes its delivery. Idempotent. */
  undoReceive(key: string): Promise<void> {
    return this.#undo(this.#pulls.undo(key));
  }

  async #undo(lease: PulledLease | undefined): Promise<void> {
    if (lease === undefined) return;
    const offsetsOf = ({ open }: StoredConsumerGroup) => open.map(({ offset }) => offset);
    await this.changeLease(lease.streamId, (group) => undoDelivery(group, lease.leaseId, offsetsOf(group)));
  }

  /**
   * Stores a client's outcome without a round, which would wait for the stream.
   * @returns The offsets that the lease no longer holds. Undefined if the subscription has no group in the stream.
   */
  async changeLease(
    streamId: number,
    change: (group: StoredConsumerGroup) => LeaseUpdate,
  ): Promise<readonly number[] | undefined> {
    const worker = this.#workers.get(streamId);
    if (worker === undefined) {
      // A resting stream has no open record to change, but a repeated acknowledgement gets the same answer.
      const name = { streamId, name: groupNameOf(this.#subscription) };
      if (!this.resting.has(streamId)) return undefined;
      return (await this.#context.groups.update(this.#context.log, name, change))?.lost;
    }
    let update: LeaseUpdate | undefined;
    try {
      update = await this.#context.groups.update(this.#context.log, worker.name, change);
      return update?.lost;
    } finally {
      const open = worker.progress?.open ?? 0;
      worker.follow(update?.group, this.#subscription);
      if (this.#has(worker)) this.#open += (worker.progress?.open ?? 0) - open;
      this.#wake(worker);
    }
  }

  /** Starts the rounds that are possible now. */
  dispatch(): void {
    const { memory } = this.#context;
    const schedule = this.#schedule;
    const nowMs = this.#context.clock.monotonicMs();
    for (let id = schedule.takeDue(nowMs); id !== undefined; id = schedule.takeDue(nowMs)) {
      const worker = this.#workers.get(id);
      if (worker !== undefined) this.#update(worker);
    }
    if (this.#parked.size > 0 && !this.#skipsSuspects) {
      for (const worker of this.#parked) {
        worker.hasOnlySuspects = false;
        this.#update(worker);
      }
      this.#parked.clear();
    }
    this.#admit();
    const { pull } = this.#subscription;
    const isWanted = (worker: GroupWorker) => !(pull && worker.isReplay) || this.#pulls.next(worker) !== undefined;
    while (this.#rounds.room > 0) {
      const next =
        this.#freeRequests > 0 ? schedule.nextLeasing(this.#open < subscriptionOpenMax, isWanted) : undefined;
      const claim = next && memory.claim(this.#account, memoryOf(Math.max(next.lackedBytes, roundMinBytes), 1));
      const worker = claim === undefined ? schedule.takeStoring() : next;
      // A stream keeps its place in line during a round without a lease.
      if (next === undefined && (pull || schedule.waiting === 0 || this.#freeRequests === 0))
        memory.stopWaiting(this.#account);
      if (worker === undefined) break;
      if (claim !== undefined) schedule.remove(worker);
      void this.#round(worker, claim);
    }
    this.#pulls.endOverdue();
    const { probeAtMs = 0, repeatAtMs = 0 } = this.courier.throttle.outage ?? {};
    const pauseEndMs = probeAtMs > nowMs ? probeAtMs : repeatAtMs;
    this.#wakeAt(pauseEndMs > nowMs ? Math.min(schedule.nextMs, pauseEndMs) : schedule.nextMs, nowMs);
  }

  get #skipsSuspects(): boolean {
    return this.#context.clock.monotonicMs() < (this.courier.throttle.outage?.repeatAtMs ?? 0);
  }

  /** How many more requests may start now. */
  get #freeRequests(): number {
    if (!this.#maySend) return 0;
    if (this.#subscription.pull) return this.#pulls.free;
    const { outage, requestLimit } = this.courier.throttle;
    const concurrency = Math.min(this.#subscription.concurrency, requestLimit);
    const free = Math.max(concurrency - this.#requests, 0);
    if (outage === undefined) return free;
    return this.#isProbing || this.#context.clock.monotonicMs() < outage.probeAtMs ? 0 : Math.min(free, 1);
  }

  get #maySend(): boolean {
    const { pauseReason, pull } = this.#subscription;
    const isPaused = pauseReason !== "" || this.isPausedByRestore || this.courier.isGone;
    return !isPaused && (pull || this.#route !== undefined) && this.#context.maySend();
  }

  /** Never rejects. @param claim Undefined for a round without a lease. */
  async #round(worker: GroupWorker, claim: Claim | undefined): Promise<void> {
    const { memory } = this.#context;
    const isLeasing = claim !== undefined;
    const subscription = this.#subscription;
    const { throttle } = this.courier;
    const isProbe = isLeasing && throttle.outage !== undefined;
    const pull = isLeasing ? this.#pulls.take(worker) : undefined;
    /** The streams that are waiting divide the free requests. */
    const partOf = (free: number) =>
      isProbe || subscription.ordersStream || subscription.pull ? 1 : Math.ceil(free / (this.#schedule.waiting + 1));
    const wantedRecords = pull?.maxRecords ?? (isLeasing ? partOf(this.#freeRequests) * subscription.batch : 0);
    const affordableBytes = Math.floor((memory.claimsMaxBytes * roundMemoryFraction) / memoryPerByte);
    const maxBytes = Math.min(affordableBytes, roundMaxBytes, pull?.maxBytes ?? roundMaxBytes);
    // A round holds one request while it reads, and takes the others only for its lease.
    const held = { requests: Number(isLeasing), open: worker.progress?.open ?? 0 };
    const hold = (sign: 1 | -1) => {
      this.#rounds.take(sign);
      this.#requests += sign * held.requests;
      if (isProbe) this.#isProbing = sign > 0;
    };
    const allow = (newRecords: number): Allowance => {
      const { open = 0, delayed = 0, skipped = 0 } = worker.progress ?? {};
      const room = Math.ceil(Math.max(subscriptionOpenMax - this.#open, 0) * roundFraction);
      const openMax = Math.min(open + room, groupOpenMax);
      const opened = Math.min(openMax - open, newRecords + delayed + skipped);
      const more = isLeasing ? partOf(1 + this.#freeRequests) - 1 : 0;
      this.#requests += more;
      held.requests += more;
      this.#open += opened;
      held.open += opened;
      return { requests: held.requests, openMax };
    };
    const authorize = async () => {
      if (subscription.pull) return;
      await this.#context.owners.confirm();
      const denial = denialOf(this.#context.owners, this.#subscription, worker.name.stream);
      if (denial !== undefined) throw new TailraceError("denied", denial);
    };
    hold(1);
    const pendingOffset = this.superseded.pendingOffset(worker.streamId);
    let reservedBytes = 0;
    const deliveries = await worker.round({
      subscription,
      pull,
      wantedRecords,
      maxBytes,
      isProbe,
      skipsSuspects: isProbe && this.#skipsSuspects,
      throttle,
      pendingOffset,
      allow,
      reserve: (bytes, requests) => {
        const storedBytes = Math.max(reservedBytes, bytes);
        const hasRoom = isLeasing && memory.grow(claim, memoryOf(storedBytes, requests));
        if (hasRoom) reservedBytes = storedBytes;
        return hasRoom;
      },
      authorize,
      wake: () => this.#wake(worker),
      noteUncounted: () => this.uncountedTrims++,
    });
    hold(-1);
    this.#open -= held.open;
    if (this.#has(worker)) {
      this.#open += worker.progress?.open ?? 0;
      if (worker.hasOnlySuspects) this.#parked.add(worker);
      const { groups, log, failed } = this.#context;
      for (const name of worker.progress ? this.superseded.take(worker.streamId) : [])
        groups.delete(log, name).catch(failed);
      const hasHadTurn = worker.hasHadTurn || deliveries.length > 0 || (worker.isStuck && this.#isFull);
      // rule waiting-streams-get-their-turn: streams that are always busy would keep their places
      worker.hasHadTurn = hasHadTurn && this.resting.totals.waiting > 0 && !worker.isReplay;
      for (const delivery of deliveries) {
        if (pull !== undefined && !delivery.isDead) this.#respond(pull, worker, delivery);
        else if (isLeasing) this.#deliver(worker, delivery, isProbe, claim);
      }
      this.#update(worker);
    }
    if (pull !== undefined) this.#pulls.giveBack(pull);
    if (isLeasing) memory.release(claim);
    this.dispatch();
  }

  #respond(pull: Pull, worker: GroupWorker, delivery: Delivery): void {
    const isDelivered = this.#maySend && this.#pulls.end(pull, { stream: worker.name, delivery });
    if (!isDelivered) worker.settle(delivery, { kind: "undone" });
  }

  /** Starts a delivery with a part of its round's memory. */
  #deliver(worker: GroupWorker, delivery: Delivery, isProbe: boolean, claim: Claim): void {
    const { courier } = this;
    const subscription = this.#subscription;
    // Anything may have changed while the lease was committed.
    const isAllowed =
      this.#maySend &&
      (subscription.pull || denialOf(this.#context.owners, subscription, worker.name.stream) === undefined);
    if (!isAllowed || (courier.throttle.outage !== undefined && !isProbe)) {
      if (!delivery.isDead) worker.settle(delivery, { kind: "undone" });
      return;
    }
    const { memory, failed } = this.#context;
    const { isDead } = delivery;
    try {
      const { bytes, ended, cancel } = isDead
        ? courier.move(subscription, worker, delivery)
        : courier.send(present(this.#route, "a webhook that may send has a route"), worker, delivery, isProbe);
      const own = memory.split(claim, isDead ? bytes : bytes + requestBytes, cancel);
      void this.#finish(worker, ended, own, { isDead, isProbe });
    } catch (error) {
      failed(error);
    }
  }

  /** Never rejects. */
  async #finish(
    worker: GroupWorker,
    ended: Promise<void>,
    claim: Claim,
    { isDead, isProbe }: { readonly isDead: boolean; readonly isProbe: boolean },
  ): Promise<void> {
    const { counters } = this.courier;
    const { delivered } = counters;
    const hold = (sign: 1 | -1) => {
      this.#requests += isDead ? 0 : sign;
      this.#inFlight += sign;
      if (isProbe) this.#isProbing = sign > 0;
    };
    hold(1);
    await ended.catch(this.#context.failed);
    hold(-1);
    if (counters.delivered > delivered) this.#account.hasGivenWay = false;
    this.#context.memory.release(claim);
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
    if (worker.mayRest) {
      this.remove(worker);
      this.#rest(worker);
    } else if (!worker.isInRound) this.#schedule.update(worker, this.#context.clock.monotonicMs());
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

function memoryOf(storedBytes: number, requests: number): number {
  return storedBytes * memoryPerByte + requests * requestBytes;
}
