/**
 * The write queue of one log, with group commit: appends that arrive during a write are written together by the next
 * write.
 *
 * - Small writes go to the journal. Large ones go directly to the segment.
 * - Batches get their positions (index and offset) when they are written, in order.
 * - A batch is journaled only when all earlier batches are durable or in the journal. So small batches wait for a large
 *   write, and recovery never finds a journaled batch without its predecessor.
 * - When the disk is full, all batches that are not durable yet are rolled back and rejected.
 * @module
 */

import { assert } from "../../base/assert.ts";
import { none, orNone, pushed } from "../../base/lists.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { limitExceeded } from "../../model/errors.ts";
import { batchMaxBytes, frameHeader, noteBody, noteMaxBytes, segmentPositionBody, voteBody } from "../format/format.ts";
import { type FrameBuilder, recordBytes } from "../format/frame-writer.ts";
import { BatchRejectedError, type VerifiedBatch } from "../format/stored-batch.ts";
import type { Contributor } from "../journal/journal.ts";
import type { DirectWrite } from "../segments/flush-contents.ts";
import type { Segments } from "../segments/segments.ts";
import { corruptLog } from "../state/corruption-errors.ts";
import type { LogState } from "../state/log-state.ts";
import type { LogSettings } from "../state/settings.ts";
import type { AppendedBatch, LogPosition, Proposal, StoredAppendOptions } from "../state/types.ts";
import type { LogContext } from "./context.ts";
import { type DirectWriteLimit, Flusher, type FlushSource } from "./flush.ts";
import { setNote } from "./hard-state.ts";
import { PositionAssigner } from "./position-assigner.ts";
import { PendingAppend, QueuedAppends } from "./queued-appends.ts";
import { RolledBackError } from "./rolled-back.ts";
import type { Rolling } from "./rolling.ts";

/** Callbacks that run before the appends resolve or reject. */
interface WriteQueueEvents {
  /** These batches are durable now. */
  durable(batches: readonly PendingAppend[]): void;
  /** Batches that had a position were rejected. */
  rolledBack(): void;
}

interface Waiter {
  readonly index: number;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

/** Fraction of the reserved disk space that replicated batches may use. The rest is for operations that free space. */
const followerReserve = 0.5;

/** The appends of one log, from the call until they are durable or rejected. */
export class WriteQueue implements Contributor, FlushSource {
  readonly flusher: Flusher;
  readonly #rolling: Rolling;
  readonly #positions: PositionAssigner;
  readonly #state: LogState;
  readonly #context: LogContext;
  readonly #events: WriteQueueEvents;
  readonly #queued = new QueuedAppends();
  /** Batches in the frame that is being written. */
  #journaling: readonly PendingAppend[] = none;
  /** Called when the batches in `#journaling` are written or rejected. */
  #onJournaled: readonly (() => void)[] = none;
  /** Batches that are being written directly to a segment. */
  #flushing: readonly PendingAppend[] = none;
  /** Pending calls of `whenDurable`. */
  #waiters: readonly Waiter[] = none;
  /** Number of log changes, such as truncations, that are running or waiting. No write begins until this is 0. */
  #holds = 0;
  /** How many of those only wait for the log's listing, and so leave its end where it is. */
  #listingHolds = 0;
  /** Why appends are rejected: the log was removed, or could not be created. */
  #closedBy: Error | undefined;
  /** The log no longer uses this queue. The journal may still call it, for a frame that has none of its batches. */
  #isRetired = false;

  constructor(state: LogState, segments: Segments, context: LogContext, rolling: Rolling, events: WriteQueueEvents) {
    this.#state = state;
    this.#context = context;
    this.#events = events;
    this.flusher = new Flusher(state, segments, context, this);
    this.#rolling = rolling;
    this.#positions = new PositionAssigner(state, context, this.#rolling);
  }

  /** The error that rejects all appends; `undefined` while the queue is open. */
  get closedBy(): Error | undefined {
    return this.#closedBy;
  }

  /** The end of the log, counting every batch that has a position, including queued batches from the leader. */
  get end(): LogPosition {
    return this.#queued.end ?? this.#state.assigned;
  }

  append(proposal: Proposal): Promise<AppendedBatch> {
    const pending = new PendingAppend(proposal);
    const rejection = this.#errorOf(pending);
    if (!rejection) return this.#enqueue(pending);
    proposal.notQueued?.();
    return Promise.reject(rejection);
  }

  /** Appends a batch that was replicated from the leader and already has its position. */
  appendStored(stored: VerifiedBatch, options: StoredAppendOptions): Promise<AppendedBatch> {
    const { kind, payload, recordCount } = stored.batch;
    const pending = new PendingAppend({ kind, payload, recordCount, ...options }, stored);
    const mismatch = this.#queued.allPositioned ? this.#positions.mismatch(stored, this.end) : undefined;
    const rejection = this.#errorOf(pending) ?? mismatch;
    return rejection ? Promise.reject(rejection) : this.#enqueue(pending);
  }

  /** Creates the log by writing batch 0. The journal record of that batch also registers the group in the journal. */
  make(batch0: Proposal, appendTimeMicros: number): Promise<AppendedBatch> {
    const pending = new PendingAppend(batch0, undefined, { appendTimeMicros });
    const rejection = this.#errorOf(pending);
    if (!rejection) return this.#enqueue(pending);
    this.#closedBy = rejection;
    return Promise.reject(rejection);
  }

  /** Batches that have a position but are not durable, in order, starting at `fromIndex`. */
  *unsynced(fromIndex: number): Generator<StoredBatch> {
    const waiting = this.#holds > this.#listingHolds ? [] : this.#queued.positioned();
    for (const pendings of [this.#flushing, this.#journaling, waiting]) {
      for (const { positioned } of pendings) if (positioned && positioned.index >= fromIndex) yield positioned;
    }
  }

  /** Resolves when the batch at `index` is durable. */
  whenDurable(index: number): Promise<void> {
    if (index < this.#state.durable.index) return Promise.resolve();
    const failure = this.#context.failure();
    if (failure) return Promise.reject(failure);
    return new Promise((resolve, reject) => {
      this.#waiters = pushed(this.#waiters, { index, resolve, reject });
    });
  }

  /** Rejects queued and future appends with `reason`. */
  close(reason: Error): void {
    this.#closedBy = reason;
    this.#reject(this.#queued.takeAll(), reason);
  }

  /** Accepts appends again, because the log was not removed after all. */
  reopen(): void {
    this.#closedBy = undefined;
  }

  /** Rejects all appends after a permanent disk failure. Appends that were being written may or may not be durable. */
  fail(error: Error): void {
    this.#rejectWaiters(error);
    this.#reject(this.#takeAll(), error);
  }

  /** Rejects the appends that wait for `release`. */
  rejectQueued(error: Error): void {
    if (this.hasQueued) this.#rejectAll(error);
  }

  /** Ends the use of this queue, unless it has any work or state. Returns whether it did. */
  retire(): boolean {
    const hasWork = this.hasQueued || this.#journaling.length + this.#waiters.length + this.#holds > 0;
    this.#isRetired = !hasWork && this.#closedBy === undefined && this.flusher.isUnused;
    return this.#isRetired;
  }

  /** Pauses writing until `release` is called. */
  hold({ isListing = false } = {}): void {
    this.#holds += 1;
    if (isListing) this.#listingHolds += 1;
  }

  /** Resumes writing after a log change, such as a truncation. */
  release({ isListing = false } = {}): void {
    if (isListing) this.#listingHolds -= 1;
    // rule drop-prepared-checkpoint: the checkpoint was prepared for the old end of the log, which may have moved
    this.#dropDueCheckpoint();
    this.#rolling.changed();
    this.#holds -= 1;
    const { first } = this.#queued;
    if (first?.stored && this.#positions.errorOf(first)) this.#rejectStored();
    this.#schedule();
  }

  /** Rejects queued batches from the leader from `index` on. The caller must have paused writing with `hold`. */
  truncate(index: number): void {
    this.#rejectStored(index);
  }

  /** Whether appends are waiting to be written. */
  get hasQueued(): boolean {
    return !this.#queued.isEmpty;
  }

  /** Whether batches are being written. */
  get isWriting(): boolean {
    return this.#journaling.length > 0 || this.flusher.isBusy;
  }

  /**
   * Waits until the batches that are being written are durable or rejected. It doesn't wait for the journal as a whole,
   * which may itself wait for a flush of this log.
   * @throws {Error} The data folder failed.
   */
  async writesDone(): Promise<void> {
    while (this.isWriting) {
      await this.flusher.idle();
      if (this.#journaling.length > 0) {
        const settled = new Promise<void>((resolve) => {
          this.#onJournaled = pushed(this.#onJournaled, resolve);
        });
        await Promise.race([settled, this.#context.journal.idle()]);
      }
      const failure = this.#context.failure();
      if (failure) throw failure;
    }
  }

  contribute(frame: FrameBuilder): boolean {
    // rule no-appends-during-change: a change may move the end of the log, and new batches would follow the old end
    if (this.flusher.holdsJournal || this.#holds > 0 || this.#queued.isEmpty) return true;
    // rule batch-after-position: the journal must record earlier direct writes before the batches that follow them
    if (!this.#context.flushedPositions.writeOne(this.#state.group, frame)) return false;
    for (;;) {
      this.#enqueueDueCheckpoint();
      const next = this.#queued.first;
      if (!next) return true;
      if (!next.journaled && this.#isLargeWrite()) {
        if (this.#journaling.length === 0) this.#startDirectFlush();
        return true;
      }
      if (!this.#positions.fits(next, frame)) return false;
      if (!this.#admits(next)) continue;
      this.#positions.assignInFrame(next, frame);
      this.#journaling = pushed(this.#journaling, this.#queued.takeFirst(next));
    }
  }

  syncing(): void {
    traceSync(this.#journaling);
  }

  written(): void {
    if (this.#isRetired) return;
    const { unflushed } = this.#state;
    const written = this.#journaling;
    this.#journaling = none;
    this.#journaled();
    for (const { appended, batch, bytes, ringPosition } of written) {
      assert(appended !== undefined, "a batch was written without a position");
      const { baseOffset, appendTimeMicros } = appended;
      unflushed.push({ ringPosition, bytes, baseOffset, appendTimeMicros, kind: batch.kind });
      if (batch.begins) this.#state.vote = batch.begins;
      if (batch.note) setNote(this.#state, this.#context, batch.note);
    }
    this.#durable(written);
    this.#flushIfLarge();
    this.#schedule();
  }

  rejected(error: NoSpaceError): void {
    if (this.#isRetired) return;
    // If a direct write began in the meantime, the queued appends are not rejected: they wait for that write.
    if (this.#journaling.length > 0 || !this.flusher.holdsJournal) this.#rejectAll(error);
  }

  takeDirectWrite({ maxBytes, begins, isEmpty }: DirectWriteLimit): DirectWrite | undefined {
    const taken: PendingAppend[] = [];
    const parts: Uint8Array[] = [];
    let bytes = 0;
    for (;;) {
      this.#enqueueDueCheckpoint();
      const next = this.#queued.first;
      // An append that must be journaled, such as one with a vote, can't be part of a direct write.
      if (!next || next.journaled) break;
      // Each segment begins with a checkpoint, and contains no other checkpoint.
      if ((next.batch.kind === BatchKind.checkpoint) !== (begins && taken.length === 0)) break;
      if (bytes + next.bytes > maxBytes && !(isEmpty && taken.length === 0)) break;
      if (!this.#admits(next)) continue;
      parts.push(...this.#positions.assignForSegment(next));
      bytes += next.bytes;
      taken.push(this.#queued.takeFirst(next));
      this.#flushing = pushed(this.#flushing, next);
    }
    if (taken.length === 0) return undefined;
    return {
      parts,
      bytes,
      batches: taken.length,
      syncing: () => traceSync(taken),
      written: () => this.#directWriteDone(taken),
    };
  }

  nextIsCheckpoint(): boolean {
    this.#enqueueDueCheckpoint();
    return this.#queued.first?.batch.kind === BatchKind.checkpoint;
  }

  flushed(succeeded: boolean): void {
    if (succeeded) this.#flushIfLarge();
    this.#schedule();
  }

  flushRejected(error: NoSpaceError): void {
    this.#rejectAll(error);
  }

  #directWriteDone(written: readonly PendingAppend[]): void {
    this.#flushing = orNone(this.#flushing.slice(written.length));
    this.#durable(written);
  }

  /** Called when these batches and all earlier ones have become durable. Resolves their appends. */
  #durable(batches: readonly PendingAppend[]): void {
    const { counters } = this.#context;
    const last = batches.at(-1)?.appended;
    if (!last) return;
    const { index, nextOffset: offset, appendTimeMicros, term, digest } = last;
    this.#state.durable = { index: index + 1, offset, appendTimeMicros, term, digest };
    this.#events.durable(batches);
    this.#resolveWaiters(index);
    for (const { batch, bytes, appended, resolve } of batches) {
      counters.queuedBytes -= bytes;
      counters.appendedBatches += 1;
      counters.appendedBytes += bytes;
      if (!appended) continue;
      this.#rolling.durable(batch.kind, appended.appendTimeMicros);
      batch.trace?.durable();
      resolve(appended);
    }
  }

  #resolveWaiters(durableIndex: number): void {
    if (this.#waiters.length === 0) return;
    const awaited = this.#waiters;
    this.#waiters = orNone(awaited.filter(({ index }) => index > durableIndex));
    for (const { index, resolve } of awaited) if (index <= durableIndex) resolve();
  }

  #rejectWaiters(error: Error): void {
    const waiters = this.#waiters;
    this.#waiters = none;
    for (const { reject } of waiters) reject(error);
  }

  #journaled(): void {
    const waiting = this.#onJournaled;
    this.#onJournaled = none;
    for (const settled of waiting) settled();
  }

  /** Removes and returns all appends that are not durable, in order. */
  #takeAll(): PendingAppend[] {
    const all = [...this.#journaling, ...this.#flushing, ...this.#queued.takeAll()];
    this.#journaling = none;
    this.#flushing = none;
    return all;
  }

  #rejectAll(error: Error): void {
    const isFull = error instanceof NoSpaceError;
    if (isFull) this.#context.rejected(error);
    const { end } = this;
    const rejected = this.#takeAll();
    this.#journaled();
    this.#state.assigned = this.#state.durable;
    this.#state.machine.truncate(this.#state.durable.index);
    this.#rolling.rolledBack();
    // If the batch that creates the log was rejected, the group is not in the journal. Recovery would drop the group's
    // later batches, so the queue must not accept any.
    if (rejected.some(({ made }) => made !== undefined)) this.#closedBy = error;
    this.#rejectWaiters(error);
    // rule report-rolled-back-batches: replication may have sent these batches, and must learn that they are gone
    if (this.end.index < end.index) this.#events.rolledBack();
    for (const pending of rejected) {
      this.#reject([pending], pending.appended && isFull ? new RolledBackError(error, pending.appended) : error);
    }
  }

  #reject(rejected: readonly PendingAppend[], error: Error): void {
    for (const pending of rejected) {
      this.#context.counters.queuedBytes -= pending.bytes;
      pending.reject(error);
    }
  }

  #errorOf(pending: PendingAppend): Error | undefined {
    return this.#closedBy ?? appendRejection(this.#state, this.#context, pending);
  }

  #enqueue(pending: PendingAppend): Promise<AppendedBatch> {
    return new Promise((resolve, reject) => {
      pending.resolve = resolve;
      pending.reject = reject;
      this.#queued.add(pending);
      pending.batch.trace?.queued();
      this.#context.counters.queuedBytes += pending.bytes;
      this.#schedule();
    });
  }

  /** Submits the queue to the journal or begins a direct write, unless an earlier write must finish first. */
  #schedule(): void {
    const { first } = this.#queued;
    if (!first || this.#journaling.length > 0 || this.#holds > 0) return;
    if (!first.journaled && this.#isLargeWrite()) this.#startDirectFlush();
    else if (!this.flusher.holdsJournal) this.#context.journal.submit(this);
  }

  #isLargeWrite(): boolean {
    return this.#queued.bytes >= this.#context.settings.flushBytes;
  }

  #startDirectFlush(): void {
    if (this.flusher.mayStart) this.#startFlush(true);
  }

  /** Flushes in the background when the log has many unflushed batches. */
  #flushIfLarge(): void {
    const { unflushed, corruption } = this.#state;
    const isLarge = unflushed.count > 0 && unflushed.bytes >= this.#context.settings.unflushedMaxBytes;
    if (isLarge && corruption === undefined && !this.flusher.isBusy && !this.#closedBy) this.#startFlush();
  }

  #startFlush(direct = false): void {
    this.flusher.start(direct).catch((error: Error) => this.#context.failed(error));
  }

  /**
   * Puts a checkpoint before the next append if a new segment is due. Once queued, the checkpoint stays even if the
   * clock is set back. Followers add no checkpoints: they replicate the leader's.
   */
  #enqueueDueCheckpoint(): void {
    for (;;) {
      const { first } = this.#queued;
      // rule leader-places-checkpoints: a follower's own checkpoint would take the index of the leader's next batch
      if (!first || first.stored || first.batch.kind === BatchKind.checkpoint) return;
      if (!this.#rolling.isDue && !(first.batch.startsSegment && this.#rolling.isBegun)) return;
      // Add the checkpoint only if the batch after it is accepted. The snapshot can't be taken any earlier, because it
      // must cover all batches that have a position.
      if (this.#admits(first)) break;
    }
    const due = new PendingAppend(this.#rolling.checkpoint());
    // The state machine may accept only Raft's own batches, as during a transfer of leadership. The segment rolls later.
    if (this.#positions.errorOf(due)) return;
    if (due.bytes > batchMaxBytes) {
      // The state machine's snapshot is too large for a checkpoint. Postpone the checkpoint, so that the log still
      // accepts changes that make the snapshot smaller.
      this.#rolling.postpone();
      return;
    }
    this.#queued.putFirst(due);
    this.#context.counters.queuedBytes += due.bytes;
  }

  /** Drops the prepared checkpoint: its snapshot and digest are valid for one position only. */
  #dropDueCheckpoint(): void {
    const dropped = this.#queued.takeDueCheckpoint();
    if (dropped) this.#context.counters.queuedBytes -= dropped.bytes;
  }

  /**
   * Checks whether the next append may be written at the current end of the log. If not, removes the append from the
   * queue and rejects it.
   */
  #admits(next: PendingAppend): boolean {
    const rejection = this.#positions.errorOf(next);
    if (!rejection) return true;
    // rule reject-later-stored-batches: the leader's later batches follow the rejected one, so they can't fit either
    if (next.stored) this.#rejectStored();
    else this.#reject([this.#queued.takeFirst(next)], rejection);
    return false;
  }

  /** Rejects the queued batches from the leader from `fromIndex` on, because they no longer continue the log. */
  #rejectStored(fromIndex = 0): void {
    const rejected = this.#queued.takeStored(fromIndex);
    if (rejected.length === 0) return;
    this.#events.rolledBack();
    for (const pending of rejected) {
      const { group, assigned } = this.#state;
      const { index } = pending.stored.batch;
      const cascaded = new BatchRejectedError(group, { index, why: "a batch before it was rejected" });
      this.#reject([pending], this.#positions.mismatch(pending.stored, assigned) ?? cascaded);
    }
  }
}

/** Returns the error to reject a batch with before anything is written, or `undefined` if the batch is accepted. */
function appendRejection(
  state: LogState,
  context: LogContext,
  { batch, stored, bytes, journaled }: PendingAppend,
): Error | undefined {
  const { counters, settings } = context;
  if (state.corruption !== undefined) return corruptLog(state, "append to", state.corruption);
  if (bytes > batchMaxBytes) {
    const limit = { name: "stored_batch_max_bytes", value: batchMaxBytes, actual: bytes };
    return limitExceeded("Cannot append the batch", limit, "Append fewer or smaller records at once");
  }
  const journaledMaxBytes = journaled ? journaledBatchMaxBytes(settings) : batchMaxBytes;
  if (bytes > journaledMaxBytes) {
    const limit = { name: "journaled_batch_max_bytes", value: journaledMaxBytes, actual: bytes };
    return limitExceeded(
      "Cannot append the batch",
      limit,
      "Make the batch smaller, or raise the node's journal_file_bytes",
    );
  }
  if (counters.queuedBytes + bytes > settings.appendQueueMaxBytes) {
    const limit = { name: "append_queue_max_bytes", value: settings.appendQueueMaxBytes };
    // A batch that is larger than the limit never fits.
    const retry = bytes > limit.value ? {} : { retryAfterMs: 100 };
    return limitExceeded("Cannot append now", limit, "Append again in a moment", retry);
  }
  // rule followers-use-reserve: a follower must be able to store what the leader has accepted, or it could never
  // receive a later trim or deletion that frees space
  const reserveUsable = batch.freesSpace ? 1 : stored ? followerReserve : 0;
  return context.rejection(reserveUsable);
}

/** Size of the largest batch that can be journaled: one frame, minus the other records that may accompany the batch. */
function journaledBatchMaxBytes({ frameMaxBytes }: LogSettings): number {
  const overheads = [segmentPositionBody.bytes, voteBody.bytes, noteBody.noteAt + noteMaxBytes, 0].map(recordBytes);
  return overheads.reduce((left, bytes) => left - bytes, frameMaxBytes - frameHeader.bytes);
}

function traceSync(appends: readonly PendingAppend[]): void {
  for (const { batch } of appends) batch.trace?.syncing();
}
