/**
 * One stream on this node, as used by the request handlers. They may keep it for as long as they like: if the stream's
 * objects are dropped meanwhile, it fetches new ones. Each method pins them while it runs.
 * See also: appends (`append-records.ts`), trims, settings and fences (`stream-changes.ts`), the records of a read
 * (`slices.ts`), archived records (`archived-log.ts`), the lifecycle (`stream-log.ts`), all streams (`local-streams.ts`).
 * @module
 */

import { sameBytes } from "../base/bytes.ts";
import { type ArchivePage, type EvictedEnd, endOf, keptStartOf } from "../model/archive-list.ts";
import type { StoredBatch } from "../model/batch.ts";
import { type Branch, noBranches } from "../model/branch.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { TailraceError } from "../model/errors.ts";
import type { NewSnapshot, Snapshot, SnapshotPointer } from "../model/snapshot.ts";
import type { StreamSettings, VersionedSettings } from "../model/stream-settings.ts";
import type { Replica } from "../replica/replica.ts";
import { controlKinds, type StateChange } from "../wire/control-kinds.ts";
import { appendRecords } from "./append-records.ts";
import { ArchivedLog, type ArchiveReads, archivedPartOf, checkBaseExplained, gapOf } from "./archived-log.ts";
import { saveHints } from "./hints.ts";
import type { RetainedStream } from "./retention-schedule.ts";
import { readSlices } from "./slices.ts";
import { readSnapshot } from "./snapshots.ts";
import { StreamChanges } from "./stream-changes.ts";
import { belowLogStart, HistoryUnknownError, notStored, pastEnd } from "./stream-errors.ts";
import type { StreamLog } from "./stream-log.ts";
import type {
  AppendOptions,
  AppendResult,
  BatchRange,
  LocalRequest,
  LogExtent,
  PageRange,
  ReadNeeds,
  ReadRequest,
  ReadResult,
  Receipt,
  Start,
  Stream,
  StreamDescription,
  TrimOptions,
  Watcher,
} from "./types.ts";

/** Position of a log that doesn't exist yet. */
const emptyPosition = { index: 0, offset: 0, digest: new Uint8Array(32) };

const nothingHeld = () => {};
/** A read of a cached piece takes less than this. */
const cachedReadMaxMs = 5;

/** The archive of a node, as its streams use it. */
export interface StreamArchive extends ArchiveReads {
  /** Whether the stream's leader may have something to do. Reads nothing. The state machine must be loaded. */
  isDue(stream: LocalStream, nowMicros: number | undefined): boolean;
  /** When `isDue` becomes true, if the log doesn't change. 0 if no pass has found that out. */
  dueMicros(stream: LocalStream): number;
  /** Does that work in the background. @param stream The resident one. */
  schedule(stream: LocalStream): void;
}

/** The facts that only a loaded state machine has. */
type LoadedFacts = Pick<Stream, "settings" | "logStart" | "closeReason" | "snapshotPointer" | "evicted">;

export class LocalStream implements Stream, RetainedStream {
  readonly name: string;
  readonly id: number;
  readonly #archive: StreamArchive | undefined;
  readonly #reopen: ((id: number) => LocalStream | undefined) | undefined;
  #log: StreamLog;
  #changes: StreamChanges;
  /** From when the objects were last dropped. A caller that has awaited `ready` expects these facts to be known. */
  #dropped: LoadedFacts | undefined;

  /** @param reopen Returns the resident stream, or undefined after its deletion. */
  constructor(log: StreamLog, archive?: StreamArchive, reopen?: (id: number) => LocalStream | undefined) {
    this.name = log.name;
    this.id = log.stored.id;
    this.#archive = archive;
    this.#reopen = reopen;
    this.#log = log;
    this.#changes = new StreamChanges(log);
  }

  /** Must not be kept across an `await`, unless it is pinned. */
  get log(): StreamLog {
    if (this.#log.isDropped && !this.#log.isDeleted) this.#fetch();
    return this.#log;
  }

  get changes(): StreamChanges {
    void this.log;
    return this.#changes;
  }

  #fetch(): void {
    // rule dropped-stream-has-one-successor: two sets of objects would each append to the log
    const resident = this.#reopen?.(this.id);
    if (resident === undefined) this.#log.markDeleted();
    else [this.#log, this.#changes] = [resident.#log, resident.#changes];
  }

  /** Drops the objects of a stream that is not in use. */
  drop(): void {
    if (this.isLoaded) {
      const { settings, logStart, closeReason, snapshotPointer, evicted } = this;
      this.#dropped = { settings, logStart, closeReason, snapshotPointer, evicted };
    }
    this.recount();
    this.#log.drop();
  }

  /** Undefined while the log knows at least as much. */
  get #lastLoaded(): LoadedFacts | undefined {
    return this.#dropped && this.log.replica?.isLoaded === false ? this.#dropped : undefined;
  }

  get settings(): VersionedSettings {
    return (this.#lastLoaded ?? this.log.machine.facts).settings;
  }

  get endMicros(): number {
    return this.log.stored.lifetime?.expiresAtMicros ?? 0;
  }

  get branches(): readonly Branch[] {
    return this.log.stored.branches ?? noBranches;
  }

  get logStart(): number {
    return Math.max(this.log.logStart, this.#lastLoaded?.logStart ?? 0);
  }

  get highWatermark(): number {
    return this.log.highWatermark;
  }

  get deleted(): boolean {
    return this.log.isDeleted;
  }

  get closed(): boolean {
    return this.closeReason !== undefined;
  }

  get closeReason(): CloseReason | undefined {
    return (this.#lastLoaded ?? this.log).closeReason;
  }

  get lagMs(): number | undefined {
    const { replica } = this.log;
    return replica === undefined ? 0 : replica.lagMs;
  }

  ready(): Promise<void> {
    return this.log.ready();
  }

  confirm(): Promise<void> {
    return this.#pinned(async () => {
      await this.log.ready();
      await this.log.replica?.confirm();
      await this.log.ready();
    });
  }

  append(payload: Uint8Array, options?: AppendOptions & { readonly producer?: undefined }): Promise<Receipt>;
  append(payload: Uint8Array, options: AppendOptions): Promise<AppendResult>;
  append(payload: Uint8Array, options: AppendOptions = {}): Promise<AppendResult> {
    const appended = this.log.pinned(appendRecords(this.log, payload, options));
    this.log.context.writers.appending(this.log, appended);
    return appended;
  }

  keepAlive(fence?: Uint8Array): Promise<void> {
    return this.#pinned(async () => {
      if (fence) await this.log.ready();
      if (!fence || sameBytes(fence, this.log.machine.latestFacts.fence)) this.log.context.writers.heard(this.log);
      await this.confirm();
      // A close may be on its way. The caller must not take the stream for open.
      const { closedAt } = this.log.machine;
      if (closedAt !== undefined) await this.log.replica?.whenCommitted(closedAt);
    });
  }

  fence(token: Uint8Array): Promise<number> {
    this.log.context.writers.heard(this.log);
    // Otherwise a writer could fill the disk with fences.
    return this.log.context.quotas.admit(this.id, token.length, (overQuota) =>
      overQuota ? Promise.reject(overQuota) : this.change(controlKinds.fence, token),
    );
  }

  change<Value>(kind: StateChange<Value>, value: Value): Promise<number> {
    return this.changes.change(kind, value);
  }

  trim(offset: number, options?: TrimOptions): Promise<number> {
    return this.changes.trim(offset, options);
  }

  get leadingTerm(): number | undefined {
    return this.log.replica?.status.leadingTerm;
  }

  get snapshotPointer(): SnapshotPointer | undefined {
    return (this.#lastLoaded ?? this.log).snapshotPointer;
  }

  setSnapshot(snapshot: NewSnapshot): Promise<SnapshotPointer> {
    return this.changes.setSnapshot(snapshot);
  }

  readSnapshot(): Promise<Snapshot | undefined> {
    return this.log.pinned(readSnapshot(this));
  }

  update(given: Partial<StreamSettings>, expectedVersion?: number): Promise<void> {
    return this.changes.update(given, expectedVersion);
  }

  get isLoaded(): boolean {
    return this.log.isLoaded;
  }

  get isLedElsewhere(): boolean {
    const { replica, stored, context } = this.log;
    const kind = replica?.status.leadership.kind;
    if (kind === "here" || kind === "elsewhere") return kind === "elsewhere";
    // Followers stay awake for a while after their leader has fallen asleep, which it does during a long upload. If they
    // took over, each upload would be overtaken by the next.
    return replica?.status.isOnDemand === true && context.logs.isLeftToOthers?.(stored) === true;
  }

  isRetentionDue(nowMicros: number | undefined): boolean {
    return this.log.retention.isDue(nowMicros) || this.#archive?.isDue(this, nowMicros) === true;
  }

  recount(): void {
    const { log } = this;
    if (log.isDeleted) return;
    log.recount();
    if (!log.isLoaded || log.isSystem) return;
    saveHints(log, Math.min(log.retention.dueMicros, this.#archive?.dueMicros(this) ?? Number.POSITIVE_INFINITY));
  }

  retain(nowMicros: number | undefined): Promise<void> {
    return this.#pinned(async () => {
      const archive = this.#archive;
      try {
        if (archive === undefined || this.log.retention.isDue(nowMicros)) await this.changes.retain(nowMicros);
      } finally {
        if (archive?.isDue(this, nowMicros)) archive.schedule(this.#reopen?.(this.id) ?? this);
      }
    });
  }

  readPatienceMs(offset: number, read?: ReadNeeds): number | undefined {
    const { replica, context } = this.log;
    if (replica === undefined || !context.mayBeArchived()) return undefined;
    const { base } = replica.storage;
    if (offset > base.offset) return undefined;
    const needsControls = read?.controlBatches && (read.startIndex ?? 0) < base.index;
    const needsDigest = read?.isChecked && offset > this.logStart && this.evicted?.offset !== offset;
    return offset < base.offset || needsControls || needsDigest ? cachedReadMaxMs : undefined;
  }

  get evicted(): EvictedEnd | undefined {
    return (this.#lastLoaded ?? this.log.machine.facts).evicted;
  }

  localBytesFrom(offset: number): number {
    const { replica } = this.log;
    const isStored = replica !== undefined && offset >= replica.storage.base.offset;
    return isStored ? replica.storage.storedBytes : Number.POSITIVE_INFINITY;
  }

  read(request: ReadRequest): Promise<ReadResult> {
    return this.#pinned(async () => {
      const baseIndex = this.log.replica?.storage.base.index;
      await this.log.ready();
      await this.#checkStart(request.startOffset);
      return this.#read(request, baseIndex);
    });
  }

  resolve(start: Start): Promise<number> {
    return this.#pinned(async () => {
      await this.log.ready();
      switch (start.at) {
        case "earliest":
          checkBaseExplained(this.log);
          return this.logStart;
        case "latest":
          return this.highWatermark;
        case "before_end":
          return Math.max(this.logStart, this.highWatermark - start.count);
        case "offset":
          await this.#checkStart(start.offset);
          return start.offset;
        case "time": {
          const { replica } = this.log;
          if (replica === undefined) return this.logStart;
          const { offset } = await this.log.unlessDeleted(this.#whole(replica).findTime(start.micros));
          return Math.max(this.logStart, offset);
        }
      }
    });
  }

  watch(listener: Watcher): () => void {
    return this.log.watchers.add(listener);
  }

  use(forMs?: number): void {
    this.log.context.renewals.use(this.id, forMs);
  }

  hold(): () => void {
    return this.log.stored.lifetime === undefined ? nothingHeld : this.log.context.renewals.hold(this.id);
  }

  atLeader<T>({ here }: LocalRequest<T>): Promise<T> {
    return here(this);
  }

  atHolder<T>({ here }: LocalRequest<T>): Promise<T> {
    return here(this);
  }

  describe(): Promise<StreamDescription> {
    return this.#pinned(async () => {
      const { log } = this;
      await log.ready();
      const committed = (await log.replica?.commitPosition()) ?? emptyPosition;
      const { logStart, highWatermark, closeReason, snapshotPointer: snapshot } = this;
      const storedBytes = log.replica?.storage.storedBytes ?? 0;
      let times: Pick<StreamDescription, "firstAppendTimeMicros" | "lastAppendTimeMicros"> = {};
      if (highWatermark > logStart) {
        try {
          // Until the leader has shortened the list after a trim, the time in the list is that of an earlier record.
          const listed =
            logStart < (log.replica?.storage.base.offset ?? 0) ? log.machine.facts.archive?.first : undefined;
          const firstAppendTimeMicros = listed?.appendTimeMicros ?? (await log.times.of(logStart));
          times = { firstAppendTimeMicros, lastAppendTimeMicros: await log.times.of(highWatermark - 1) };
        } catch (error) {
          // The stream was trimmed in the meantime: describe it again.
          await log.ready();
          if (this.logStart > logStart) return await this.describe();
          // A corrupt stream is described as far as possible.
          const isDamaged = error instanceof TailraceError && error.reason === "damaged";
          if (!isDamaged && !(error instanceof HistoryUnknownError)) throw error;
        }
      }
      const archive = archivedPartOf(log);
      const { branches, isRetentionPaused } = log.stored;
      const keptUntilMicros = log.context.outages.keptUntilMicros(log.stored);
      return {
        name: this.name,
        id: this.id,
        createdMicros: log.stored.createdMicros,
        settings: this.settings,
        logStart,
        highWatermark,
        ...times,
        storedBytes,
        digest: committed.digest,
        nextIndex: committed.index,
        state: this.#state(),
        fence: log.machine.facts.fence,
        closeReason,
        ...(keptUntilMicros === undefined ? {} : { keptUntilMicros }),
        ...(branches && { branches }),
        ...(isRetentionPaused && { isRetentionPaused }),
        ...(archive && { archive }),
        ...(snapshot && { snapshot }),
      };
    });
  }

  extent(): Promise<LogExtent> {
    return this.#pinned(async () => {
      await this.log.ready();
      const { replica } = this.log;
      replica?.storage.rejectIfIncomplete("find the end of");
      // Read the log's base (its first stored batch) before its end, so that the returned range includes the trim batch
      // that set this base.
      const baseIndex = replica?.storage.base.index ?? 0;
      checkBaseExplained(this.log);
      const { archive, logStart } = this.log.machine.facts;
      if (archive !== undefined) await replica?.commitApplied();
      const end = (await replica?.commitPosition()) ?? emptyPosition;
      if (this.log.machine.facts.archive !== archive) return await this.extent();
      const segments = replica?.storage.segmentSizes().filter(({ firstIndex }) => firstIndex < end.index) ?? [];
      const kept = archive?.first !== undefined && endOf(archive).offset > logStart ? archive : undefined;
      const gap = gapOf(this.log);
      return {
        baseIndex,
        storedBytes: replica?.storage.storedBytes ?? 0,
        segments,
        archive: kept,
        ...(gap && { gap }),
        ...end,
      };
    });
  }

  readPage(range: PageRange): Promise<ArchivePage> {
    return this.#pinned(async () => {
      await this.log.ready();
      const { replica } = this.log;
      const page = replica && (await this.log.unlessDeleted(new ArchivedLog(this.log, replica).page(range)));
      const { logStart, highWatermark: nextOffset } = this;
      if (page === undefined) throw notStored(this.name, range.startIndex, { logStart, nextOffset });
      return page;
    });
  }

  readLog({ startIndex, endIndex, maxBytes }: BatchRange): Promise<readonly StoredBatch[]> {
    return this.#pinned(async () => {
      await this.log.ready();
      // The state machine learns of a commit before `commit` has moved.
      if (endIndex > (this.log.replica?.commit.index ?? 0)) await this.log.replica?.commitApplied();
      if (endIndex > (this.log.replica?.commit.index ?? 0)) await this.confirm();
      const { replica } = this.log;
      if (replica === undefined) return [];
      const checkStored = () => {
        const { logStart, highWatermark: nextOffset } = this;
        if (startIndex >= replica.storage.base.index) return;
        checkBaseExplained(this.log);
        const { archive } = this.log.machine.facts;
        const isArchived = archive && startIndex >= keptStartOf(archive).index && startIndex < endOf(archive).index;
        if (!isArchived) throw notStored(this.name, startIndex, { logStart, nextOffset });
      };
      checkStored();
      const belowIndex = Math.min(endIndex, replica.commit.index);
      if (startIndex >= belowIndex) return [];
      // A trim may drop files during the read. The read's result or error is then replaced by `below_log_start`.
      return await this.log.unlessDeleted(
        this.#whole(replica)
          .read({ from: { index: startIndex }, belowIndex, maxBytes })
          .finally(checkStored),
      );
    });
  }

  #pinned<T>(work: () => Promise<T>): Promise<T> {
    return this.log.pinned(work());
  }

  /** The log with its archived part. */
  #whole(replica: Replica): Pick<Replica, "commit" | "read" | "findTime"> {
    return this.log.context.mayBeArchived() ? new ArchivedLog(this.log, replica) : replica;
  }

  #state(): StreamDescription["state"] {
    if (this.log.isDeleting || this.log.isDeleted) return "deleting";
    return this.log.replica?.isCorrupt ? "read_only" : "normal";
  }

  /** @param baseIndex Index of the log's first stored batch when the request began. A trim changes it. */
  async #read(request: ReadRequest, baseIndex: number | undefined): Promise<ReadResult> {
    const { replica } = this.log;
    if (replica === undefined) return { batches: [], nextOffset: request.startOffset };
    try {
      const read = this.log.context.mayBeArchived()
        ? new ArchivedLog(this.log, replica).slices(request)
        : readSlices(replica, request);
      return await this.log.unlessDeleted(read);
    } finally {
      // A trim may have dropped files during the read. The read's result or error is then replaced by
      // `below_log_start`.
      if (replica.storage.base.index !== baseIndex) await this.log.ready();
      if (request.startOffset < this.logStart && !this.deleted) this.#checkOffset(request.startOffset);
    }
  }

  /** Checks a start offset. This node may lag, so it catches up with the leader before it reports `past_end`. */
  async #checkStart(offset: number): Promise<void> {
    if (offset > this.highWatermark) await this.confirm();
    this.#checkOffset(offset);
  }

  #checkOffset(offset: number): void {
    const { logStart, highWatermark } = this;
    if (offset < logStart) throw belowLogStart(this.name, offset, { logStart, nextOffset: highWatermark });
    if (offset <= highWatermark) return;
    // A corrupt log may seem to end early.
    if (this.log.replica?.isCorrupt) this.log.replica.storage.rejectIfIncomplete("find the end of");
    throw pastEnd(this, offset);
  }
}
