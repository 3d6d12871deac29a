/**
 * Locates a log's unflushed batches: those that are only in the journal. Takes 16 bytes of memory for each batch.
 *
 * - Entries are in index order without gaps, from `startIndex` on.
 * - A ring position is the number of the journal file times the file size, plus the position in the file.
 * @module
 */

import { assert } from "../../base/assert.ts";
import { putU32, putU64, readU32, readU64 } from "../../base/bytes.ts";
import { none, orNone, pushed } from "../../base/lists.ts";
import { BatchKind } from "../../model/batch.ts";
import { unflushedList as list } from "../format/format.ts";

// rule tail-memory: 16 bytes for each batch
const fields = 4;
const saturated = 0xffff_ffff;
const noEntries = new Uint32Array(0);

/** Location of an unflushed batch in the journal. */
export interface UnflushedBatch {
  readonly ringPosition: number;
  readonly bytes: number;
  readonly baseOffset: number;
}

/** The unflushed batches of one log. */
export class UnflushedBatches {
  #startIndex: number;
  /**
   * Four numbers for each batch: ring position, length, offset relative to `#originOffset`, and time relative to
   * `#originMs` (milliseconds, saturating).
   */
  #entries = noEntries;
  #first = 0;
  #count = 0;
  #bytes = 0;
  #originOffset = 0;
  #originMs = 0;
  /**
   * Indexes of checkpoints, ascending. A checkpoint begins a new segment, so a flush stops before the next checkpoint.
   */
  #checkpoints: readonly number[] = none;
  /** Indexes of control batches, ascending. Checkpoints are control batches. */
  #controls: readonly number[] = none;

  constructor(startIndex: number) {
    this.#startIndex = startIndex;
  }

  /** Decodes the output of `encode`. */
  static decode(bytes: Uint8Array, at: number): UnflushedBatches {
    const batches = new UnflushedBatches(readU64(bytes, at + list.startIndexAt));
    batches.#originOffset = readU64(bytes, at + list.originOffsetAt);
    batches.#originMs = readU64(bytes, at + list.originMsAt);
    batches.#count = readU32(bytes, at + list.countAt);
    const entries = new Uint32Array(batches.#count * fields);
    let next = at + list.headerBytes;
    for (let i = 0; i < entries.length; i++, next += 4) entries[i] = readU32(bytes, next);
    for (let i = 1; i < entries.length; i += fields) batches.#bytes += entries[i] ?? 0;
    batches.#entries = entries;
    for (let left = readU32(bytes, at + list.controlsAt); left > 0; left--, next += list.controlBytes) {
      const control = readU32(bytes, next);
      const index = batches.#startIndex + (control >>> 1);
      batches.#controls = pushed(batches.#controls, index);
      if (control & 1) batches.#checkpoints = pushed(batches.#checkpoints, index);
    }
    return batches;
  }

  get encodedBytes(): number {
    return list.headerBytes + this.#count * list.entryBytes + this.#controls.length * list.controlBytes;
  }

  /** Writes the list in the format of the journal's index. */
  encode(into: Uint8Array, at: number): void {
    putU64(into, at + list.startIndexAt, this.#startIndex);
    putU64(into, at + list.originOffsetAt, this.#originOffset);
    putU64(into, at + list.originMsAt, this.#originMs);
    putU32(into, at + list.countAt, this.#count);
    putU32(into, at + list.controlsAt, this.#controls.length);
    let next = at + list.headerBytes;
    const end = (this.#first + this.#count) * fields;
    for (let i = this.#first * fields; i < end; i++, next += 4) putU32(into, next, this.#entries[i] ?? 0);
    const checkpoints = new Set(this.#checkpoints);
    for (const index of this.#controls) {
      putU32(into, next, 2 * (index - this.#startIndex) + (checkpoints.has(index) ? 1 : 0));
      next += list.controlBytes;
    }
  }

  get startIndex(): number {
    return this.#startIndex;
  }

  get endIndex(): number {
    return this.#startIndex + this.#count;
  }

  get count(): number {
    return this.#count;
  }

  /** Bytes of all batches, headers included. */
  get bytes(): number {
    return this.#bytes;
  }

  push(batch: {
    ringPosition: number;
    bytes: number;
    baseOffset: number;
    appendTimeMicros: number;
    kind: BatchKind;
  }): void {
    if (this.#count === 0) {
      this.#originOffset = batch.baseOffset;
      this.#originMs = Math.floor(batch.appendTimeMicros / 1000);
    }
    if (batch.baseOffset - this.#originOffset > saturated) this.#moveOrigin();
    assert(
      batch.baseOffset - this.#originOffset <= saturated,
      "the unflushed batches of a log span more than 2^32 offsets",
    );
    this.#reserve();
    const at = (this.#first + this.#count) * fields;
    const { baseOffset, appendTimeMicros } = batch;
    this.#entries[at] = batch.ringPosition;
    this.#entries[at + 1] = batch.bytes;
    this.#entries[at + 2] = baseOffset - this.#originOffset;
    this.#entries[at + 3] = Math.min(Math.floor(appendTimeMicros / 1000) - this.#originMs, saturated);
    if (batch.kind === BatchKind.checkpoint) this.#checkpoints = pushed(this.#checkpoints, this.endIndex);
    if (batch.kind !== BatchKind.records) this.#controls = pushed(this.#controls, this.endIndex);
    this.#count += 1;
    this.#bytes += batch.bytes;
  }

  entry(index: number): UnflushedBatch {
    const at = this.#at(index);
    return {
      ringPosition: this.#entries[at] ?? 0,
      bytes: this.#entries[at + 1] ?? 0,
      baseOffset: this.#originOffset + (this.#entries[at + 2] ?? 0),
    };
  }

  /** The batch was relocated within the journal. */
  move(index: number, ringPosition: number): void {
    this.#entries[this.#at(index)] = ringPosition;
  }

  /** Index of the first batch with a base offset at or above `offset`, or the end. */
  firstAtOffset(offset: number): number {
    return this.#firstWhere(2, offset - this.#originOffset);
  }

  /**
   * Index of the first batch that may have been appended at or after `micros`. Times are rounded down to milliseconds.
   */
  firstAtTime(micros: number): number {
    return this.#firstWhere(3, Math.min(Math.floor(micros / 1000) - this.#originMs, saturated));
  }

  /** Index of the first checkpoint at or above `index`. */
  checkpointFrom(index: number): number | undefined {
    return this.#checkpoints.find((checkpoint) => checkpoint >= index);
  }

  isCheckpoint(index: number): boolean {
    return this.#checkpoints.includes(index);
  }

  get checkpoints(): readonly number[] {
    return this.#checkpoints;
  }

  get controls(): readonly number[] {
    return this.#controls;
  }

  /** Bytes of the batches in `[from, below)`. */
  bytesBetween(from: number, below: number): number {
    if (from === this.#startIndex && below === this.endIndex) return this.#bytes;
    let bytes = 0;
    for (let index = from; index < below; index++) bytes += this.entry(index).bytes;
    return bytes;
  }

  get lastCheckpoint(): number | undefined {
    return this.#checkpoints.at(-1);
  }

  /** Removes the batches before `index`, which were flushed. */
  removeBefore(index: number): void {
    const count = Math.min(Math.max(index - this.#startIndex, 0), this.#count);
    for (let i = this.#startIndex; i < this.#startIndex + count; i++) this.#bytes -= this.entry(i).bytes;
    this.#first += count;
    this.#count -= count;
    this.#startIndex = index;
    this.#checkpoints = orNone(this.#checkpoints.filter((checkpoint) => checkpoint >= index));
    this.#controls = orNone(this.#controls.filter((control) => control >= index));
    if (this.#count === 0) {
      this.#first = 0;
      if (this.#entries.length > 64 * fields) this.#entries = noEntries;
    }
  }

  /** Removes the batches from `index` on. */
  truncateTo(index: number): void {
    assert(
      index >= this.#startIndex,
      `the unflushed batches begin at ${this.#startIndex}, so they can't be truncated to ${index}`,
    );
    for (let i = index; i < this.endIndex; i++) this.#bytes -= this.entry(i).bytes;
    this.#count = Math.min(this.#count, index - this.#startIndex);
    this.#checkpoints = orNone(this.#checkpoints.filter((checkpoint) => checkpoint < index));
    this.#controls = orNone(this.#controls.filter((control) => control < index));
  }

  #at(index: number): number {
    // The message is built only on failure, because reclamation calls this for every log.
    if (!(index >= this.#startIndex && index < this.endIndex))
      assert(false, `batch ${index} is not among the unflushed ones`);
    return (this.#first + index - this.#startIndex) * fields;
  }

  #firstWhere(field: number, atLeast: number): number {
    let low = 0;
    let high = this.#count;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#entries[(this.#first + middle) * fields + field] ?? 0) < atLeast) low = middle + 1;
      else high = middle;
    }
    return this.#startIndex + low;
  }

  #reserve(): void {
    if ((this.#first + this.#count + 1) * fields <= this.#entries.length) return;
    const live = this.#entries.subarray(this.#first * fields, (this.#first + this.#count) * fields);
    // If the front half is free, moving the entries there is enough. Otherwise the capacity doubles.
    const canCompact = this.#first >= this.#count && this.#first > 0;
    const entries = canCompact ? this.#entries : new Uint32Array(Math.max(8 * fields, this.#entries.length * 2));
    if (canCompact) entries.copyWithin(0, this.#first * fields, (this.#first + this.#count) * fields);
    else entries.set(live, 0);
    this.#entries = entries;
    this.#first = 0;
  }

  #moveOrigin(): void {
    const shift = this.#entries[this.#first * fields + 2] ?? 0;
    for (let i = this.#first; i < this.#first + this.#count; i++) {
      this.#entries[i * fields + 2] = (this.#entries[i * fields + 2] ?? 0) - shift;
    }
    this.#originOffset += shift;
  }
}
