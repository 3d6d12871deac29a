/**
 * A log's *flushed position* is the point up to which its segments are synced. This module tracks the positions that
 * the journal hasn't recorded yet. They are written with the next journal frame, or in a frame of their own after a
 * short delay.
 * @module
 */
import { RecordKind, segmentPositionBody } from "../format/format.ts";
import type { FrameBuilder } from "../format/frame-writer.ts";
import { writeSegmentPosition } from "./group-state.ts";
import { flushedPositionOf, isFlushed, type LogState } from "./log-state.ts";

/** New flushed positions of all logs in a data folder. */
export class FlushedPositions {
  readonly #stateOf: (group: number) => LogState | undefined;
  /** Groups whose flushed position has advanced since it was written. */
  readonly #waiting = new Set<number>();
  /** Groups whose flushed position is in the frame being written. */
  #inFrame: number[] = [];
  /** Groups with a `placed` record in the frame being written. That record says that the first segment exists. */
  #placedInFrame: number[] = [];

  constructor(stateOf: (group: number) => LogState | undefined) {
    this.#stateOf = stateOf;
  }

  /** Whether there are positions to write. */
  get hasWaiting(): boolean {
    return this.#waiting.size > 0;
  }

  /** The flushed position of a log has advanced, or the commit index that is recorded with it. */
  add(group: number): void {
    this.#waiting.add(group);
  }

  /** The flushed position of a log is obsolete, for example after a truncation. */
  drop(group: number): void {
    this.#waiting.delete(group);
    this.#inFrame = this.#inFrame.filter((waiting) => waiting !== group);
  }

  /** A log was removed. None of its state may carry over to a new log of the same group. */
  forget(group: number): void {
    this.drop(group);
    this.#placedInFrame = this.#placedInFrame.filter((placed) => placed !== group);
  }

  /** Adds as many waiting positions to the frame as fit. */
  write(frame: FrameBuilder): void {
    this.#placedInFrame = [];
    for (const group of this.#waiting) {
      const state = this.#stateOf(group);
      if (!state || state.hasFiles || !isFlushed(state)) continue;
      if (!frame.fits(0)) return;
      frame.add(RecordKind.placed, group, state.logNumber, 0);
      this.#placedInFrame.push(group);
    }
    for (const group of this.#waiting) {
      // A flushed position that doesn't fit can be recorded later. Until then, recovery reads the segments starting at
      // the previous flushed position.
      if (!this.writeOne(group, frame)) return;
    }
  }

  /**
   * Adds a group's flushed position to the frame, unless it is already recorded. Returns false if it doesn't fit. In
   * the journal, a flushed position must come before the group's later batches.
   */
  writeOne(group: number, frame: FrameBuilder): boolean {
    if (!this.#waiting.has(group)) return true;
    const state = this.#stateOf(group);
    if (state) {
      if (!frame.fits(segmentPositionBody.bytes)) return false;
      const at = frame.add(RecordKind.mark, group, state.logNumber, segmentPositionBody.bytes);
      writeSegmentPosition(frame.bytes, at, flushedPositionOf(state));
      state.savedCommit = state.committed;
    }
    this.#waiting.delete(group);
    this.#inFrame.push(group);
    return true;
  }

  /** The frame is durable. */
  written(): void {
    for (const group of this.#placedInFrame) {
      const state = this.#stateOf(group);
      if (state) state.hasFiles = true;
    }
    this.#inFrame = [];
  }

  /** The frame was not written. */
  rejected(): void {
    // Queue the positions again, because they must be recorded before their groups' later batches.
    for (const group of this.#inFrame) this.#waiting.add(group);
    this.#inFrame = [];
    this.#placedInFrame = [];
  }
}
