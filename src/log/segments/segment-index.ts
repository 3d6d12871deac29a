/**
 * The sparse index of a segment. It locates about one batch in every 4 KiB, and lists the control batches. If it is
 * lost, it is rebuilt by a scan.
 *
 * The entries have the same layout in memory as in the index file.
 * @module
 */

import { getU64, putU32, putU64, sameBytes, viewOf } from "../../base/bytes.ts";
import type { Hash } from "../../host/hash.ts";
import { type BatchHeader, BatchKind } from "../../model/batch.ts";
import { indexFile as at } from "../format/format.ts";

/** An indexed batch. */
export interface IndexEntry {
  readonly baseOffset: number;
  readonly index: number;
  readonly appendTimeMicros: number;
  /** Position in the segment's file. */
  readonly position: number;
}

/** A batch that is added to the index. */
export interface IndexedBatch extends IndexEntry {
  /** Whether it is a control batch, which has no records. */
  readonly isControl: boolean;
}

/** Describes the batch at `position` of a segment for its index. */
export function indexedBatch(
  { kind, baseOffset, index, appendTimeMicros }: BatchHeader,
  position: number,
): IndexedBatch {
  return { baseOffset, index, appendTimeMicros, position, isControl: kind !== BatchKind.records };
}

/** Keys to search by. */
export type IndexKey = "baseOffset" | "index" | "appendTimeMicros" | "position";

const keyAt: Record<IndexKey, number> = {
  baseOffset: at.entryOffsetAt,
  index: at.entryIndexAt,
  appendTimeMicros: at.entryTimeAt,
  position: at.entryPositionAt,
};

/** The index of one segment. Entries are in the order of their positions. */
export class SegmentIndex {
  #bytes = new Uint8Array(4 * at.entryBytes);
  #view = viewOf(this.#bytes);
  #count = 0;
  /** Indexes of control batches, ascending. */
  #controls: number[] = [];
  #isFromFile = false;

  get count(): number {
    return this.#count;
  }

  /** Whether the index was read from its file. Such an index may no longer match the segment. */
  get isFromFile(): boolean {
    return this.#isFromFile;
  }

  get memoryBytes(): number {
    return this.#bytes.length + this.#controls.length * at.controlBytes;
  }

  /** Log indexes of the segment's control batches, ascending. */
  get controls(): readonly number[] {
    return this.#controls;
  }

  /** Adds a batch. It gets an entry if it is 4 KiB or more after the last entry. Control batches are always listed. */
  add(entry: IndexedBatch): void {
    // Skip duplicates: a scan that resumes at the last entry adds that entry's batch again.
    if (entry.isControl && (this.#controls.at(-1) ?? -1) < entry.index) this.#controls.push(entry.index);
    const last = this.#count > 0 ? this.#read(this.#count - 1, "position") : -at.interval;
    if (entry.position - last < at.interval) return;
    if ((this.#count + 1) * at.entryBytes > this.#bytes.length) {
      const grown = new Uint8Array(this.#bytes.length * 2);
      grown.set(this.#bytes);
      this.#bytes = grown;
      this.#view = viewOf(grown);
    }
    const start = this.#count * at.entryBytes;
    putU64(this.#bytes, start + at.entryOffsetAt, entry.baseOffset);
    putU64(this.#bytes, start + at.entryIndexAt, entry.index);
    putU64(this.#bytes, start + at.entryTimeAt, entry.appendTimeMicros);
    putU64(this.#bytes, start + at.entryPositionAt, entry.position);
    this.#count += 1;
  }

  /** The last entry. */
  last(): IndexEntry | undefined {
    return this.#entry(this.#count - 1);
  }

  #entry(entry: number): IndexEntry | undefined {
    if (entry < 0) return undefined;
    return {
      baseOffset: this.#read(entry, "baseOffset"),
      index: this.#read(entry, "index"),
      appendTimeMicros: this.#read(entry, "appendTimeMicros"),
      position: this.#read(entry, "position"),
    };
  }

  /** The last entry whose `key` is below `value`. A search continues from there. */
  lastBelow(key: IndexKey, value: number): IndexEntry | undefined {
    return this.#entry(this.#countBelow(key, value) - 1);
  }

  /**
   * Position of the first entry in a range whose batches have at least `minBytes` and include a control batch. All
   * batches of an entry begin within 4 KiB of it.
   */
  nearLargeControl(
    { fromIndex, belowPosition, sizeBytes }: { fromIndex: number; belowPosition: number; sizeBytes: number },
    minBytes: number,
  ): number | undefined {
    const controls = this.#controls;
    for (let index = fromIndex; ;) {
      const control = controls[countWhile(controls.length, (i) => (controls[i] ?? index) < index)];
      if (control === undefined) return undefined;
      const next = this.#countBelow("index", control + 1);
      const position = this.#read(next - 1, "position");
      if (position >= belowPosition) return undefined;
      if (next === this.#count) return sizeBytes - position >= minBytes ? position : undefined;
      if (this.#read(next, "position") - position >= minBytes) return position;
      index = this.#read(next, "index");
    }
  }

  #countBelow(key: IndexKey, value: number): number {
    return countWhile(this.#count, (entry) => this.#read(entry, key) < value);
  }

  /** Whether this index is a prefix of `all`, the complete index of the segment. */
  isPartOf(all: SegmentIndex): boolean {
    const bytes = this.#count * at.entryBytes;
    const last = this.last()?.index ?? -1;
    const controls = all.#controls.filter((control) => control < last);
    return (
      this.#count <= all.#count &&
      sameBytes(this.#bytes.subarray(0, bytes), all.#bytes.subarray(0, bytes)) &&
      controls.length === this.#controls.length &&
      controls.every((control, i) => control === this.#controls[i])
    );
  }

  /** Contents of the index file. */
  toFile(group: number, segment: number, hash: Hash): Uint8Array {
    const controlsAt = at.headerBytes + this.#count * at.entryBytes;
    const file = new Uint8Array(controlsAt + this.#controls.length * at.controlBytes);
    putU32(file, at.magicAt, at.magic);
    putU32(file, at.versionAt, at.version);
    putU64(file, at.groupAt, group);
    putU64(file, at.segmentAt, segment);
    putU64(file, at.countAt, this.#count);
    putU32(file, at.controlsAt, this.#controls.length);
    for (const [i, index] of this.#controls.entries()) putU64(file, controlsAt + i * at.controlBytes, index);
    file.set(this.#bytes.subarray(0, this.#count * at.entryBytes), at.headerBytes);
    putU32(file, at.crcAt, hash.crc32(file.subarray(at.magicAt)));
    return file;
  }

  /**
   * Reads the contents of an index file. Returns `undefined` if it is invalid or belongs to another segment.
   * @param storeBytes Length of the segment. No entry may be beyond it.
   */
  static fromFile(
    file: Uint8Array,
    of: { group: number; segment: number; storeBytes: number },
    hash: Hash,
  ): SegmentIndex | undefined {
    if (file.length < at.headerBytes) return undefined;
    const view = viewOf(file);
    const count = getU64(view, at.countAt);
    const controls = view.getUint32(at.controlsAt, true);
    const controlsAt = at.headerBytes + count * at.entryBytes;
    const isValid =
      view.getUint32(at.magicAt, true) === at.magic &&
      view.getUint32(at.versionAt, true) === at.version &&
      getU64(view, at.groupAt) === of.group &&
      getU64(view, at.segmentAt) === of.segment &&
      file.length === controlsAt + controls * at.controlBytes &&
      view.getUint32(at.crcAt, true) === hash.crc32(file.subarray(at.magicAt));
    if (!isValid) return undefined;
    const index = new SegmentIndex();
    index.#isFromFile = true;
    index.#bytes = new Uint8Array(Math.max(count, 4) * at.entryBytes);
    index.#bytes.set(file.subarray(at.headerBytes, controlsAt));
    index.#view = viewOf(index.#bytes);
    index.#count = count;
    const last = index.last();
    if (last !== undefined && last.position >= of.storeBytes) return undefined;
    // Leave out control batches from the last entry on: that part of the segment may have changed since the file was
    // written, and is scanned again.
    for (let i = 0; i < controls; i++) {
      const control = getU64(view, controlsAt + i * at.controlBytes);
      if (last !== undefined && control < last.index) index.#controls.push(control);
    }
    return index;
  }

  #read(entry: number, key: IndexKey): number {
    return getU64(this.#view, entry * at.entryBytes + keyAt[key]);
  }
}

/** A binary search for the length of the prefix in which `holds` is true. */
function countWhile(length: number, holds: (at: number) => boolean): number {
  let low = 0;
  let high = length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (holds(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}
