/**
 * Applies one stream's control batches: trims, retention, evictions, settings changes, fences and snapshots. They run one
 * at a time, in the order of the calls, so that each sees the result of the one before it. None waits for the archive.
 * @module
 */

import { createHash } from "node:crypto";
import { present } from "../base/assert.ts";
import { type ArchiveList, type EvictedEnd, endOf } from "../model/archive-list.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import type { NewSnapshot, SnapshotPointer } from "../model/snapshot.ts";
import { consumersName } from "../model/stream-name.ts";
import { type StreamSettings, settingsInUse } from "../model/stream-settings.ts";
import type { Replica } from "../replica/replica.ts";
import { isCorruption, NotLeaderError, RejectedError } from "../replica/replica-errors.ts";
import type { AppendedBatch, Proposal } from "../replica/types.ts";
import { controlKinds, type StateChange, type StoredTrim } from "../wire/control-kinds.ts";
import { featuresOf } from "../wire/features.ts";
import { offsetOf } from "./retention.ts";
import { changeSettings, sameSettings } from "./settings.ts";
import { readSlices } from "./slices.ts";
import { admitSnapshot, checkSnapshotOffset, isStored, trimKeepingSnapshot } from "./snapshots.ts";
import { explainNoSpace, orDiskFull, settingsChanged, systemStream, trimPastEnd } from "./stream-errors.ts";
import type { StreamLog } from "./stream-log.ts";
import type { TrimOptions } from "./types.ts";

/**
 * A trim of all records also removes the active segment if it has at least this size. A smaller segment is kept,
 * because starting a new one costs as much as ten trims, unless it counts against a quota or the trim drops a snapshot.
 * Retention removes it later.
 */
const emptiedSegmentMinBytes = 1 << 20;
/** A snapshot begins a new segment if the active one has this size, so that a later trim can remove that one. */
const snapshotSegmentMinBytes = 1 << 20;
/** This fraction of a quota is enough too. Without a minimum, tiny snapshots would each take a file. */
const snapshotSegmentQuotaShare = 1 / 64;
/** An emptied log has a checkpoint and two trims. */
const emptiedLogBatches = 3;
/** Changes of settings and small trims may lead to free space, but each one grows the log. */
const changesOverQuotaMax = 100;

export class StreamChanges {
  readonly #log: StreamLog;
  #last: Promise<unknown> | undefined;
  #changesOverQuota = 0;

  constructor(log: StreamLog) {
    this.#log = log;
  }

  /** Trims the stream. Resolves with the new log start, after the trimmed files are removed. */
  async trim(offset: number, { bySystem, dropSnapshot = false }: TrimOptions = {}): Promise<number> {
    if (!bySystem) this.#checkNotSystem(controlKinds.trim);
    return await this.#serialized(() => this.#trim(offset, dropSnapshot));
  }

  async setSnapshot(snapshot: NewSnapshot): Promise<SnapshotPointer> {
    this.#checkNotSystem(controlKinds.snapshot);
    return await this.#serialized(() => this.#setSnapshot(snapshot));
  }

  async update(given: Partial<StreamSettings>, expectedVersion: number | undefined): Promise<void> {
    const { name, isCatalogue } = this.#log;
    // The settings of these streams are fixed. In `_consumers`, retention would remove cursors that are in use.
    if (isCatalogue || name === consumersName) throw systemStream(name, "name", controlKinds.settings.words.participle);
    await this.#serialized(() => this.#update(given, expectedVersion));
  }

  /** Removes the records that the settings don't retain at `nowMicros`. */
  retain(nowMicros: number | undefined): Promise<void> {
    return this.#serialized(() => this.#retain(nowMicros), false);
  }

  /** Appends a batch whose content doesn't depend on the state. Resolves with the offset of the next record. */
  async change<Value>(kind: StateChange<Value>, value: Value): Promise<number> {
    this.#checkNotSystem(kind);
    const { baseOffset } = await this.#serialized(() => this.#createAndAppend(kind, value), false);
    return baseOffset;
  }

  /** Replaces the list of archived pieces. Has no effect unless `list` has the next version. */
  recordArchived(list: ArchiveList): Promise<void> {
    return this.#onReplica((replica) => this.#append(replica, controlKinds.archived, list));
  }

  /** Begins a new segment, so that the active one can be archived or removed. */
  seal(): Promise<void> {
    return this.#onReplica((replica) => {
      const unchanged = { logStart: this.#log.machine.facts.logStart, baseIndex: replica.storage.base.index };
      return this.#append(replica, controlKinds.trim, unchanged, { startsSegment: true });
    });
  }

  /** Whether a repair or a recovery may have lost a trim's batch, after its segments were removed. Reads nothing. */
  get mayHaveLostTrim(): boolean {
    const { replica, logStart, machine, isCatalogue } = this.#log;
    if (!replica?.storage.base.offset || isCatalogue || replica.isCorrupt) return false;
    const { archive, logStart: recorded } = machine.latestFacts;
    // With a list, the trim would give up archived records. That is the operator's decision.
    return !replica.isLoaded || (archive === undefined && logStart > recorded);
  }

  repeatLostTrim(): Promise<void> {
    return this.#onReplica(async (replica) => {
      if (!this.mayHaveLostTrim) return;
      await this.#moveStart(replica, { logStart: this.#log.logStart, baseIndex: replica.storage.base.index });
    });
  }

  /** Removes the archived segments below `baseIndex` from all replicas. Their records stay readable. */
  evict(baseIndex: number): Promise<void> {
    return this.#onReplica(async (replica) => {
      const { archive, logStart } = this.#log.machine.facts;
      // rule evict-only-committed-list: an upload counts only once every later leader knows of it
      const isArchived = archive !== undefined && baseIndex <= endOf(archive).index;
      if (!isArchived || baseIndex <= replica.storage.base.index) return;
      const evicted = await this.#log.unlessDeleted(recordsEndBefore(replica, baseIndex));
      await this.#moveStart(replica, { logStart, baseIndex, ...(evicted && { evicted }) });
    });
  }

  async #onReplica(change: (replica: Replica) => Promise<unknown>): Promise<void> {
    // The group may have become dormant during a long upload.
    if (this.#log.replica?.status.isOnDemand) await this.#log.pinned(this.#log.replica.wake());
    await this.#serialized(async () => this.#log.replica && (await change(this.#log.replica)), false);
  }

  /** Precedes a batch that frees no space. @throws {TailraceError} `limit` */
  #checkQuota(): void {
    const rejection = this.#log.context.quotas.rejectionIfFull(this.#log.stored.id);
    if (rejection === undefined) this.#changesOverQuota = 0;
    else if (++this.#changesOverQuota > changesOverQuotaMax) throw rejection;
  }

  #checkNotSystem({ words }: StateChange<unknown>): void {
    if (this.#log.isSystem) throw systemStream(this.#log.name, "name", words.participle);
  }

  /**
   * @param needsConfirmation True if the response may come from the local state alone, without an append. The node
   *   must then confirm first that its state is up to date.
   */
  async #serialized<T>(change: () => Promise<T>, needsConfirmation = true): Promise<T> {
    const changed = (this.#last ?? Promise.resolve()).then(async () => {
      const { replica } = this.#log;
      await this.#log.ready();
      if (needsConfirmation) {
        // rule confirm-before-change: otherwise a deposed leader could answer from stale state
        await this.#log.replica?.confirm();
        await this.#log.ready();
        this.#checkReplica(replica);
      }
      return change();
    });
    const last = this.#log.pinned(changed).catch(() => {});
    this.#last = last;
    try {
      return await changed;
    } finally {
      // Release the promise, so that an idle stream holds no memory for it.
      if (this.#last === last) this.#last = undefined;
    }
  }

  /**
   * Without its replica a stream looks empty, and has its first settings. That is true only on a standalone node.
   * @throws {NotLeaderError} A recovery or a move has closed the replica.
   */
  #checkReplica(replica: Replica | undefined): void {
    const log = this.#log;
    if (log.context.logs.isStandalone || (replica !== undefined && log.replica === replica)) return;
    throw new NotLeaderError(log.stored.id, null);
  }

  async #update(given: Partial<StreamSettings>, expectedVersion: number | undefined): Promise<void> {
    const log = this.#log;
    const { name } = log;
    const now = log.machine.facts.settings;
    if (expectedVersion !== undefined && expectedVersion !== now.version) {
      throw settingsChanged(name, expectedVersion, now);
    }
    const settings = changeSettings(given, now, log.context.limits);
    if (sameSettings(settings, now)) return;
    log.context.quotas.boundsOf(name).checkChange(now, settings);
    this.#checkQuota();
    const features = featuresOf(settingsInUse(settings));
    const changesFactor = settings.replicationFactor !== now.replicationFactor;
    if (features.length > 0 || changesFactor) {
      for (const feature of features) await log.context.useFeature(feature, this.#cannot(controlKinds.settings));
      // rule mark-before-factor-changes: nobody polls an unmarked stream, so it would never get its replicas
      if (changesFactor) await log.context.markFactor(log.stored.id);
      // These may take seconds. Another node may have led the stream meanwhile, and changed its settings.
      const { replica } = log;
      await replica?.confirm();
      await log.ready();
      this.#checkReplica(replica);
      if (log.machine.facts.settings.version !== now.version) return await this.#update(given, expectedVersion);
    }
    await this.#createAndAppend(controlKinds.settings, { ...settings, version: now.version + 1 });
  }

  async #setSnapshot({ offset, contentType, value }: NewSnapshot): Promise<SnapshotPointer> {
    const log = this.#log;
    this.#checkEndKnown(controlKinds.snapshot, offset);
    checkSnapshotOffset(log, offset);
    const replica = log.ensureReplica();
    const snapshot = { offset, contentType, value, hash: createHash("sha256").update(value).digest() };
    const current = log.snapshotPointer;
    if (current && (await isStored(log, current, snapshot))) return current;
    await admitSnapshot(log, snapshot, () => {
      const { maxBytes } = log.context.quotas.boundsOf(log.name);
      const minBytes = Math.min(snapshotSegmentMinBytes, snapshotSegmentQuotaShare * maxBytes);
      const startsSegment = (replica.storage.segmentSizes().at(-1)?.sizeBytes ?? 0) >= minBytes;
      return this.#append(replica, controlKinds.snapshot, snapshot, { startsSegment, freesSpace: false });
    });
    // The batch has no effect if another node has led the stream meanwhile, and has saved or trimmed.
    if (log.snapshotPointer?.offset !== offset) {
      this.#checkReplica(replica);
      checkSnapshotOffset(log, offset);
    }
    return present(log.snapshotPointer, "a committed snapshot has taken effect");
  }

  async #trim(offset: number, dropSnapshot: boolean): Promise<number> {
    const log = this.#log;
    const { name, logStart: before, highWatermark, replica } = log;
    this.#checkEndKnown(controlKinds.trim, offset);
    if (offset > highWatermark) throw trimPastEnd(name, offset, { logStart: before, nextOffset: highWatermark });
    if (replica === undefined) return before;
    const logStart = Math.max(dropSnapshot ? offset : trimKeepingSnapshot(log, offset), before);
    const { snapshot } = log.machine.latestFacts;
    // Another node may lead the stream during a slow read, and save a snapshot that this trim would delete.
    const recheck = () => {
      if (log.machine.latestFacts.snapshot?.index !== snapshot?.index)
        throw new RejectedError("the snapshot has changed");
    };
    const active = replica.storage.segmentSizes().at(-1);
    const hasQuota = Number.isFinite(log.context.quotas.boundsOf(name).maxBytes);
    const minBytes = hasQuota || snapshot ? 0 : emptiedSegmentMinBytes;
    if (logStart === highWatermark && active !== undefined && active.sizeBytes >= minBytes) {
      await this.#empty(replica, logStart, replica.commit.index - active.firstIndex > emptiedLogBatches, recheck);
      return log.logStart;
    }
    const baseIndex = await log.unlessDeleted(replica.baseIndexFor(logStart));
    recheck();
    // `before` may stem from the base alone. The archive waits for a trim that confirms it.
    const recorded = log.context.mayBeArchived() ? log.machine.facts.logStart : before;
    if (logStart === recorded && baseIndex <= replica.storage.base.index) return before;
    if (baseIndex <= replica.storage.base.index) this.#checkQuota();
    await this.#moveStart(replica, { logStart, baseIndex });
    return log.logStart;
  }

  /** @throws {TailraceError} `damaged`: the offset is past the readable part of a corrupt log, and may be valid. */
  #checkEndKnown({ words }: StateChange<unknown>, offset: number): void {
    if (offset > this.#log.highWatermark) this.#log.replica?.storage.rejectIfIncomplete(words.verb);
  }

  async #retain(nowMicros: number | undefined): Promise<void> {
    const log = this.#log;
    const { replica } = log;
    if (replica === undefined) return;
    if (replica.status.isOnDemand && replica.status.leadership.kind !== "here") {
      // rule retention-wakes-when-due: otherwise every check would wake every stream that has a limit
      if ((await log.unlessDeleted(log.retention.kept(replica, nowMicros))).what === "all") return;
      await replica.wake();
      if (replica.status.leadingTerm === undefined) return;
    }
    if (replica.status.leadership.kind !== "here") return replica.requestLeader();
    if (!(await log.mayApplyRetention())) return;
    const { settings } = log.machine.facts;
    const kept = await log.unlessDeleted(log.retention.kept(replica, nowMicros));
    const recheck = () => {
      // rule retention-by-latest-settings: a new leader may not know yet that a change in its log is committed
      if (!log.machine.isLatest(settings)) throw new RejectedError("the settings have changed");
    };
    switch (kept.what) {
      case "all":
        return;
      case "some":
        recheck();
        return await this.#moveStart(replica, { logStart: Math.max(kept.offset, log.logStart), baseIndex: kept.index });
      case "nothing":
        await this.#empty(replica, kept.end, kept.hasSnapshot, recheck);
        log.retention.emptied(replica);
        return;
    }
  }

  /**
   * Removes all records and their files. `end` is the end of the log. A new segment is started, so that the active one
   * can be removed too. Records appended in the meantime are kept with their segment, but earlier segments are still
   * removed.
   * @param hasGrown Replaces the active segment even if it has only control batches.
   * @param recheck Runs just before the trim is appended.
   */
  async #empty(replica: Replica, end: number, hasGrown = false, recheck?: () => void): Promise<void> {
    const log = this.#log;
    let checkpoint: { index: number; offset: number } = await log.unlessDeleted(replica.lastCheckpoint());
    recheck?.();
    if (hasGrown || log.logStart < end || checkpoint.offset < end) {
      const trim = { logStart: end, baseIndex: replica.storage.base.index };
      const { index, baseOffset: offset } = await this.#append(replica, controlKinds.trim, trim, {
        startsSegment: true,
      });
      log.watchers.wake();
      checkpoint = { index: index - 1, offset };
    }
    const { logStart } = log;
    const isEmpty = checkpoint.offset <= logStart;
    const baseIndex = isEmpty ? checkpoint.index : await log.unlessDeleted(replica.baseIndexFor(logStart));
    if (baseIndex > replica.storage.base.index) await this.#moveStart(replica, { logStart, baseIndex });
  }

  async #moveStart(replica: Replica, { baseIndex, ...trim }: StoredTrim): Promise<void> {
    await this.#append(replica, controlKinds.trim, {
      ...trim,
      baseIndex: Math.max(baseIndex, replica.storage.base.index),
    });
    this.#log.watchers.wake();
    if (baseIndex <= replica.storage.base.index) return;
    await this.#truncatePrefix(replica, baseIndex);
    this.#log.retention.changed();
    this.#log.recount();
  }

  /** Like `#append`, but first creates the log if the stream has none yet. */
  async #createAndAppend<Value>(kind: StateChange<Value>, value: Value): Promise<AppendedBatch> {
    const log = this.#log;
    await orDiskFull(log.createLog(), this.#cannot(kind), { stream: log.name });
    return await this.#append(log.ensureReplica(), kind, value);
  }

  /** Appends a control batch. It has taken effect when this resolves. */
  async #append<Value>(
    replica: Replica,
    kind: StateChange<Value>,
    value: Value,
    options: Pick<Proposal, "startsSegment" | "freesSpace"> = {},
  ): Promise<AppendedBatch> {
    const log = this.#log;
    for (const feature of featuresOf([kind])) await log.context.useFeature(feature, this.#cannot(kind));
    const batch = { kind: kind.number, payload: kind.encode(value), recordCount: 0, freesSpace: true, ...options };
    try {
      const appended = await replica.append(batch);
      log.retention.changed();
      log.recount();
      return appended;
    } catch (error) {
      if (log.isDeleted) throw log.deletedDuringAppend(error);
      throw explainNoSpace(error, this.#cannot(kind), { stream: log.name });
    }
  }

  #cannot({ words }: StateChange<unknown>): string {
    return `Cannot ${words.verb} stream "${this.#log.name}"`;
  }

  /** The trim succeeds even if the files can't be dropped now: the next trim or restart drops them. */
  async #truncatePrefix(replica: Replica, baseIndex: number): Promise<void> {
    try {
      await replica.truncatePrefix(baseIndex);
    } catch (error) {
      const isExpected = error instanceof NoSpaceError || error instanceof TailraceError;
      if (!isExpected && !this.#log.isDeleted && !this.#log.context.isStopped) throw error;
    }
  }
}

/** Undefined if the disk has no record before this segment, or the last one is corrupt. */
async function recordsEndBefore(replica: Replica, firstIndex: number): Promise<EvictedEnd | undefined> {
  const offset = await offsetOf(replica, { firstIndex });
  if (offset === undefined || offset <= replica.storage.base.offset) return undefined;
  const request = { startOffset: offset - 1, endOffset: offset, maxBytes: 1, controlBatches: false };
  const read = await readSlices(replica, request).catch((error: unknown) => {
    if (!isCorruption(error)) throw error;
  });
  const batch = read?.batches[0]?.batch;
  return batch && batch.index < firstIndex ? { offset, digest: batch.digest } : undefined;
}
