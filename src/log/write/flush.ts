/**
 * Writes the batches of a log to its segments: unflushed batches from the journal, and large appends directly.
 *
 * - Only flushes write to segments. Each log may run two flushes at a time: one writes while the other syncs. They
 *   complete in order.
 * - A file is never synced by two calls at once. The kernel would report a failed write to only one of the calls.
 * - A flush never crosses a checkpoint. A checkpoint begins a new segment, and the active one is sealed first.
 * - When a flush fails because the disk is full, its bytes are removed before anything else is written.
 * @module
 */

import { assert, present } from "../../base/assert.ts";
import { none, orNone } from "../../base/lists.ts";
import type { Semaphore } from "../../base/semaphore.ts";
import { sleep } from "../../base/sleep.ts";
import { asError } from "../../base/thrown.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { hasValidHeader } from "../format/batch-reader.ts";
import { batchMaxBytes } from "../format/format.ts";
import { readRing } from "../journal/ring-reader.ts";
import { type DirectWrite, type FlushContents, flushContents } from "../segments/flush-contents.ts";
import { SegmentWriter } from "../segments/segment-writer.ts";
import type { Segments } from "../segments/segments.ts";
import { corruptJournaledBatch } from "../state/corruption-errors.ts";
import type { LogState } from "../state/log-state.ts";
import type { LogContext } from "./context.ts";
import { finishTruncation } from "./log-changes.ts";

/** Limits of a direct write. */
export interface DirectWriteLimit {
  readonly maxBytes: number;
  /**
   * Whether the write begins a segment. If so, its first batch must be a checkpoint. If not, it must contain no
   * checkpoint.
   */
  readonly begins: boolean;
  /** Whether the flush has no batches yet. If so, the first batch of the write may exceed `maxBytes`. */
  readonly isEmpty: boolean;
}

/** Supplies large appends, and has callbacks for the outcome of flushes. */
export interface FlushSource {
  /** Takes queued appends within the limits, and assigns their positions. */
  takeDirectWrite(limit: DirectWriteLimit): DirectWrite | undefined;
  /** Whether the next batch is a checkpoint. The answer remains valid until the batch is taken. */
  nextIsCheckpoint(): boolean;
  /** Called when a flush has ended. */
  flushed(succeeded: boolean): void;
  /** The disk is full. All batches that are not durable yet must be rolled back. */
  flushRejected(error: NoSpaceError): void;
}

interface Flush {
  readonly direct: boolean;
  /** Whether it is one of many that write at once, and need a slot only to sync. */
  readonly isJoint: boolean;
  /** Whether it begins a segment. */
  begins: boolean;
  /** Index after the flush's last batch. Undefined until the flush has taken its batches. */
  unflushedEnd: number | undefined;
  /** Size of the segment after the write. */
  endPosition: number;
  /** Resolves when the flush has taken its batches, or found none. */
  readonly taken: Promise<void>;
  readonly settled: Promise<void>;
}

/** A promise with its `resolve` function. */
function signal(): { promise: Promise<void>; resolve: () => void } {
  let resolve = () => {};
  const promise = new Promise<void>((settle) => {
    resolve = settle;
  });
  return { promise, resolve };
}

const flushesAtOnce = 2;
/** Delay before a rollback is tried again. A rollback fails while the process has too many open files. */
const rollBackRetryMs = 100;

/** Maximum number of unflushed batches in one flush. Collecting them blocks the event loop. */
const flushMaxBatches = 2_000;

/** Runs the flushes of one log. */
export class Flusher {
  readonly #log: LogState;
  readonly #segments: Segments;
  readonly #context: LogContext;
  readonly #source: FlushSource;
  /** Running flushes, in order. */
  #flushes: readonly Flush[] = none;
  #rejection: NoSpaceError | undefined;
  /** System error code of the last rejected flush. */
  #lastRejectionCode: string | undefined;
  /**
   * Whether a direct write was rejected, which fails its appends. Other rejected flushes lose nothing, because their
   * batches are still in the journal.
   */
  #rejectsDirectWrite = false;
  /** The running rollback, which removes the bytes of rejected flushes. */
  #rollingBack: Promise<void> | undefined;
  /** A running change of the log, such as a truncation. No flush begins during it. */
  #held: Promise<unknown> | undefined;
  /** Permanent failure of a write or sync. */
  #broken: Error | undefined;
  readonly #writer: SegmentWriter;

  constructor(log: LogState, segments: Segments, context: LogContext, source: FlushSource) {
    this.#log = log;
    this.#segments = segments;
    this.#context = context;
    this.#source = source;
    this.#writer = new SegmentWriter(log, segments, context);
  }

  /** Whether small appends must wait, because a direct write before them is not durable or is being rolled back. */
  get holdsJournal(): boolean {
    // rule small-batches-wait: a crash could lose the direct write, and recovery would drop the batches after it
    return this.#isStopped || this.#flushes.some(({ direct }) => direct);
  }

  /** Whether a flush or a rollback is running. */
  get isBusy(): boolean {
    return this.#flushes.length > 0 || this.#rollingBack !== undefined;
  }

  /** Whether nothing is running or has failed, so that a new flusher could take over. */
  get isUnused(): boolean {
    return !this.isBusy && !this.#isStopped && this.#held === undefined;
  }

  get mayStart(): boolean {
    return this.#flushes.length < flushesAtOnce && !this.#isStopped;
  }

  /** Flushes unflushed batches and, if `direct`, queued appends. Resolves when the flush succeeded or failed. */
  async start(direct: boolean, isJoint = false): Promise<void> {
    const before = this.#flushes;
    const [taken, settled] = [signal(), signal()];
    const flush: Flush = {
      direct,
      isJoint,
      begins: false,
      unflushedEnd: undefined,
      endPosition: 0,
      taken: taken.promise,
      settled: settled.promise,
    };
    this.#flushes = [...before, flush];
    try {
      await this.#run(flush, before, taken.resolve);
    } catch (error) {
      this.#failed(error);
    }
    if (this.#rejection && direct) this.#rejectsDirectWrite = true;
    this.#flushes = orNone(this.#flushes.filter((other) => other !== flush));
    taken.resolve();
    settled.resolve();
    if (this.#rejection && this.#flushes.length === 0) this.#endRejection(this.#rejection);
    else this.#source.flushed(!this.#isStopped);
  }

  /** Runs a change of the log. No flush may be running, and new ones wait until the change is complete. */
  async hold(change: () => Promise<void>): Promise<void> {
    // rule no-flush-during-change: a running flush could write back batches that the change removes
    assert(!this.isBusy && !this.#held, `group ${this.#log.group} is changed while it is flushed`);
    const held = change();
    this.#held = held.catch(() => {});
    try {
      await held;
    } finally {
      this.#held = undefined;
    }
  }

  /**
   * Flushes all batches that are unflushed at the time of the call. Stops early if `isWanted` returns false.
   * @throws {NoSpaceError}
   * @throws {Error} The disk failed.
   */
  async flushAll(isWanted: () => boolean, isJoint = false): Promise<void> {
    const end = this.#log.unflushed.endIndex;
    // Batches that are truncated in the meantime need no flush.
    const isLeft = () => this.#log.unflushed.count > 0 && this.#log.unflushed.startIndex < end;
    while (isLeft()) {
      await this.idle();
      if (!isLeft()) return;
      const start = this.#log.unflushed.startIndex;
      if (!isWanted()) return;
      await this.start(false, isJoint);
      if (this.#broken) throw this.#broken;
      if (isLeft() && this.#log.unflushed.startIndex === start && this.#flushes.length === 0) {
        // Wait for the rollback before throwing, because the caller may then reject queued appends or close the folder.
        await this.idle();
        if (this.#broken) throw this.#broken;
        throw new NoSpaceError(`no space to flush the log of group ${this.#log.group}`, this.#lastRejectionCode);
      }
    }
  }

  /** Waits until no flush and no rollback is running. */
  async idle(): Promise<void> {
    while (this.isBusy) await (this.#flushes.at(-1)?.settled ?? this.#rollingBack);
  }

  get #isStopped(): boolean {
    return this.#rejection !== undefined || this.#broken !== undefined;
  }

  async #run(flush: Flush, before: readonly Flush[], isTaken: () => void): Promise<void> {
    while (this.#held) await this.#held;
    // Don't flush after a failed change, because the state of the files is unknown.
    this.#broken ??= this.#context.failure();
    const slot = new Slot(this.#context.flushSlots, flush.isJoint);
    try {
      const taken = await this.#takeInOrder(flush, before, { slot, isTaken });
      if (!taken) return;
      if (flush.begins) await this.#writer.begin(taken.startIndex);
      const segment = present(this.#segments.active, "a flush has no segment");
      // rule flushed-position-after-sync: the position advances when this write has been synced
      if (!(await this.#writer.write(segment.path, taken, flush.begins, () => this.#waitToSync(before, slot)))) return;
      segment.grow(taken.index, flush.endPosition);
      this.#count(taken);
      this.#log.flushed = taken.flushed;
      this.#log.unflushed.removeBefore(taken.flushed.end.index);
      taken.direct?.written();
      this.#context.flushedPositionMoved(this.#log.group);
      await segment.saveIndex();
    } finally {
      slot.release();
    }
  }

  /**
   * Takes the batches for this flush, once earlier flushes have taken theirs and a concurrency slot is free. The slot
   * is not held while waiting for another flush.
   */
  async #takeInOrder(
    flush: Flush,
    before: readonly Flush[],
    { slot, isTaken }: { slot: Slot; isTaken: () => void },
  ): Promise<FlushContents | undefined> {
    for (const { taken } of before) await taken;
    for (;;) {
      if (!flush.isJoint) await slot.acquire();
      if (this.#isStopped) return undefined;
      // rule truncate-before-flush: a pending truncation must be applied to the files before anything is written
      if (this.#log.openTruncation)
        await finishTruncation({ state: this.#log, segments: this.#segments, context: this.#context });
      // No `await` may separate this check from taking the batches: a checkpoint can become due at any time.
      const begins = this.#begins(before);
      const last = this.#unsettled(before).at(-1);
      // rule seal-after-syncs: a flush may begin a segment only while no other flush of the log is running
      const mustWait = begins || this.#unsettled(before).some((other) => other.begins);
      if (!last || !mustWait) {
        const taking = this.#take(flush, before, begins);
        isTaken();
        return await taking;
      }
      slot.release();
      await last.settled;
    }
  }

  /** Waits until earlier flushes are synced. Returns false if one failed: this flush must not sync then. */
  async #waitToSync(before: readonly Flush[], slot: Slot): Promise<boolean> {
    // rule one-sync-at-a-time: the result of a file's sync must be known before its next sync begins
    if (this.#unsettled(before).length > 0) {
      slot.release();
      await Promise.all(before.map(({ settled }) => settled));
    }
    if (!slot.isHeld) await slot.acquire();
    // rule flush-needs-earlier-ones: a failed flush leaves a gap, so the batches after it must not count as durable
    return !this.#isStopped;
  }

  #unsettled(before: readonly Flush[]): Flush[] {
    return before.filter((flush) => this.#flushes.includes(flush));
  }

  /** Whether the next batch begins a segment. */
  #begins(before: readonly Flush[]): boolean {
    const { unflushed } = this.#log;
    const from = this.#nextIndex(before);
    if (this.#segments.active === undefined) return true;
    return from < unflushed.endIndex ? unflushed.isCheckpoint(from) : this.#source.nextIsCheckpoint();
  }

  /** Index after the batches that earlier flushes have taken. */
  #nextIndex(before: readonly Flush[]): number {
    const taken = this.#unsettled(before).map(({ unflushedEnd }) => unflushedEnd ?? 0);
    return Math.max(this.#log.unflushed.startIndex, ...taken);
  }

  /** Selects the flush's batches before the first `await`, because the next flush begins where this one ends. */
  async #take(flush: Flush, before: readonly Flush[], begins: boolean): Promise<FlushContents | undefined> {
    const { unflushed } = this.#log;
    const startIndex = this.#nextIndex(before);
    // rule flush-ends-before-checkpoint: recovery accepts a checkpoint only at the start of a segment
    const stopIndex = Math.min(unflushed.checkpointFrom(startIndex + 1) ?? unflushed.endIndex, unflushed.endIndex);
    const active = this.#segments.active;
    const beginsWithUnflushed = startIndex < unflushed.endIndex && unflushed.isCheckpoint(startIndex);
    const start = this.#startPosition(before);

    const entries: { ringPosition: number; bytes: number }[] = [];
    let bytes = 0;
    let index = startIndex;
    for (; index < stopIndex; index++) {
      const entry = unflushed.entry(index);
      if (bytes > 0 && bytes + entry.bytes > batchMaxBytes) break;
      if (entries.length === flushMaxBatches) break;
      entries.push(entry);
      bytes += entry.bytes;
    }
    flush.unflushedEnd = index;
    const isAllUnflushed = index >= unflushed.endIndex;
    const mayBegin = index === startIndex;
    flush.begins = begins && (active === undefined || beginsWithUnflushed || (mayBegin && flush.direct));
    const limit = { maxBytes: batchMaxBytes - bytes, begins: mayBegin && flush.begins, isEmpty: bytes === 0 };
    const direct = flush.direct && isAllUnflushed ? this.#source.takeDirectWrite(limit) : undefined;
    if (entries.length === 0 && !direct) {
      // Reset `begins`, because the next flush may read it before this flush has ended.
      flush.begins = false;
      flush.endPosition = start;
      return undefined;
    }
    const position = flush.begins ? 0 : start;
    flush.endPosition = position + bytes + (direct?.bytes ?? 0);
    if (direct) flush.unflushedEnd = index + direct.batches;

    const unflushedBytes = new Uint8Array(bytes);
    await readRing(this.#context.journal, entries, unflushedBytes);
    // rule check-flushed-headers: a corrupt header would yield a wrong flushed position and segment index
    this.#checkHeaders(entries, unflushedBytes, startIndex);
    const segment = flush.begins || !active ? startIndex : active.firstIndex;
    const { group, flushed } = this.#log;
    const { commitIndex } = flushed;
    return flushContents({ group, startIndex, segment, position, commitIndex }, unflushedBytes, direct);
  }

  /**
   * Verifies the headers' checksums. The flushed position and the segment index are taken from these headers, which
   * recovery may not have checked. Payloads keep their checksums, and are checked when they are read.
   * @throws {DiskError} A header is corrupt.
   */
  #checkHeaders(entries: readonly { ringPosition: number; bytes: number }[], bytes: Uint8Array, index: number): void {
    const { journal, hash } = this.#context;
    let at = 0;
    for (const [i, entry] of entries.entries()) {
      if (!hasValidHeader(bytes, at, hash)) {
        throw corruptJournaledBatch(journal.slotOf(entry.ringPosition), { group: this.#log.group, index: index + i });
      }
      at += entry.bytes;
    }
  }

  /** Position in the active segment for the next write. */
  #startPosition(before: readonly Flush[]): number {
    const earlier = this.#unsettled(before).at(-1);
    return earlier ? earlier.endPosition : (this.#segments.active?.sizeBytes ?? 0);
  }

  #count(taken: FlushContents): void {
    const { counters } = this.#context;
    counters.flushes += 1;
    counters.directBytes += taken.direct?.bytes ?? 0;
    for (const part of taken.parts) counters.flushBytes += part.length;
  }

  #failed(error: unknown): void {
    if (error instanceof NoSpaceError) {
      this.#rejection = error;
      this.#lastRejectionCode = error.code;
      return;
    }
    this.#broken = asError(error);
    this.#context.failed(this.#broken);
  }

  /**
   * Runs when the disk was found full and all running flushes have ended. Rolls back their bytes, then reports the
   * rejection.
   */
  #endRejection(rejection: NoSpaceError): void {
    this.#rollingBack ??= this.#rollBack()
      .then(() => {
        this.#rejection = undefined;
        this.#rollingBack = undefined;
        const rejectsDirectWrite = this.#rejectsDirectWrite;
        this.#rejectsDirectWrite = false;
        if (rejectsDirectWrite) this.#source.flushRejected(rejection);
        this.#source.flushed(false);
      })
      .catch((error: unknown) => {
        this.#rollingBack = undefined;
        this.#failed(error);
      });
  }

  async #rollBack(): Promise<void> {
    for (;;) {
      try {
        await this.#writer.rollBack();
        return;
      } catch (error) {
        if (!(error instanceof NoSpaceError)) throw error;
      }
      await sleep(this.#context.clock, rollBackRetryMs);
      const failure = this.#context.failure();
      if (failure) throw failure;
    }
  }
}

/** One of the slots that limit concurrent flushes. */
class Slot {
  readonly #slots: Semaphore;
  /** Joint flushes take turns with the others, which appends may be waiting for. */
  readonly #party: string;
  isHeld = false;

  constructor(slots: Semaphore, isJoint: boolean) {
    this.#slots = slots;
    this.#party = isJoint ? "joint" : "";
  }

  async acquire(): Promise<void> {
    await this.#slots.acquire(this.#party);
    this.isHeld = true;
  }

  release(): void {
    if (this.isHeld) this.#slots.release();
    this.isHeld = false;
  }
}
