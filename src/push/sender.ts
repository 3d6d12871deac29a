/**
 * Sends for all subscriptions, during one term of the leader of `_consumers`. Each lease is a commit in that stream, so
 * a deposed sender gets none, and its successor waits for the leases that remain.
 * @module
 */

import type { CatalogueEvent } from "../catalogue/catalogue.ts";
import type { ConsumerName } from "../consumer/consumer-log.ts";
import { PatternSet } from "../model/stream-pattern.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import type { Subscription as SubscriptionMessage } from "../wire/gen/tailrace/v1/push_pb.ts";
import { resealed } from "./changes.ts";
import type { Counters } from "./courier.ts";
import { DeletedStreams } from "./deleted-streams.ts";
import { Dispatcher } from "./dispatcher.ts";
import { GroupWorker, pendingOffsetOf } from "./group-worker.ts";
import { newReceives } from "./pulls.ts";
import type { Pool } from "./share.ts";
import { pausedByEndpoint, statusOf } from "./status.ts";
import type { ChangeOptions, Subscription, SubscriptionChange, Subscriptions } from "./subscriptions.ts";
import type { SenderContext, StreamEnd } from "./types.ts";

/** Limit on all subscriptions together. Beyond it, each subscription may still have one round. */
const roundsMax = 512;
/** Minimum time between two writes of the last errors, and between two attempts to change the push key. */
const saveEveryMs = 5_000;
/** How many void groups are deleted at once. */
const deletionsMax = 100;

export interface SubscriptionReport {
  readonly status: SubscriptionMessage;
  readonly counters: Readonly<Counters>;
}

export class Sender {
  readonly #context: SenderContext;
  readonly #subscriptions: Subscriptions;
  readonly #rounds: Pool = { limit: roundsMax, used: 0 };
  readonly #receives = newReceives();
  /** By the name of the subscription. */
  readonly #dispatchers = new Map<string, Dispatcher>();
  /** The ids of the subscriptions that are older than this sender. */
  #inherited: ReadonlySet<number> = new Set();
  /** The first report of each stream's highest end. Later ones may have the time of a trim or an election. */
  readonly #ends = new Map<number, StreamEnd>();
  readonly #deletedStreams: DeletedStreams;
  #stopEnds = () => {};
  #stopCatalogue = () => {};
  #ownerChanges: number;
  #saveAtMs = 0;
  #isSaving = false;
  #isStarted = false;
  #isStopped = false;

  constructor(context: SenderContext, subscriptions: Subscriptions) {
    this.#context = context;
    this.#subscriptions = subscriptions;
    this.#ownerChanges = context.owners.changes;
    this.#deletedStreams = new DeletedStreams(context, async (name, change, options) => {
      if (!this.#isStopped) await this.change(name, change, options);
    });
  }

  /** Loads the subscriptions and their groups, and begins to send. */
  async start(): Promise<void> {
    const { log, groups, streams } = this.#context;
    const subscriptions = await this.#subscriptions.all(log);
    const { items } = await groups.list(log, { after: "", limit: Number.POSITIVE_INFINITY, isShown: () => true });
    if (this.#isStopped) return;
    const byId = new Map<number, Dispatcher>();
    for (const subscription of subscriptions) byId.set(subscription.id, this.#add(subscription));
    this.#inherited = new Set(byId.keys());
    const unused: ConsumerName[] = [];
    for (const group of items) {
      const { streamId, stream, name } = group;
      const dispatcher = byId.get(Number.parseInt(name, 10));
      if (dispatcher === undefined || !isUsed(group, dispatcher.subscription))
        unused.push(...retire(dispatcher, { streamId, name }, pendingOffsetOf(group)));
      else
        dispatcher.add(new GroupWorker(this.#context, { streamId, stream, name }, name.endsWith(replaySuffix), group));
    }
    for (const dispatcher of byId.values()) {
      for (const id of [...dispatcher.workers.keys(), ...dispatcher.superseded.keys()])
        if (streams.isDeleted(id)) orphanGroups(dispatcher, id);
      // The next attempt has to wait for the lease of the last sender.
      const reason = dispatcher.subscription.moveFailure;
      if (reason !== "" && [...dispatcher.workers.values()].some(({ hasOpenRecords }) => hasOpenRecords))
        dispatcher.courier.moveFailure = { reason };
    }
    void this.#deleteGroups(unused);
    this.#stopCatalogue = streams.onChange((events) => this.#onCatalogue(events));
    for (const dispatcher of byId.values()) this.#replayDeadLetters(dispatcher);
    this.#watchEnds();
    this.#isStarted = true;
    this.#saveAtMs = 0;
    this.tick();
  }

  /** The names of all subscriptions, sorted. */
  get names(): string[] {
    return [...this.#dispatchers.keys()].sort();
  }

  find(name: string): Subscription | undefined {
    return this.#dispatchers.get(name)?.subscription;
  }

  dispatcher(name: string): Dispatcher | undefined {
    return this.#dispatchers.get(name);
  }

  report(name: string): SubscriptionReport | undefined {
    const dispatcher = this.#dispatchers.get(name);
    return dispatcher && { status: statusOf(dispatcher, this.#context), counters: dispatcher.courier.counters };
  }

  /**
   * Stores a change of a subscription, and follows it.
   * @param options.retries Ends the subscription's backoff.
   */
  async change(
    name: string,
    change: SubscriptionChange,
    options: ChangeOptions & { readonly retries?: boolean } = {},
  ): Promise<void> {
    const { log, local } = this.#context;
    // A new subscription has missed nothing in the streams that are deleted already.
    const withIndex: SubscriptionChange = (stored) => {
      const next = change(stored);
      return next && stored === undefined ? { ...next, countedIndex: local.catalogue.end } : next;
    };
    const changed = await this.#subscriptions.change(log, name, withIndex, options);
    if (this.#isStopped) return;
    const known = this.#dispatchers.get(name);
    const before = known?.subscription;
    if (known !== undefined && (changed === undefined || hasOtherGroups(known.subscription, changed))) {
      const unused = [...known.workers.values()].filter((worker) => !changed || !isUsed(worker.name, changed));
      for (const worker of unused) known.remove(worker);
      const names = unused.flatMap(({ name, progress }) => retire(changed && known, name, progress?.pendingOffset));
      if (changed === undefined) for (const { name } of known.superseded.values()) names.push(name);
      if (changed === undefined) for (const { groups } of known.orphans.values()) names.push(...groups);
      void this.#deleteGroups(names);
    }
    if (changed === undefined) {
      known?.stop();
      this.#dispatchers.delete(name);
    } else {
      const dispatcher = known ?? this.#add(changed);
      dispatcher.use(changed);
      this.#replayDeadLetters(dispatcher);
      if (options.retries) dispatcher.retryAll();
      dispatcher.dispatch();
    }
    // A new watch begins with all ends.
    if (before?.generation !== changed?.generation) this.#watchEnds();
  }

  /** Does the work that no event announces. Call it about once a second. */
  tick(): void {
    const { owners, clock, memory } = this.#context;
    memory.displaceStalled();
    const hasNewRights = owners.changes !== this.#ownerChanges;
    this.#ownerChanges = owners.changes;
    for (const dispatcher of this.#dispatchers.values()) {
      if (hasNewRights) dispatcher.retryRounds();
      // Other subscriptions may have ended their rounds.
      dispatcher.dispatch();
    }
    const isUrgent = [...this.#dispatchers.values()].some(hasUrgentFacts);
    if (isUrgent || clock.monotonicMs() >= this.#saveAtMs) void this.save();
  }

  /** Whether all outcomes are stored, and no request is in flight. */
  get isIdle(): boolean {
    return !this.#isSaving && [...this.#dispatchers.values()].every(({ isIdle }) => isIdle);
  }

  stop(): void {
    this.#isStopped = true;
    this.#stopEnds();
    this.#stopCatalogue();
    for (const dispatcher of this.#dispatchers.values()) dispatcher.stop();
  }

  /** Stores the facts that the next sender should know. Never rejects. */
  async save(): Promise<void> {
    if (this.#isSaving) return;
    this.#isSaving = true;
    this.#saveAtMs = this.#context.clock.monotonicMs() + saveEveryMs;
    const dispatchers = [...this.#dispatchers.values()];
    await Promise.all(dispatchers.map((dispatcher) => this.#saveFacts(dispatcher).catch(this.#context.failed)));
    if (this.#isStarted) await this.#deletedStreams.count([...this.#dispatchers.values()]).catch(this.#context.failed);
    await this.#reseal(dispatchers).catch(this.#context.failed);
    this.#isSaving = false;
  }

  async #saveFacts(dispatcher: Dispatcher): Promise<void> {
    const { subscription, courier, uncountedTrims } = dispatcher;
    const { lastError = subscription.lastError } = courier;
    const isSame = lastError?.time?.seconds === subscription.lastError?.time?.seconds;
    if (isSame && !hasUrgentFacts(dispatcher)) return;
    await this.change(subscription.name, (known) => {
      if (known?.id !== subscription.id) return known;
      const isGone = courier.isGone && known.pauseReason === "";
      const pauseReason = isGone ? pausedByEndpoint : known.pauseReason;
      const uncountedLosses = known.uncountedLosses + uncountedTrims;
      return { ...known, lastError, pauseReason, uncountedLosses, moveFailure: courier.moveFailure?.reason ?? "" };
    });
    dispatcher.uncountedTrims -= uncountedTrims;
  }

  /** Moves the subscriptions to the first push key, once the other nodes have it too. */
  async #reseal(dispatchers: readonly Dispatcher[]): Promise<void> {
    const keys = this.#context.access?.keys;
    if (keys === undefined) return;
    const old = dispatchers.filter(({ hasKey, subscription }) => hasKey && !keys.isCurrent(subscription.sealed));
    if (old.length === 0) return;
    await this.#context.checkKey(keys.fingerprints[0], "Cannot change the push key");
    await Promise.all(
      old.map(({ subscription }) => this.change(subscription.name, (known) => known && resealed(known, keys))),
    );
  }

  #add(subscription: Subscription): Dispatcher {
    const dispatcher = new Dispatcher(this.#context, this.#rounds, this.#receives, subscription);
    this.#dispatchers.set(subscription.name, dispatcher);
    return dispatcher;
  }

  #replayDeadLetters(dispatcher: Dispatcher): void {
    const { id, replayed, deadLetterStream: stream } = dispatcher.subscription;
    if (replayed === undefined || this.#context.streams.isDeleted(replayed.streamId)) return;
    const name = { streamId: replayed.streamId, stream, name: id + replaySuffix };
    dispatcher.extend(this.#workerOf(dispatcher, name), replayed.endOffset);
  }

  #watchEnds(): void {
    const byPattern = new Map<string, Dispatcher[]>();
    for (const dispatcher of this.#dispatchers.values()) {
      const { streams } = dispatcher.subscription;
      byPattern.set(streams, [...(byPattern.get(streams) ?? []), dispatcher]);
    }
    const patterns = new PatternSet(byPattern.keys());
    const onEnds = (ends: readonly StreamEnd[]) => {
      const touched = new Set<Dispatcher>();
      for (const end of ends) {
        for (const dispatcher of patterns.covering(end.name).flatMap((pattern) => byPattern.get(pattern) ?? [])) {
          if (this.#extend(dispatcher, end)) touched.add(dispatcher);
        }
        this.#noteEnd(end);
      }
      for (const dispatcher of touched) dispatcher.dispatch();
    };
    for (const { streamId, name } of this.#ends.values())
      if (patterns.covering(name).length === 0) this.#ends.delete(streamId);
    const closing = [...byPattern].filter(([, all]) =>
      all.some(({ subscription }) => subscription.events !== "records"),
    );
    const watched = { patterns: [...byPattern.keys()], closePatterns: closing.map(([pattern]) => pattern) };
    this.#stopEnds();
    this.#stopEnds = byPattern.size === 0 ? () => {} : this.#context.watchEnds(watched, onEnds);
  }

  #noteEnd(end: StreamEnd): void {
    const { streamId, endOffset, closeReason } = end;
    if (this.#context.streams.isDeleted(streamId)) return;
    const known = this.#ends.get(streamId);
    if (endOffset > (known?.endOffset ?? 0)) this.#ends.set(streamId, end);
    else if (closeReason !== undefined) this.#ends.set(streamId, { ...(known ?? end), closeReason });
  }

  /** Returns false if the stream has nothing for the subscription. Such a stream costs no worker and no group. */
  #extend(dispatcher: Dispatcher, end: StreamEnd): boolean {
    const { streamId, name: stream, endOffset, appendTimeMicros } = end;
    const { subscription } = dispatcher;
    const closeReason = subscription.events === "records" ? undefined : end.closeReason;
    if (closeReason === undefined && (subscription.events === "closes" || endOffset === 0)) return false;
    const hasPending = (dispatcher.superseded.get(streamId)?.pendingOffset ?? endOffset) < endOffset;
    const isOld = appendTimeMicros < subscription.fromMicros && !hasPending && !dispatcher.workers.has(streamId);
    if (isOld || this.#context.streams.isDeleted(streamId)) return false;
    const isNew = !dispatcher.workers.has(streamId) && !dispatcher.superseded.has(streamId);
    const worker = this.#workerOf(dispatcher, { streamId, stream, name: groupNameOf(subscription) });
    if (isNew) worker.unseenOffset = this.#unseenOffset(subscription, streamId) ?? worker.unseenOffset;
    dispatcher.extend(worker, endOffset, closeReason);
    return true;
  }

  /** See `GroupWorker`. Undefined for a new subscription or a replay, which miss nothing by earlier trims. */
  #unseenOffset({ id, fromMicros }: Subscription, streamId: number): number | undefined {
    const seen = this.#ends.get(streamId);
    if (seen !== undefined) return seen.appendTimeMicros < fromMicros ? seen.endOffset : undefined;
    return this.#inherited.has(id) ? this.#context.local.catalogue.stream(streamId)?.creation.startOffset : undefined;
  }

  #workerOf(dispatcher: Dispatcher, name: GroupWorker["name"]): GroupWorker {
    const known = dispatcher.workers.get(name.streamId);
    if (known !== undefined) return known;
    const worker = new GroupWorker(this.#context, name, name.name.endsWith(replaySuffix));
    dispatcher.add(worker);
    return worker;
  }

  #onCatalogue(events: readonly CatalogueEvent[]): void {
    for (const { kind, stream } of events) {
      if (kind !== "deleted") continue;
      this.#deletedStreams.witness(stream, this.#ends.get(stream.id));
      this.#ends.delete(stream.id);
      for (const dispatcher of this.#dispatchers.values()) orphanGroups(dispatcher, stream.id, stream);
    }
  }

  /** Never rejects. The next sender deletes the groups that remain. */
  async #deleteGroups(names: readonly ConsumerName[]): Promise<void> {
    const { groups, log, failed } = this.#context;
    for (let at = 0; at < names.length && !this.#isStopped; at += deletionsMax) {
      await Promise.all(names.slice(at, at + deletionsMax).map((name) => groups.delete(log, name).catch(failed)));
    }
  }
}

/**
 * Stops the work on a deleted stream, and keeps its groups for `DeletedStreams`.
 * @param entry Undefined if the deletion has preceded this sender.
 */
function orphanGroups(dispatcher: Dispatcher, streamId: number, entry?: StoredStream): void {
  const [worker, superseded] = [dispatcher.workers.get(streamId), dispatcher.superseded.get(streamId)];
  const groups = [worker, superseded].flatMap((group) => group?.name ?? []);
  if (groups.length === 0) return;
  const isAllWanted = entry !== undefined && entry.createdMicros >= dispatcher.subscription.fromMicros;
  const recordsOffset = superseded?.pendingOffset ?? (isAllWanted ? entry.creation.startOffset : undefined);
  const firstOffset = (dispatcher.subscription.events === "closes" ? worker?.closeOffset : undefined) ?? recordsOffset;
  const missed = (finalEnd?: number) => {
    if (worker === undefined) return Math.max((finalEnd ?? 0) - (firstOffset ?? 0), 0);
    // An older sender stores no end, and leaves the groups that it has counted behind.
    const isCounted = entry === undefined && finalEnd === undefined && worker.progress?.endOffset === undefined;
    return isCounted ? 0 : worker.missed({ firstOffset, finalEnd });
  };
  const hasStart = worker?.progress !== undefined || firstOffset !== undefined;
  dispatcher.orphans.set(streamId, { groups, hasStart, missed });
  dispatcher.superseded.delete(streamId);
  if (worker !== undefined) dispatcher.remove(worker);
}

/** Ends the name of a subscription's group on its dead-letter stream. That group outlasts replays from a time. */
const replaySuffix = ".dead";

function groupNameOf({ id, generation }: Subscription): string {
  return `${id}.${generation}`;
}

function isUsed({ streamId, name }: ConsumerName, subscription: Subscription): boolean {
  const { id, replayed } = subscription;
  return name === groupNameOf(subscription) || (name === id + replaySuffix && streamId === replayed?.streamId);
}

/** Keeps a void group for its successor, if that needs it. Returns the groups to delete. */
function retire(
  dispatcher: Dispatcher | undefined,
  name: ConsumerName,
  pendingOffset: number | undefined,
): ConsumerName[] {
  if (dispatcher === undefined || pendingOffset === undefined || name.name.endsWith(replaySuffix)) return [name];
  const other = dispatcher.superseded.get(name.streamId);
  if (other !== undefined && other.pendingOffset <= pendingOffset) return [name];
  dispatcher.superseded.set(name.streamId, { name, pendingOffset });
  return other === undefined ? [] : [other.name];
}

function hasOtherGroups(before: Subscription, after: Subscription): boolean {
  return before.generation !== after.generation || before.replayed?.streamId !== after.replayed?.streamId;
}

function hasUrgentFacts({ courier, subscription, uncountedTrims }: Dispatcher): boolean {
  const isNewlyGone = courier.isGone && subscription.pauseReason === "";
  return isNewlyGone || uncountedTrims > 0 || (courier.moveFailure === undefined) !== (subscription.moveFailure === "");
}
