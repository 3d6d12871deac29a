/**
 * The streams of a node by name, kept in sync with the catalogue.
 * - A creation or deletion takes effect when its record in `_meta` is committed, whichever node appended it. The logs
 *   are created and removed afterwards: `reconcile`, which also runs at startup, removes logs that are not in the
 *   catalogue, and creates the missing ones. In a cluster, no log is created until the catalogue has caught up.
 * - A stream whose lifetime is over can't be found, and its name is free as soon as its deletion is complete.
 * - The draft of a fork holds its name, but only `forks` finds it.
 * - Concurrent requests to create or delete the same stream share one record in `_meta`.
 * @module
 */

import type { CatalogueEvent, CatalogueView, EntryFacts } from "../catalogue/catalogue.ts";
import type { Clock } from "../host/clock.ts";
import type { Limits } from "../model/limits.ts";
import { formerStreamsMax } from "../model/limits.ts";
import { checkNoSecret, checkStreamName, consumersName, isSystemName } from "../model/stream-name.ts";
import type { PrefixDefaults, StreamSettings } from "../model/stream-settings.ts";
import { defaultThresholds, type Thresholds } from "../model/thresholds.ts";
import { withDefaults } from "../model/with-defaults.ts";
import { isExpectedError } from "../replica/replica-errors.ts";
import type { Replicas } from "../replica/replicas.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { type UseFeature, writerTimeouts } from "../wire/features.ts";
import type { Admission } from "./admission.ts";
import { AgreedClock } from "./agreed-clock.ts";
import { auditName, auditSettings } from "./audit-settings.ts";
import type { StreamCapacity } from "./capacity.ts";
import { ChangeListeners } from "./change-listeners.ts";
import { consumerSettings } from "./consumer-settings.ts";
import { Creations, cannotCreate } from "./creations.ts";
import { Expiry } from "./expiry.ts";
import { LeaderChecks } from "./leader-checks.ts";
import { LocalForks } from "./local-forks.ts";
import { LocalLogs, succeeds } from "./local-logs.ts";
import { LocalStream, type StreamArchive } from "./local-stream.ts";
import { type FirstStart, MetaLog, metaGroup, metaName } from "./meta-log.ts";
import { Outages, type OutagesCluster } from "./outages.ts";
import { ProducerShares } from "./producer-shares.ts";
import { RecentBatches } from "./producers.ts";
import { Quotas } from "./quotas/quotas.ts";
import { type Renew, StreamRenewals } from "./renewals.ts";
import { RetentionSchedule } from "./retention-schedule.ts";
import { fillSettings, sameSettings } from "./settings.ts";
import { SortedNames } from "./sorted-names.ts";
import { Stamps } from "./stamps.ts";
import {
  beganElsewhere,
  explainNoSpace,
  nameHasForks,
  nameReserved,
  nodeStopping,
  orDiskFull,
  streamExists,
  streamExpired,
  streamNotFound,
  streamReplaced,
  systemStream,
} from "./stream-errors.ts";
import { type StreamContext, StreamLog } from "./stream-log.ts";
import type {
  CatalogueListener,
  CopyFacts,
  CreationWishes,
  NamedStream,
  NewDraft,
  PageRequest,
  Requester,
  StreamPage,
  Streams,
} from "./types.ts";
import { Usage, type UsageOptions } from "./usage.ts";
import { type Backlog, WriterTimeouts } from "./writer-timeouts.ts";

export interface StreamsOptions extends FirstStart {
  readonly logs: Replicas;
  readonly limits: Limits;
  /** Default settings of a new stream. */
  readonly defaults: StreamSettings;
  /** Whether an append creates a stream that doesn't exist. */
  readonly createOnAppend: boolean;
  readonly clock: Clock;
  /** Interval between two retention checks of a stream. */
  readonly retentionIntervalMs: number;
  /** Called when the streams hold almost as much as `stored_max_bytes` allows. */
  readonly nearLimit: UsageOptions["nearLimit"];
  /** Called if changes to the catalogue can't be applied. The node must exit. */
  readonly broken: (error: unknown) => void;
  readonly useFeature: UseFeature;
  /** See `OutagesOptions`. */
  readonly lastActiveMicros?: number;
  /** Receives a line for the log after a long outage. */
  readonly warn?: (text: string) => void;
  /** Time counts toward writer timeouts, idle lifetimes and retention only while this is true. Default: always. */
  readonly acceptsCalls?: (() => boolean) | undefined;
  readonly backlog?: Backlog | undefined;
  readonly thresholds?: Thresholds | undefined;
  /** Default: no stream is rejected for overload. */
  readonly admission?: Admission;
  /** Default: memory and inodes allow `limits.streamsMax`. */
  readonly capacity?: Pick<StreamCapacity, "limit">;
  /** Default: `clock`, as on a standalone node. */
  readonly time?: Pick<AgreedClock, "now">;
  /** Undefined on a standalone node. */
  readonly cluster?: CatalogueCluster | undefined;
  /** Undefined if this node has no archive. */
  readonly archive?: StreamArchive | undefined;
}

/** What the catalogue needs from the other nodes. */
export interface CatalogueCluster extends OutagesCluster {
  /** Whether this node knows a leader of the catalogue. */
  readonly isLed: () => boolean;
  /** Calls `renew` on the leader of the catalogue. */
  readonly renewAtLeader: Renew;
  /** See `Streams.caughtUp`. */
  readonly caughtUp: () => Promise<void>;
  /** Resolves with the nodes of a stream's voters, once it has a leader. */
  readonly wake: (id: number) => Promise<readonly string[]>;
  /** Whether all nodes can follow a `_meta` that is trimmed. */
  readonly mayTrimCatalogue: () => boolean;
}

/**
 * Opens the catalogue, and the log of every stream in it.
 * @throws {DataFolderError} The catalogue can't be read.
 */
export async function openStreams(options: StreamsOptions): Promise<LocalStreams> {
  const meta = await MetaLog.open(options.logs, options, options.limits);
  await options.logs.prepare(meta.catalogue.streams());
  const streams = new LocalStreams(options, meta);
  try {
    await streams.reconcile();
  } catch (error) {
    streams.stop();
    throw error;
  }
  return streams;
}

/** Delay before retrying to read the catalogue after running out of file handles. */
const readRetryMs = 100;

export class LocalStreams implements Streams<LocalStream> {
  readonly #options: StreamsOptions;
  readonly #meta: MetaLog;
  readonly #context: StreamContext;
  readonly #byName = new Map<string, LocalStream>();
  readonly #names: SortedNames;
  readonly #creations: Creations;
  readonly #retention: RetentionSchedule;
  readonly #expiry: Expiry;
  readonly #leaderChecks: LeaderChecks | undefined;
  readonly #renewals: StreamRenewals;
  readonly #writers: WriterTimeouts;
  readonly #deletions = new Map<number, Promise<void>>();
  readonly #logs: LocalLogs;
  /** Running removals of logs, by stream id. */
  readonly #removals = new Map<number, Promise<void>>();
  readonly #changeListeners = new ChangeListeners();
  readonly forks: LocalForks;
  readonly quotas: Quotas;
  readonly stamps: Stamps;
  readonly outages: Outages;

  constructor(options: StreamsOptions, meta: MetaLog) {
    const { logs, limits, clock, retentionIntervalMs: intervalMs, cluster, archive } = options;
    const time = options.time ?? new AgreedClock({ clock, isStandalone: true, warn: () => {} });
    const failed = (error: unknown) => this.#unexpected(error);
    const thresholds = options.thresholds ?? {
      ...defaultThresholds,
      formerStreamsMax: formerStreamsMax(limits.streamsMax),
    };
    const renewals = new StreamRenewals({ meta, clock, time, failed, renewAtLeader: cluster?.renewAtLeader });
    this.#options = options;
    this.#meta = meta;
    this.#renewals = renewals;
    this.stamps = new Stamps(clock);
    this.#writers = new WriterTimeouts(clock, failed, options.acceptsCalls, options.backlog);
    this.#logs = new LocalLogs({ logs, meta, clock, failed, logOf: (id) => this.byId(id)?.log });
    const streams = () => this.#byName.values();
    const defaultsOf = (name: string) => this.#settingsOf(name, {});
    const { residentMax } = thresholds;
    const peek = (id: number) => this.peek(id);
    this.quotas = new Quotas({ clock, time, peek, residentMax, defaultsOf, catalogue: () => meta.catalogue });
    const { acceptsCalls = () => true, warn = () => {}, lastActiveMicros = 0 } = options;
    const isServing = () => acceptsCalls() && (cluster?.isLed() ?? true);
    this.outages = new Outages({ meta, clock, time, isServing, lastActiveMicros, cluster, warn, failed });
    this.#context = {
      logs,
      limits,
      usage: new Usage({ maxBytes: limits.storedMaxBytes, nearLimit: options.nearLimit }),
      quotas: this.quotas,
      recentBatches: new RecentBatches(),
      producerShares: new ProducerShares(clock),
      idOf: (name) => this.#byName.get(name)?.id,
      segmentStarted: (log) => this.#segmentStarted(log),
      writers: this.#writers,
      replicaAttached: (log) => this.#timeWriter(log),
      replicaLost: (log) => this.#logs.check(log),
      markFactor: async (id) => {
        const change = { kind: "factorMarked", id } as const;
        if (this.catalogue.uses("many_streams")) await (cluster ? cluster.propose(change) : meta.append(change));
      },
      useFeature: options.useFeature,
      renewals,
      time,
      outages: this.outages,
      consumerNodes: () => named(consumersName)?.log.stored.nodes ?? [],
      mayTrimCatalogue: cluster?.mayTrimCatalogue ?? (() => logs.isStandalone),
      confirmCatalogue: cluster?.caughtUp ?? (() => this.caughtUp()),
      archive,
      // The catalogue alone is not enough: this node's copy may lag behind its copy of a stream.
      mayBeArchived: () => archive !== undefined || meta.catalogue.facts.archiveId !== undefined,
      admission: options.admission,
      closedCount: 0,
      isStopped: false,
    };
    const named = (name: string) => this.#byName.get(name);
    this.#creations = new Creations(meta, this.#context, clock, {
      count: () => this.count,
      named,
      thresholds,
      capacity: options.capacity,
    });
    // rule retention-uses-agreed-time: otherwise a leader whose clock is ahead would delete records early
    const nowMicros = () => time.now()?.earliestMicros;
    this.#retention = new RetentionSchedule({ clock, nowMicros, intervalMs, streams, broken: options.broken });
    const remove = async (id: number) => await this.#deleteOnce(this.byId(id));
    const isClosedHere = (id: number) => this.byId(id)?.closed === true;
    const leaderChecks = cluster && new LeaderChecks({ meta, wake: cluster.wake, isClosedHere });
    this.#leaderChecks = leaderChecks;
    this.#expiry = new Expiry({ meta, clock, time, renewals, outages: this.outages, remove, failed, leaderChecks });
    this.forks = new LocalForks({
      meta,
      quotas: this.quotas,
      named,
      reserve: (draft, requester) => this.#reserve(draft, requester),
      remove,
    });
    this.#byName.set(meta.state.name, metaStream(meta, this.#context));
    this.#allowDormancy();
    for (const stored of meta.catalogue.streams()) this.#add(stored);
    this.#names = new SortedNames([...this.#byName.values()].filter(({ log }) => !log.isDraft));
    this.quotas.catalogueChanged();
    meta.follow({
      changed: (events) => this.#changed(events),
      delayed: (retry) => clock.after(readRetryMs, retry),
      broken: options.broken,
    });
  }

  /** Bytes of all batches, including headers and system streams. */
  get storedBytes(): number {
    return this.#context.usage.usedBytes;
  }

  /** Number of streams, not counting system streams. */
  get count(): number {
    const system = [auditName, consumersName].filter((name) => this.#byName.has(name));
    return this.#byName.size - system.length - 1;
  }

  /** What this node has done as a leader since its start. */
  get counts(): { readonly closed: number; readonly expired: number; readonly renewed: number } {
    return { closed: this.#context.closedCount, expired: this.#expiry.count, renewed: this.#renewals.count };
  }

  get defaults(): PrefixDefaults {
    return this.#meta.catalogue.facts.defaults;
  }

  get paused(): ReadonlyMap<number, string> {
    return this.#meta.catalogue.paused;
  }

  /** Renews streams for another node. @throws {NotLeaderError} This node doesn't lead the catalogue. */
  readonly renew: Renew = (ids) => this.#renewals.renewHere(ids);

  /** The log of the catalogue, for its leader's changes. */
  get meta(): Pick<MetaLog, "append" | "chooseVoters" | "deletions" | "batches"> {
    return this.#meta;
  }

  /** The committed catalogue. A checkpoint from another node replaces the object, so don't keep it. */
  get catalogue(): CatalogueView {
    return this.#meta.catalogue;
  }

  /**
   * Completes the deletion of a stream whose log is closed, or that no node can lead any more.
   * @param closedEnd The end offset according to the log's leader. 0 to take that of the local copy.
   * @throws {NotLeaderError} This node doesn't lead the catalogue.
   */
  async endDeletion(id: number, closedEnd = 0): Promise<void> {
    const log = this.byId(id)?.log;
    if (log === undefined) return;
    // A new leader may repeat a deletion. Subscriptions must count it once, and a missing extent would mean "unknown".
    const isCounted = !log.isDraft && !this.#meta.catalogue.hasUncommittedDeletion(id);
    const extent = this.catalogue.uses("push") && {
      ...extentOf(log, closedEnd),
      ...(!isCounted && { endOffset: 0, closed: false }),
    };
    await this.#meta.append({ kind: "deleted", id, ...(extent && { extent }) });
  }

  /** Undefined for a stream without objects. */
  resident(id: number): LocalStream | undefined {
    return this.byId(id);
  }

  /** Creates nothing. Undefined unless this node has a copy of the stream. */
  peek(id: number): CopyFacts | undefined {
    const { replica, isLoaded, closeReason } = this.byId(id)?.log ?? {};
    if (replica === undefined) return undefined;
    const { commit, storage, status } = replica;
    return {
      commit,
      baseOffset: storage.base.offset,
      storedBytes: storage.storedBytes,
      appendTimeMicros: storage.durableEnd.appendTimeMicros,
      leadingTerm: status.leadingTerm,
      close: isLoaded ? (closeReason ?? "open") : "unknown",
    };
  }

  /** Makes the stream resident, so a pass over all streams must use `peek`. */
  byId(group: number): LocalStream | undefined {
    const name = this.#meta.catalogue.stream(group)?.creation.name;
    const stream = name === undefined ? undefined : this.#byName.get(name);
    return stream?.id === group ? stream : undefined;
  }

  /** Resolves once all committed changes of the catalogue are applied on this node. */
  caughtUp(): Promise<void> {
    return this.#meta.reached(this.#meta.replica.commit.index);
  }

  /** Creates and removes logs until they match the catalogue. */
  reconcile(): Promise<void> {
    return this.#logs.reconcile();
  }

  #changed(events: readonly CatalogueEvent[]): void {
    this.#allowDormancy();
    const visible: CatalogueEvent[] = [];
    for (const event of events) {
      const wasDraft = this.#byName.get(event.stream.creation.name)?.log.isDraft;
      // For clients, a fork is created when its draft is completed.
      if (!event.stream.fork?.isDraft) visible.push(wasDraft ? { kind: "created", stream: event.stream } : event);
      this.#apply(event);
      this.#expiry.changed(event);
    }
    this.quotas.catalogueChanged();
    this.#options.logs.known(this.#meta.catalogue.end);
    // Create logs only now: a later event may have deleted the stream, or moved it away.
    for (const { stream } of events) {
      const log = this.byId(stream.id)?.log;
      if (log !== undefined) this.#logs.createIfPlaced(log);
    }
    this.#changeListeners.notify(visible);
  }

  onChange(listener: CatalogueListener, patterns?: readonly string[]): () => void {
    return this.#changeListeners.add(listener, patterns);
  }

  get(name: string, streamId?: number): LocalStream {
    this.#checkServed();
    return this.#find(name, streamId, "stream");
  }

  /** Whether `get` would find the stream. It is cheaper than the error. */
  has(name: string, streamId?: number): boolean {
    this.#checkServed();
    const log = this.#byName.get(name)?.log;
    return log !== undefined && !log.isDraft && !log.hasExpired && (streamId ?? log.stored.id) === log.stored.id;
  }

  /** Whether the log of the catalogue, committed or not, has a stream of this name or forks of one. */
  mentions(name: string): boolean {
    return this.#byName.has(name) || this.hasForks(name) || this.#meta.catalogue.uncommittedNames().includes(name);
  }

  async find(name: string, streamId?: number): Promise<LocalStream> {
    return this.get(name, streamId);
  }

  async getForAppend(
    name: string,
    streamId?: number,
    requester?: Requester,
    given: Partial<StreamSettings> = {},
    wishes: CreationWishes = {},
  ): Promise<LocalStream> {
    this.#checkServed();
    if (isSystemName(name)) throw systemStream(name, "stream", "appended to");
    const mayCreate = this.#options.createOnAppend && streamId === undefined;
    if (mayCreate && isEnding(this.#byName.get(name))) await this.#freeName(name);
    if (mayCreate) checkNoDraft(this.#byName.get(name));
    if (!mayCreate || this.#byName.has(name)) return this.#find(name, streamId, "stream");
    checkStreamName(name, "stream");
    checkNoSecret(name, "stream");
    const creation = this.#creations.get(name) ?? this.#start(name, given, requester, wishes);
    const stream = await creation.stream;
    checkNoDraft(stream);
    return stream;
  }

  /** @param current Fetches the settings of an existing stream. In a cluster, the local settings may be outdated. */
  async create(
    name: string,
    given: Partial<StreamSettings>,
    requester?: Requester,
    wishes: CreationWishes = {},
    current: (existing: LocalStream) => Promise<StreamSettings> = localSettings,
  ): Promise<{ stream: LocalStream; created: boolean }> {
    this.#checkServed();
    checkStreamName(name, "name");
    if (isSystemName(name)) throw systemStream(name, "name", "created");
    if (wishes.unlessForks && this.hasForks(name)) throw nameHasForks(name);
    const asked = this.#settingsOf(name, given);
    const settings = this.quotas.boundsOf(name).settings(asked, given);
    if (isEnding(this.#byName.get(name))) await this.#freeName(name);
    const existing = this.#byName.get(name);
    checkNoDraft(existing);
    const pending = this.#creations.get(name);
    const isNew = existing === undefined && pending === undefined;
    if (isNew) checkNoSecret(name, "name");
    if (existing !== undefined) {
      // Compare with the stream's current settings, which may differ from those it was created with.
      const found = await current(existing).catch((error: unknown) =>
        existing.deleted ? undefined : Promise.reject(error),
      );
      if (found === undefined || isEnding(existing)) return await this.create(name, given, requester, wishes, current);
      if (!this.quotas.boundsOf(name).explains(found, asked, given)) throw streamExists(name, found, settings);
    } else if (pending !== undefined && !sameSettings(pending.settings, settings)) {
      // The other creation may fail. Its error is then thrown here too.
      checkNoDraft(await pending.stream);
      throw streamExists(name, pending.settings, settings);
    }
    const stream = existing ?? (await (pending ?? this.#start(name, given, requester, wishes)).stream);
    checkNoDraft(stream);
    if (wishes.startOffset && wishes.startOffset !== stream.log.stored.creation.startOffset) throw beganElsewhere(name);
    await this.#createLog(stream);
    return { stream, created: isNew };
  }

  #start(name: string, given: Partial<StreamSettings>, requester: Requester | undefined, wishes: CreationWishes) {
    const bounds = this.quotas.boundsOf(name);
    const settings = bounds.settings(this.#settingsOf(name, given), given);
    bounds.checkCreation(given);
    return this.#startUnlessLate(name, settings, requester, wishes);
  }

  /** A request from before a deletion must not bring the stream back, and a late fork must not copy another source. */
  #startUnlessLate(...creation: Parameters<Creations["start"]>) {
    const [name, , requester, wishes] = creation;
    const source = wishes?.draft?.fork.ancestors.slice(0, 1) ?? [];
    this.stamps.check(requester?.stamp, this.get(metaName), name, ...source);
    return this.#creations.start(...creation);
  }

  /** Creates a draft, unless the name is taken. Returns the stream or draft that has the name. */
  async #reserve(draft: NewDraft, requester: Requester | undefined): Promise<LocalStream> {
    const { name, settings } = draft;
    this.#checkServed();
    if (isEnding(this.#byName.get(name))) await this.#freeName(name);
    const stream =
      this.#byName.get(name) ??
      (await (this.#creations.get(name) ?? this.#startUnlessLate(name, settings, requester, { draft })).stream);
    await this.#createLog(stream);
    return stream;
  }

  async #createLog({ name, log }: LocalStream): Promise<void> {
    const what = log.isDraft ? cannotCreate(name) : `Stream "${name}" was created, but its log can't be stored yet`;
    if (this.#options.logs.holds(log.stored)) await orDiskFull(log.createLog(), what, { stream: name });
  }

  hasForks(name: string): boolean {
    const isLiving = (stream: LocalStream | undefined) =>
      stream !== undefined && !stream.log.isDraft && !isEnding(stream);
    if (isLiving(this.#byName.get(name))) return false;
    for (const id of this.#meta.catalogue.descendantsOf(name)) if (isLiving(this.byId(id))) return true;
    return false;
  }

  async delete(name: string, streamId?: number): Promise<number> {
    this.#checkServed();
    if (isSystemName(name)) throw systemStream(name, "name", "deleted");
    // The reconciler completes the deletion of an expired stream by its id.
    const known = this.#byName.get(name);
    const isById = known !== undefined && known.id === streamId && (!known.log.isDraft || known.log.isDeleting);
    const stream = isById ? known : this.#find(name, streamId, "name");
    await this.#deleteOnce(stream);
    return stream.id;
  }

  /** The audit stream. It is created if it doesn't exist. */
  audit(): Promise<LocalStream> {
    return this.#system(auditName, auditSettings);
  }

  cursors(): Promise<LocalStream> {
    return this.#system(consumersName, consumerSettings);
  }

  nameOf(id: number): string | undefined {
    return this.#meta.catalogue.peek(id)?.name;
  }

  entries(): Iterable<EntryFacts> {
    return this.#meta.catalogue.scan();
  }

  isDeleted(id: number): boolean {
    const { catalogue } = this.#meta;
    return id !== metaGroup && id < catalogue.end && catalogue.stream(id) === undefined;
  }

  /** Returns a system stream, and creates it if it doesn't exist. */
  async #system(name: string, settings: StreamSettings): Promise<LocalStream> {
    this.#checkServed();
    const known = this.#byName.get(name);
    const stream = known ?? (await (this.#creations.get(name) ?? this.#creations.begin(name, settings)).stream);
    if (this.#options.logs.holds(stream.log.stored))
      await orDiskFull(stream.log.createLog(), `Cannot create stream "${name}"`, { stream: name });
    return stream;
  }

  async listable(): Promise<void> {}

  list(request: PageRequest): StreamPage<LocalStream> {
    const page = this.names(request);
    const streams = page.streams.flatMap(({ name }) => this.#byName.get(name) ?? []);
    return { ...page, streams: streams.filter(({ log }) => !log.hasExpired) };
  }

  names(request: PageRequest): StreamPage<NamedStream> {
    this.#checkServed();
    return this.#names.page(request);
  }

  /** From now on every call is rejected with `not_ready`. */
  stop(): void {
    this.#context.isStopped = true;
    this.#logs.stop();
    this.#retention.stop();
    this.#expiry.stop();
    this.outages.stop();
    this.#writers.stop();
    this.#renewals.stop();
    this.#meta.stop();
  }

  #allowDormancy(): void {
    // rule dormancy-follows-the-gate: an older node would wait for a leader of every group, and keep campaigning
    if (this.catalogue.uses("many_streams")) this.#options.logs.allowDormancy?.();
    if (!this.catalogue.uses("packed_streams")) return;
    this.#options.logs.allowPacking?.((id) => id === metaGroup || id === this.catalogue.idOf(consumersName));
  }

  #add(stored: StoredStream): LocalStream {
    const stream = new LocalStream(new StreamLog(stored, undefined, this.#context), this.#options.archive);
    this.#byName.set(stream.name, stream);
    // A new stream's log exists if the node restarted before it knew that the creation was committed.
    stream.log.open();
    if (stream.log.replica === undefined) this.#timeWriter(stream.log);
    this.#logs.check(stream.log);
    return stream;
  }

  #timeWriter(log: StreamLog): void {
    if (!log.isSystem && this.catalogue.uses(writerTimeouts)) this.#writers.add(log);
  }

  #segmentStarted(log: StreamLog): void {
    const stream = this.#byName.get(log.name);
    if (stream?.log === log) this.#retention.segmentStarted(stream);
  }

  #find(name: string, streamId: number | undefined, field: string): LocalStream {
    const stream = this.#byName.get(name);
    if (stream === undefined || stream.log.isDraft) {
      checkStreamName(name, field);
      throw streamNotFound(name);
    }
    if (stream.log.hasExpired) throw streamExpired(name);
    if (streamId !== undefined && streamId !== stream.id) throw streamReplaced(name, streamId, stream.id);
    return stream;
  }

  #settingsOf(name: string, given: Partial<StreamSettings>): StreamSettings {
    const { defaults, limits } = this.#options;
    return fillSettings(withDefaults(this.defaults, name, given), defaults, limits);
  }

  /** Deletes the stream that is ending, unless a recovery pauses its expiry first. */
  async #freeName(name: string): Promise<void> {
    const stream = this.#byName.get(name);
    if (stream && this.#leaderChecks?.isNeeded(stream.id, "fixed")) {
      await this.#leaderChecks.confirm(stream.id, "fixed");
      await this.#context.confirmCatalogue();
      if (stream.deleted || !isEnding(stream)) return;
    }
    await this.#deleteOnce(stream);
  }

  /** Joins a deletion that is running. @param stream Undefined if it is deleted already. */
  async #deleteOnce(stream: LocalStream | undefined): Promise<void> {
    if (stream === undefined) return;
    const deletion =
      this.#deletions.get(stream.id) ?? this.#delete(stream).finally(() => this.#deletions.delete(stream.id));
    this.#deletions.set(stream.id, deletion);
    await deletion;
  }

  async #delete(stream: LocalStream): Promise<void> {
    const { id, name } = stream;
    const { logs } = this.#options;
    try {
      // In a cluster, close the log first: its leader may learn of the deletion late. On a standalone node, the
      // deletion in the catalogue is enough.
      // rule close-in-every-cluster: a stream without a placement has a leader, too
      const mustClose = !logs.isStandalone || stream.log.stored.nodes.length > 0;
      let closedEnd = 0;
      // rule only-final-close-skips-deleting: after a recovery, this copy may have a close that the stream has lost
      const isFinal = stream.closed && !this.#meta.catalogue.mayBeRecovered(id);
      if (!mustClose) stream.log.markDeleting(true);
      else if (!isFinal) {
        // Append this only once: a deletion is retried for as long as some of the stream's nodes are down.
        if (!stream.log.stored.isDeleting) await this.#meta.append({ kind: "deleting", id });
        // rule open-stream-needs-its-leader: nodes with an old catalogue would acknowledge appends to it
        if (!stream.closed) closedEnd = await logs.close(id);
      }
      await this.endDeletion(id, closedEnd);
    } catch (error) {
      if (!stream.log.stored.isDeleting) stream.log.markDeleting(false);
      throw explainNoSpace(error, `Cannot delete stream "${name}"`, { stream: name });
    }
    // Without files, the removal frees no space, and waits for another write to the journal.
    if (logs.isStandalone || stream.log.replica?.storage.mayHaveFiles) await this.#removals.get(id);
  }

  /** Applies a change of the catalogue to this node. */
  #apply({ kind, stream: stored }: CatalogueEvent): void {
    const { name } = stored.creation;
    switch (kind) {
      case "created": {
        const stream = this.#add(stored);
        this.quotas.added(stored.id, name);
        this.stamps.changed(name);
        const isRecorded = this.catalogue.facts.uptime !== undefined;
        if (!isRecorded && !stream.log.isSystem && stream.log.createdSettings.retentionAgeS > 0) this.outages.need();
        if (!stream.log.isDraft) this.#names.add(stream);
        return;
      }
      case "changed": {
        const stream = this.#byName.get(name);
        if (stream?.id !== stored.id) return;
        const isCompleted = stream.log.isDraft && !stored.fork?.isDraft;
        if (isCompleted) this.#names.add(stream);
        stream.log.changed(stored);
        if (isCompleted) this.#timeWriter(stream.log);
        this.#logs.check(stream.log);
        return;
      }
      case "deleted": {
        const stream = this.#byName.get(name);
        if (stream?.id !== stored.id) return;
        this.#byName.delete(name);
        this.stamps.changed(name);
        this.quotas.removed(stored.id, name);
        if (!stream.log.isDraft) this.#names.delete(name);
        // The stream is deleted even if its log can't be removed now.
        const removal = succeeds(stream.log.end())
          .then((isRemoved) => (isRemoved ? undefined : this.#logs.removeLater(stored.id)))
          .finally(() => this.#removals.delete(stored.id));
        this.#removals.set(stored.id, removal);
        removal.catch((error: unknown) => this.#unexpected(error));
        return;
      }
    }
  }

  /** Receives the errors of background work that no caller awaits. */
  #unexpected(error: unknown): void {
    if (!this.#context.isStopped && !isExpectedError(error)) this.#options.broken(error);
  }

  #checkServed(): void {
    if (this.#context.isStopped) throw nodeStopping();
  }
}

function metaStream(meta: MetaLog, context: StreamContext): LocalStream {
  const creation = { name: meta.state.name, startOffset: 0, checkpoint: new Uint8Array(0) };
  const stored = { id: metaGroup, createdMicros: meta.createdMicros, creation, nodes: [], isDeleting: false };
  const log = new StreamLog(stored, meta.state, context);
  log.attach(meta.replica);
  return new LocalStream(log);
}

function extentOf(log: StreamLog, closedEnd: number) {
  const { name, stored, replica } = log;
  // After a start, the replica may not have learned its commit index.
  const endOffset = closedEnd || (replica?.storage.durableEnd.offset ?? 0);
  const extent = { name, createdMicros: stored.createdMicros, startOffset: stored.creation.startOffset, endOffset };
  const canTell = replica?.isLoaded && replica.storage.durableEnd.offset >= endOffset;
  return canTell ? { ...extent, closed: log.machine.closedAt !== undefined } : extent;
}

/** Whether a creation must first complete the deletion of this holder of its name. */
function isEnding(stream: LocalStream | undefined): boolean {
  return stream !== undefined && (stream.log.hasExpired || stream.log.isDeleting);
}

function checkNoDraft(stream: LocalStream | undefined): void {
  if (stream?.log.isDraft) throw nameReserved(stream.name);
}

async function localSettings(existing: LocalStream): Promise<StreamSettings> {
  await existing.ready();
  return existing.settings;
}
