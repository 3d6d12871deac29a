/**
 * Sends for all subscriptions, during one term of the leader of `_consumers`. Each lease is a commit in that stream, so
 * a deposed sender gets none, and its successor waits for the leases that remain.
 * @module
 */

import { NumberRows } from "../base/number-rows.ts";
import { inSlices } from "../base/slices.ts";
import type { CatalogueEvent } from "../catalogue/catalogue.ts";
import type { ConsumerName } from "../consumer/consumer-log.ts";
import { PatternSet } from "../model/stream-pattern.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import type { StoredConsumerGroup } from "../wire/consumer-group.ts";
import type { Subscription as SubscriptionMessage } from "../wire/gen/tailrace/v1/push_pb.ts";
import { resealed } from "./changes.ts";
import type { Counters } from "./courier.ts";
import { DeletedStreams, type KnownEnd } from "./deleted-streams.ts";
import { Dispatcher, type Pools } from "./dispatcher.ts";
import { GroupWorker, restingGroupOf } from "./group-worker.ts";
import { newReceives } from "./pulls.ts";
import { type GroupSets, namesIn, RestingStreams } from "./resting.ts";
import { pausedByEndpoint, statusOf } from "./status.ts";
import {
  type ChangeOptions,
  groupNameOf,
  type Subscription,
  type SubscriptionChange,
  type Subscriptions,
} from "./subscriptions.ts";
import type { SenderContext, StreamEnd } from "./types.ts";

/** Limit on all subscriptions together. Beyond it, each subscription may still have one round. */
const roundsMax = 512;
/** Minimum time between two writes of the last errors, and between two attempts to change the push key. */
const saveEveryMs = 5_000;
/** How many void groups are deleted at once. */
const deletionsMax = 100;
/** The shares of all subscriptions add up to this part of `pairsMax`, unless that leaves each less than the least. */
const sharedFraction = 1 / 10;
const leastShareFraction = 1 / 1_000;

export interface SubscriptionReport {
  readonly status: SubscriptionMessage;
  readonly counters: Readonly<Counters>;
}

export class Sender {
  readonly #context: SenderContext;
  readonly #subscriptions: Subscriptions;
  readonly #pools: Pools = {
    rounds: { limit: roundsMax, used: 0 },
    receives: newReceives(),
    places: { used: 0, limit: 0, share: 0 },
  };
  /** By the name of the subscription. */
  readonly #dispatchers = new Map<string, Dispatcher>();
  /** The ids of the subscriptions that are older than this sender. */
  #inherited: ReadonlySet<number> = new Set();
  /** The first report of each stream's highest end. Later ones may have the time of a trim or an election. */
  readonly #ends = new NumberRows();
  #patterns: { readonly all: readonly string[]; readonly set: PatternSet } = { all: [], set: new PatternSet([]) };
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
    if (this.#isStopped) return;
    const deleted = new Set<number>();
    this.#stopCatalogue = streams.onChange((events) => {
      for (const { kind, stream } of events) if (kind === "deleted") deleted.add(stream.id);
    });
    const sets: GroupSets = new Map();
    const busy: [ConsumerName, StoredConsumerGroup][] = [];
    await groups.visitAll(log, ({ streamId, name }, group) => {
      const set = sets.get(name) ?? new RestingStreams();
      sets.set(name, set);
      set.set(streamId, { group: restingGroupOf(group), work: undefined });
      if (streams.isDeleted(streamId)) deleted.add(streamId);
      const isBusy = group.open.length + group.backlogs.length + group.delayed > 0;
      if (isBusy || name.endsWith(replaySuffix)) busy.push([{ streamId, name }, group]);
    });
    this.#stopCatalogue();
    if (this.#isStopped) return;
    const byId = new Map<number, Dispatcher>();
    for (const subscription of subscriptions) byId.set(subscription.id, this.#add(subscription));
    this.#inherited = new Set(byId.keys());
    for (const [{ streamId, name }, group] of busy) {
      const dispatcher = byId.get(Number.parseInt(name, 10));
      if (dispatcher === undefined || !isUsed({ streamId, name }, dispatcher.subscription)) continue;
      sets.get(name)?.take(streamId);
      const isReplay = name.endsWith(replaySuffix);
      const stream = isReplay ? dispatcher.subscription.deadLetterStream : group.stream;
      if (!dispatcher.workers.has(streamId))
        dispatcher.add(new GroupWorker(this.#context, { streamId, stream, name }, isReplay, group));
    }
    for (const [name, set] of sets) {
      const dispatcher = byId.get(Number.parseInt(name, 10));
      if (dispatcher === undefined || name.endsWith(replaySuffix)) continue;
      if (name === groupNameOf(dispatcher.subscription)) dispatcher.resting = set;
      else dispatcher.superseded.sets.set(name, set);
      sets.delete(name);
    }
    for (const dispatcher of byId.values()) {
      for (const id of deleted) orphanGroups(dispatcher, id);
      // The next attempt has to wait for the lease of the last sender.
      const reason = dispatcher.subscription.moveFailure;
      if (reason !== "" && [...dispatcher.workers.values()].some(({ hasOpenRecords }) => hasOpenRecords))
        dispatcher.courier.moveFailure = { reason };
    }
    void this.#deleteGroups(namesIn(sets));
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
    if (known !== undefined && before?.generation !== changed?.generation) known.supersede();
    const replay = before?.replayed && known?.workers.get(before.replayed.streamId);
    if (replay?.isReplay && !(changed && isUsed(replay.name, changed))) {
      known?.remove(replay);
      void this.#deleteGroups([replay.name]);
    }
    if (known !== undefined && changed === undefined) {
      void this.#deleteGroups([...known.orphans.values()].flatMap(({ groups }) => groups));
      void this.#deleteGroups(namesIn(known.superseded.sets));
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
    this.#dividePlaces();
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
    const dispatcher = new Dispatcher(this.#context, this.#pools, subscription);
    this.#dispatchers.set(subscription.name, dispatcher);
    this.#dividePlaces();
    return dispatcher;
  }

  #dividePlaces(): void {
    const { local, pairsMax } = this.#context;
    const { places } = this.#pools;
    places.limit = local.catalogue.uses("packed_streams") ? pairsMax : Number.POSITIVE_INFINITY;
    const fraction = Math.max(sharedFraction / Math.max(this.#dispatchers.size, 1), leastShareFraction);
    places.share = Math.ceil(places.limit * fraction);
  }

  #replayDeadLetters(dispatcher: Dispatcher): void {
    const { id, replayed, deadLetterStream: stream } = dispatcher.subscription;
    if (replayed === undefined || this.#context.streams.isDeleted(replayed.streamId)) return;
    const name = { streamId: replayed.streamId, stream, name: id + replaySuffix };
    const worker = dispatcher.workers.get(name.streamId) ?? new GroupWorker(this.#context, name, true);
    if (!dispatcher.workers.has(name.streamId)) dispatcher.add(worker);
    dispatcher.extend(worker, replayed.endOffset);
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
        if (this.#context.streams.isDeleted(end.streamId)) continue;
        for (const dispatcher of patterns.covering(end.name).flatMap((pattern) => byPattern.get(pattern) ?? [])) {
          if (this.#extend(dispatcher, end)) touched.add(dispatcher);
        }
        this.#noteEnd(end);
      }
      for (const dispatcher of touched) dispatcher.dispatch();
    };
    const hasLostPattern = this.#patterns.all.some((pattern) => !byPattern.has(pattern));
    this.#patterns = { all: [...byPattern.keys()], set: patterns };
    if (hasLostPattern) void this.#forgetUnwatchedEnds();
    const closing = [...byPattern].filter(([, all]) =>
      all.some(({ subscription }) => subscription.events !== "records"),
    );
    const watched = { patterns: [...byPattern.keys()], closePatterns: closing.map(([pattern]) => pattern) };
    this.#stopEnds();
    this.#stopEnds = byPattern.size === 0 ? () => {} : this.#context.watchEnds(watched, onEnds);
  }

  #forgetUnwatchedEnds(): Promise<void> {
    const { clock, local } = this.#context;
    return inSlices(clock, this.#ends.ids(), (id) => {
      if (this.#patterns.set.covering(local.catalogue.peek(id)?.name ?? "").length === 0) this.#ends.delete(id);
      return !this.#isStopped;
    });
  }

  #noteEnd(end: StreamEnd): void {
    const { streamId, closeReason } = end;
    const known = this.#endOf(streamId);
    const isHigher = end.endOffset > (known?.endOffset ?? 0);
    if (!isHigher && closeReason === undefined) return;
    const { endOffset, appendTimeMicros } = isHigher ? end : (known ?? end);
    this.#ends.set(streamId, [endOffset, appendTimeMicros, Number(closeReason !== undefined)]);
  }

  #endOf(streamId: number): KnownEnd | undefined {
    const row = this.#ends.get(streamId);
    const [endOffset = 0, appendTimeMicros = 0, close = 0] = row ?? [];
    return row && { endOffset, appendTimeMicros, isClosed: close > 0 };
  }

  /** Returns false if the stream has nothing for the subscription. Such a stream costs no worker and no group. */
  #extend(dispatcher: Dispatcher, end: StreamEnd): boolean {
    const { streamId, endOffset, appendTimeMicros } = end;
    const { subscription } = dispatcher;
    const closeReason = subscription.events === "records" ? undefined : end.closeReason;
    if (closeReason === undefined && (subscription.events === "closes" || endOffset === 0)) return false;
    const pendingOffset = dispatcher.superseded.pendingOffset(streamId);
    const isKnown = dispatcher.has(streamId);
    if (appendTimeMicros < subscription.fromMicros && (pendingOffset ?? endOffset) >= endOffset && !isKnown)
      return false;
    const isNew = !isKnown && pendingOffset === undefined;
    dispatcher.reported(end, closeReason, isNew ? this.#unseenOffset(subscription, streamId) : undefined);
    return true;
  }

  /** See `GroupWorker`. Undefined for a new subscription or a replay, which miss nothing by earlier trims. */
  #unseenOffset({ id, fromMicros }: Subscription, streamId: number): number | undefined {
    const seen = this.#endOf(streamId);
    if (seen !== undefined) return seen.appendTimeMicros < fromMicros ? seen.endOffset : undefined;
    return this.#inherited.has(id) ? this.#context.local.catalogue.stream(streamId)?.creation.startOffset : undefined;
  }

  #onCatalogue(events: readonly CatalogueEvent[]): void {
    for (const { kind, stream } of events) {
      if (kind !== "deleted") continue;
      this.#deletedStreams.witness(stream, this.#endOf(stream.id));
      this.#ends.delete(stream.id);
      for (const dispatcher of this.#dispatchers.values()) orphanGroups(dispatcher, stream.id, stream);
    }
  }

  /** Never rejects. The next sender deletes the groups that remain. */
  async #deleteGroups(names: Iterable<ConsumerName>): Promise<void> {
    const { groups, log, failed } = this.#context;
    const deletions: Promise<unknown>[] = [];
    for (const name of names) {
      if (this.#isStopped) break;
      if (deletions.push(groups.delete(log, name).catch(failed)) === deletionsMax)
        await Promise.all(deletions.splice(0));
    }
  }
}

/**
 * Stops the work on a deleted stream, and keeps its groups for `DeletedStreams`.
 * @param entry Undefined if the deletion has preceded this sender.
 */
function orphanGroups(dispatcher: Dispatcher, streamId: number, entry?: StoredStream): void {
  const pendingOffset = dispatcher.superseded.pendingOffset(streamId);
  const worker = dispatcher.take(streamId);
  const groups = [...(worker ? [worker.name] : []), ...dispatcher.superseded.take(streamId)];
  if (worker === undefined && pendingOffset === undefined) return;
  const isAllWanted = entry !== undefined && entry.createdMicros >= dispatcher.subscription.fromMicros;
  const recordsOffset = pendingOffset ?? (isAllWanted ? entry.creation.startOffset : undefined);
  const firstOffset = (dispatcher.subscription.events === "closes" ? worker?.closeOffset : undefined) ?? recordsOffset;
  const missed = (finalEnd?: number) => {
    if (worker === undefined) return Math.max((finalEnd ?? 0) - (firstOffset ?? 0), 0);
    // An older sender stores no end, and leaves the groups that it has counted behind.
    const isCounted = entry === undefined && finalEnd === undefined && worker.progress?.endOffset === undefined;
    return isCounted ? 0 : worker.missed({ firstOffset, finalEnd });
  };
  const hasStart = worker?.progress !== undefined || firstOffset !== undefined;
  dispatcher.orphans.set(streamId, { groups, hasStart, missed });
}

/** Ends the name of a subscription's group on its dead-letter stream. That group outlasts replays from a time. */
const replaySuffix = ".dead";

function isUsed({ streamId, name }: ConsumerName, subscription: Subscription): boolean {
  const { id, replayed } = subscription;
  return name === groupNameOf(subscription) || (name === id + replaySuffix && streamId === replayed?.streamId);
}

function hasUrgentFacts({ courier, subscription, uncountedTrims }: Dispatcher): boolean {
  const isNewlyGone = courier.isGone && subscription.pauseReason === "";
  return isNewlyGone || uncountedTrims > 0 || (courier.moveFailure === undefined) !== (subscription.moveFailure === "");
}
