/**
 * The streams of a node by name, kept in sync with the catalogue.
 * - A creation or deletion takes effect when its record in `_meta` is committed, whichever node appended it. The logs
 *   are created and removed afterwards: `reconcile`, which also runs at startup, removes logs that are not in the
 *   catalogue, and creates the missing ones. In a cluster, no log is created until the catalogue has caught up.
 * - A stream whose lifetime is over can't be found, and its name is free as soon as its deletion is complete.
 * - The draft of a fork holds its name, but only `forks` finds it.
 * - Only the streams in use have objects (`resident-streams.ts`). A change of the catalogue creates none.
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
import { createdStateOf } from "../replica/checkpoints.ts";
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
import { mayHaveWriter } from "./hints.ts";
import { LeaderChecks } from "./leader-checks.ts";
import { LocalForks } from "./local-forks.ts";
import { LocalLogs, succeeds } from "./local-logs.ts";
import { LocalStream, type StreamArchive } from "./local-stream.ts";
import { type FirstStart, MetaLog, metaGroup, metaName } from "./meta-log.ts";
import { Outages, type OutagesCluster } from "./outages.ts";
import { PackingGate } from "./packing-gate.ts";
import { ProducerShares } from "./producer-shares.ts";
import { RecentBatches } from "./producers.ts";
import { Quotas } from "./quotas/quotas.ts";
import { type Renew, StreamRenewals } from "./renewals.ts";
import { ResidentStreams } from "./resident-streams.ts";
import { retainedStreams } from "./retained-streams.ts";
import { RetentionSchedule } from "./retention-schedule.ts";
import { fillSettings, sameSettings } from "./settings.ts";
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
import { hasExpired, isRecovery, type StreamContext, StreamLog } from "./stream-log.ts";
import { pageOfNames } from "./stream-names.ts";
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
  readonly time?: StreamContext["time"];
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
 * Opens the catalogue, and the logs that must be open.
 * @throws {DataFolderError} The catalogue can't be read.
 */
export async function openStreams(options: StreamsOptions): Promise<LocalStreams> {
  const meta = await MetaLog.open(options.logs, options, options.limits);
  await options.logs.prepare([...options.logs.corruptGroups()].flatMap((id) => meta.catalogue.stream(id) ?? []));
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
/** Beyond this many running removals, the log of a deleted idle stream waits for a pass, and releases no archived piece. */
const removalsMax = 10_000;

export class LocalStreams implements Streams<LocalStream> {
  readonly #options: StreamsOptions;
  readonly #meta: MetaLog;
  readonly #context: StreamContext;
  readonly #residents: ResidentStreams;
  readonly #creations: Creations;
  readonly #packingGate: PackingGate;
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
  /** Whether a stream has objects only while it is in use. */
  #isOnDemand = false;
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
    const { acceptsCalls = () => true, warn = () => {}, lastActiveMicros = 0, backlog } = options;
    this.#writers = new WriterTimeouts({ clock, logOf: (id) => this.#timedLog(id), failed, acceptsCalls, backlog });
    const defaultsOf = (name: string) => this.#settingsOf(name, {});
    const { residentMax } = thresholds;
    const peek = (id: number) => this.peek(id);
    this.quotas = new Quotas({ clock, time, peek, residentMax, defaultsOf, catalogue: () => meta.catalogue });
    const isServing = () => acceptsCalls() && (cluster?.isLed() ?? true);
    this.outages = new Outages({ meta, clock, time, isServing, lastActiveMicros, cluster, warn, failed });
    this.#context = {
      logs,
      limits,
      usage: new Usage({ maxBytes: limits.storedMaxBytes, nearLimit: options.nearLimit }),
      quotas: this.quotas,
      recentBatches: new RecentBatches(),
      producerShares: new ProducerShares(clock),
      idOf: (name) => this.#residents.idOf(name),
      segmentStarted: (log) => this.#segmentStarted(log),
      writers: this.#writers,
      replicaAttached: (log) => {
        this.#logs.check(log.stored.id);
        this.#timeWriter(log);
      },
      replicaLost: (log) => this.#logs.check(log.stored.id),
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
    const residents = new ResidentStreams({ context: this.#context, meta, archive, clock, thresholds });
    this.#residents = residents;
    this.#logs = new LocalLogs({ logs, meta, clock, thresholds, failed, residents, usage: this.#context.usage });
    logs.follow({
      isIdle: (id) => residents.resident(id) === undefined && meta.catalogue.has(id),
      nodesOf: (id) => meta.catalogue.nodesOf(id),
      open: (id) => residents.get(id),
    });
    const named = (name: string) => residents.named(name);
    this.#creations = new Creations(meta, this.#context, clock, {
      count: () => this.count,
      named,
      thresholds,
      capacity: options.capacity,
    });
    this.#packingGate = new PackingGate({
      streams: this,
      streamsMax: limits.streamsMax,
      formerStreamsMax: thresholds.formerStreamsMax,
      clock,
      useFeature: options.useFeature,
      failed,
    });
    // rule retention-uses-agreed-time: otherwise a leader whose clock is ahead would delete records early
    const nowMicros = () => time.now()?.earliestMicros;
    const streams = () => retainedStreams({ context: this.#context, catalogue: meta.catalogue, residents });
    this.#retention = new RetentionSchedule({ clock, nowMicros, intervalMs, streams, broken: options.broken });
    const remove = async (id: number) => await this.#deleteOnce(this.byId(id));
    const isClosedHere = (id: number) => isClosed(this.peek(id));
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
    const catalogueStream = residents.add(metaStream(meta, this.#context));
    this.#allowDormancy();
    for (const name of [auditName, consumersName]) named(name);
    for (const { id } of meta.catalogue.scan()) this.#add(id);
    this.quotas.catalogueChanged();
    meta.follow({
      changed: (events) => this.#changed(events),
      segmentStarted: () => this.#retention.segmentStarted(catalogueStream),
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
    const system = [auditName, consumersName].filter((name) => this.#residents.idOf(name) !== undefined);
    return this.catalogue.size - system.length;
  }

  /** The streams that have objects. */
  get residents(): Pick<ResidentStreams, "size" | "counts" | "archivedBytesOf" | "mayBeArchived"> {
    return this.#residents;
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

  /** The committed catalogue. */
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
    return id === metaGroup ? undefined : this.#residents.resident(id);
  }

  /** Creates nothing. Undefined unless this node has a copy of the stream. */
  peek(id: number): CopyFacts | undefined {
    return id === metaGroup ? undefined : this.#residents.peek(id);
  }

  /** Makes the stream resident, so a pass over all streams must use `peek`. */
  byId(id: number): LocalStream | undefined {
    return id === metaGroup ? undefined : this.#residents.get(id);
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
      const wasDraft = event.kind === "changed" && event.before.fork?.isDraft;
      // For clients, a fork is created when its draft is completed.
      if (!event.stream.fork?.isDraft) visible.push(wasDraft ? { kind: "created", stream: event.stream } : event);
      this.#apply(event);
      this.#expiry.changed(event);
    }
    this.quotas.catalogueChanged();
    this.#options.logs.known(this.#meta.catalogue.end);
    // Create logs only now: a later event may have deleted the stream, or moved it away.
    for (const { stream } of events) this.#logs.createIfPlaced(stream.id);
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
    const id = this.#residents.idOf(name);
    if (id === undefined || (streamId ?? id) !== id) return false;
    const entry = this.#residents.resident(id)?.log.stored ?? this.catalogue.peek(id);
    return entry !== undefined && !entry.fork?.isDraft && !hasExpired(entry, this.#context.time);
  }

  /** Whether the log of the catalogue, committed or not, has a stream of this name or forks of one. */
  mentions(name: string): boolean {
    const isTaken = this.#residents.idOf(name) !== undefined;
    return isTaken || this.hasForks(name) || this.#meta.catalogue.uncommittedNames().includes(name);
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
    if (mayCreate && isEnding(this.#residents.named(name))) await this.#freeName(name);
    if (mayCreate) checkNoDraft(this.#residents.named(name));
    if (!mayCreate || this.#residents.named(name)) return this.#find(name, streamId, "stream");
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
    if (isEnding(this.#residents.named(name))) await this.#freeName(name);
    const existing = this.#residents.named(name);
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
    if (isEnding(this.#residents.named(name))) await this.#freeName(name);
    const stream =
      this.#residents.named(name) ??
      (await (this.#creations.get(name) ?? this.#startUnlessLate(name, settings, requester, { draft })).stream);
    await this.#createLog(stream);
    return stream;
  }

  async #createLog({ name, log }: LocalStream): Promise<void> {
    const what = log.isDraft ? cannotCreate(name) : `Stream "${name}" was created, but its log can't be stored yet`;
    if (this.#options.logs.holds(log.stored)) await orDiskFull(log.createLog(), what, { stream: name });
  }

  hasForks(name: string): boolean {
    const isLiving = (id: number | undefined) => {
      const entry = id === undefined ? undefined : this.catalogue.peek(id);
      if (entry === undefined || entry.fork?.isDraft || this.resident(entry.id)?.log.isDeleting) return false;
      return !entry.isDeleting && !hasExpired(entry, this.#context.time);
    };
    if (isLiving(this.#residents.idOf(name))) return false;
    for (const id of this.#meta.catalogue.descendantsOf(name)) if (isLiving(id)) return true;
    return false;
  }

  async delete(name: string, streamId?: number): Promise<number> {
    this.#checkServed();
    if (isSystemName(name)) throw systemStream(name, "name", "deleted");
    // The reconciler completes the deletion of an expired stream by its id.
    const known = this.#residents.named(name);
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

  keptUntilMicrosOf(id: number): number | undefined {
    const entry = this.#meta.catalogue.peek(id);
    return entry && this.outages.keptUntilMicros(entry);
  }

  entries(): Iterable<EntryFacts> {
    return this.#meta.catalogue.scan();
  }

  isDeleted(id: number): boolean {
    const { catalogue } = this.#meta;
    return id !== metaGroup && id < catalogue.end && !catalogue.has(id);
  }

  /** Returns a system stream, and creates it if it doesn't exist. */
  async #system(name: string, settings: StreamSettings): Promise<LocalStream> {
    this.#checkServed();
    const known = this.#residents.named(name);
    const stream = known ?? (await (this.#creations.get(name) ?? this.#creations.begin(name, settings)).stream);
    if (this.#options.logs.holds(stream.log.stored))
      await orDiskFull(stream.log.createLog(), `Cannot create stream "${name}"`, { stream: name });
    return stream;
  }

  async listable(): Promise<void> {}

  list(request: PageRequest): StreamPage<LocalStream> {
    const page = this.names(request);
    return { ...page, streams: page.streams.flatMap(({ id }) => this.#residents.get(id) ?? []) };
  }

  names(request: PageRequest): StreamPage<NamedStream> {
    this.#checkServed();
    return pageOfNames(this.catalogue, request, (entry) => hasExpired(entry, this.#context.time));
  }

  countNames(prefix: string): number {
    return this.catalogue.countNames(prefix);
  }

  *newestNames(endId: number): Iterable<NamedStream | undefined> {
    this.#checkServed();
    for (const entry of this.catalogue.newestFirst(endId)) {
      const isListed = !entry.fork?.isDraft && !isSystemName(entry.name) && !hasExpired(entry, this.#context.time);
      // An entry loses its name when it is deleted, and the caller may keep the result.
      yield isListed ? { id: entry.id, name: entry.name } : undefined;
    }
  }

  /** From now on every call is rejected with `not_ready`. */
  stop(): void {
    this.#context.isStopped = true;
    this.#logs.stop();
    this.#residents.stop();
    this.#retention.stop();
    this.#expiry.stop();
    this.#packingGate.stop();
    this.outages.stop();
    this.#writers.stop();
    this.#renewals.stop();
    this.#meta.stop();
  }

  #allowDormancy(): void {
    const { logs } = this.#options;
    this.#packingGate.check();
    // rule dormancy-follows-the-gate: an older node would wait for a leader of every group, and keep campaigning
    if (this.catalogue.uses("many_streams")) logs.allowDormancy?.();
    if (this.catalogue.uses("packed_streams"))
      logs.allowPacking?.((id) => id === metaGroup || id === this.catalogue.idOf(consumersName));
    if (this.#isOnDemand || !(logs.isStandalone || this.catalogue.uses("many_streams"))) return;
    this.#isOnDemand = true;
    this.#residents.allowDrops();
  }

  /** Takes note of a stream at the start, or after its creation. */
  #add(id: number): void {
    const { logs } = this.#options;
    // A new stream's log exists if the node restarted before it knew that the creation was committed.
    const idle = this.#isOnDemand && this.resident(id) === undefined ? logs.idle(id) : undefined;
    // A corrupt log must not count as absent while it waits for its rebuild.
    const mustOpen = idle === undefined && (!this.#isOnDemand || logs.peek(id)?.corruption !== undefined);
    const log = (mustOpen ? this.byId(id) : this.resident(id))?.log;
    this.#logs.check(id);
    if (log !== undefined) {
      if (log.replica === undefined) this.#timeWriter(log);
    } else if (idle ? mayHaveWriter(idle.hints) : logs.isStandalone) {
      // rule idle-writer-is-timed: a stream that was open before the start would never be closed
      if (this.catalogue.uses(writerTimeouts)) this.#writers.addIdle(id);
    }
  }

  /** See `WriterTimeoutsOptions.logOf`. */
  #timedLog(id: number): StreamLog | undefined {
    const stored = this.catalogue.stream(id);
    const hasTimeout = stored !== undefined && createdStateOf(stored.creation).settings.writerTimeoutS > 0;
    return hasTimeout ? this.byId(id)?.log : undefined;
  }

  #timeWriter(log: StreamLog): void {
    if (!log.isSystem && this.catalogue.uses(writerTimeouts)) this.#writers.add(log);
  }

  #segmentStarted(log: StreamLog): void {
    const stream = this.#residents.resident(log.stored.id);
    if (stream?.log === log) this.#retention.segmentStarted(stream);
  }

  #find(name: string, streamId: number | undefined, field: string): LocalStream {
    const stream = this.#residents.named(name);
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
    const stream = this.#residents.named(name);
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
      this.#deletions.get(stream.id) ??
      stream.log.pinned(this.#delete(stream)).finally(() => this.#deletions.delete(stream.id));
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
      // A close spares the stream an election, and its subscriptions must learn of it.
      if (!stream.isLoaded && isClosed(this.peek(id))) await stream.ready().catch(() => {});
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
  #apply(event: CatalogueEvent): void {
    const { id, creation } = event.stream;
    const { name } = creation;
    switch (event.kind) {
      case "created": {
        // The client of a standalone node is about to use its stream.
        if (isSystemName(name) || this.#options.logs.isStandalone) this.byId(id);
        this.#add(id);
        this.quotas.added(id, name);
        this.stamps.changed(name);
        const mayNeedUptime = this.catalogue.facts.uptime === undefined && !isSystemName(name);
        if (mayNeedUptime && createdStateOf(creation).settings.retentionAgeS > 0) this.outages.need();
        return;
      }
      case "changed": {
        const { stream: stored, before } = event;
        const log = this.resident(id)?.log;
        if (log) log.changed(stored, before);
        else if (isRecovery(before, stored)) this.#residents.recovered(id);
        const isCompleted = before.fork?.isDraft && !stored.fork?.isDraft;
        if (isCompleted && log) this.#timeWriter(log);
        if (isCompleted && !log) this.#add(id);
        else this.#logs.check(id);
        return;
      }
      case "deleted":
        this.#removeLog(event.stream);
        this.stamps.changed(name);
        this.quotas.removed(id, name);
        return;
    }
  }

  #removeLog(stored: StoredStream): void {
    const { id } = stored;
    const isHere = this.#options.logs.isHere(id);
    const opens = isHere && this.#removals.size < removalsMax;
    const log = (this.resident(id) ?? (opens ? this.#residents.open(stored) : undefined))?.log;
    this.#residents.remove(stored);
    this.#logs.forget(id);
    if (log === undefined) {
      if (isHere) this.#logs.removeLater(id);
      return;
    }
    // The stream is deleted even if its log can't be removed now.
    const removal = succeeds(log.end())
      .then((isRemoved) => (isRemoved ? undefined : this.#logs.removeLater(id)))
      .finally(() => this.#removals.delete(id));
    this.#removals.set(id, removal);
    removal.catch((error: unknown) => this.#unexpected(error));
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

function isClosed(copy: CopyFacts | undefined): boolean {
  return copy !== undefined && copy.close !== "open" && copy.close !== "unknown";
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
