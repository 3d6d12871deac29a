/**
 * Decides when a log begins its next segment, and creates the checkpoint that begins it.
 * @module
 */

import type { Clock } from "../../host/clock.ts";
import { type BatchHeader, BatchKind } from "../../model/batch.ts";
import { checkpointPayload } from "../format/batch-writer.ts";
import { smallSegmentBytes } from "../format/format.ts";
import type { Segments } from "../segments/segments.ts";
import type { LogState } from "../state/log-state.ts";
import type { Proposal, SegmentLimits } from "../state/types.ts";

/** Tracks the size and age of the segment that the next batch belongs to. */
export class Rolling {
  readonly #log: LogState;
  readonly #segments: Segments;
  readonly #clock: Clock;
  readonly #isPacking: (() => boolean) | undefined;
  /** Without limits, segments roll only on request. */
  limits: SegmentLimits | undefined;
  /** Index of the segment's checkpoint. */
  #firstIndex = 0;
  #bytes = 0;
  /** Append time of the segment's checkpoint, if known. */
  #sinceMicros: number | undefined;
  /** Append time of the newest durable checkpoint, if known. */
  #durableSinceMicros: number | undefined;

  constructor(log: LogState, segments: Segments, clock: Clock, isPacking?: () => boolean) {
    this.#isPacking = isPacking;
    this.#log = log;
    this.#segments = segments;
    this.#clock = clock;
    this.rolledBack();
  }

  /** Whether the segment has batches besides its checkpoint. */
  get isBegun(): boolean {
    return this.#log.assigned.index > this.#firstIndex + 1;
  }

  /**
   * Whether the next batch must be a checkpoint. Never true right after a checkpoint. Otherwise a checkpoint that is
   * larger than the size limit would cause another one, endlessly.
   */
  get isDue(): boolean {
    if (!this.limits || !this.isBegun) return false;
    if (this.#bytes >= this.limits.maxBytes) return true;
    const since = this.#sinceMicros;
    if (since === undefined || this.#clock.nowMicros() - since < this.limits.maxAgeMicros) return false;
    return !(this.#bytes < smallSegmentBytes && this.#isPacking?.() && this.limits.mayStaySmall?.());
  }

  /** The next checkpoint. */
  checkpoint(): Proposal {
    const { assigned, machine } = this.#log;
    const payload = checkpointPayload(assigned.term, assigned.digest, machine.snapshot(assigned));
    return { kind: BatchKind.checkpoint, payload, recordCount: 0 };
  }

  /**
   * Called when the state machine's snapshot is too large for a checkpoint. Resets the segment's size and age, so that
   * the next attempt comes when a limit is reached again.
   */
  postpone(): void {
    this.#bytes = 0;
    this.#sinceMicros = this.#clock.nowMicros();
  }

  /** A batch of `bytes` was assigned its position. */
  assigned(batch: BatchHeader, bytes: number): void {
    if (batch.kind === BatchKind.checkpoint) {
      this.#firstIndex = batch.index;
      this.#bytes = 0;
      this.#sinceMicros = this.#clampToNow(batch.appendTimeMicros);
    }
    this.#bytes += bytes;
  }

  /** A batch is durable. */
  durable(kind: BatchKind, appendTimeMicros: number): void {
    if (kind === BatchKind.checkpoint) this.#durableSinceMicros = this.#clampToNow(appendTimeMicros);
  }

  /** Called when the newest checkpoint was read from disk. After a restart, its append time is unknown until then. */
  read(checkpoint: { appendTimeMicros: number }): void {
    const sinceMicros = this.#clampToNow(checkpoint.appendTimeMicros);
    this.#durableSinceMicros ??= sinceMicros;
    this.#sinceMicros ??= sinceMicros;
  }

  /**
   * Caps an append time at the current time. Append times never decrease, so they are in the future after the clock was
   * set back. Without the cap, the segment would not age until the clock had caught up.
   */
  #clampToNow(appendTimeMicros: number): number {
    return Math.min(appendTimeMicros, this.#clock.nowMicros());
  }

  /**
   * The log was truncated or replaced. If a different checkpoint is now the newest, that checkpoint's append time is
   * unknown.
   */
  changed(): void {
    const before = this.#firstIndex;
    this.rolledBack();
    if (this.#firstIndex === before) return;
    this.#durableSinceMicros = undefined;
    this.#sinceMicros = undefined;
  }

  /** Called when all batches that weren't durable have been rolled back. */
  rolledBack(): void {
    const { unflushed } = this.#log;
    const checkpoint = unflushed.lastCheckpoint;
    const active = this.#segments.active;
    this.#firstIndex = checkpoint ?? active?.firstIndex ?? this.#log.base.index;
    this.#bytes = checkpoint === undefined ? (active?.sizeBytes ?? 0) : 0;
    for (let index = checkpoint ?? unflushed.startIndex; index < unflushed.endIndex; index++)
      this.#bytes += unflushed.entry(index).bytes;
    this.#sinceMicros = this.#durableSinceMicros;
  }
}
