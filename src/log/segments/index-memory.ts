/** A segment with an index in memory. */
interface IndexedSegment {
  /** Whether the index in memory has more entries than its file. */
  readonly indexChanged: boolean;
  forgetIndex(): void;
}

/**
 * Limits the memory used by segment indexes. Evicts the least recently used ones, but never an index with unsaved
 * entries, because the next read would then have to scan the segment.
 */
export class IndexMemory {
  readonly #maxBytes: number;
  /** Memory used by each index that is saved in its file, least recently used first. */
  readonly #written = new Map<IndexedSegment, number>();
  /** Memory used by the unsaved indexes, which belong to active segments. */
  readonly #changed = new Map<IndexedSegment, number>();
  #writtenBytes = 0;
  #changedBytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** Whether flushes must write the index files of active segments, so that their indexes can be evicted. */
  get mustWrite(): boolean {
    return this.#changedBytes > this.#maxBytes / 2;
  }

  /** The index of a segment was used or changed. */
  touch(segment: IndexedSegment, memoryBytes: number): void {
    this.drop(segment);
    if (segment.indexChanged) {
      this.#changed.set(segment, memoryBytes);
      this.#changedBytes += memoryBytes;
    } else {
      this.#written.set(segment, memoryBytes);
      this.#writtenBytes += memoryBytes;
    }
    if (this.#changedBytes + this.#writtenBytes <= this.#maxBytes) return;
    for (const oldest of this.#written.keys()) {
      if (oldest === segment) return;
      this.drop(oldest);
      oldest.forgetIndex();
      if (this.#changedBytes + this.#writtenBytes <= this.#maxBytes) return;
    }
  }

  /** The index of a segment is no longer in memory. */
  drop(segment: IndexedSegment): void {
    this.#writtenBytes -= this.#written.get(segment) ?? 0;
    this.#written.delete(segment);
    this.#changedBytes -= this.#changed.get(segment) ?? 0;
    this.#changed.delete(segment);
  }
}
