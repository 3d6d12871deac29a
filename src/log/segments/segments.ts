/**
 * The segments of one log, in order and without gaps. The last one is active. The others are sealed and, unless they
 * are repaired, never written again.
 * @module
 */

import { present } from "../../base/assert.ts";
import type { BatchHeader, StoredBatch } from "../../model/batch.ts";
import { isCorruption, missingIn } from "../state/corruption-errors.ts";
import type { LogState } from "../state/log-state.ts";
import type { SegmentSize } from "../state/types.ts";
import { type ReadLimit, Segment, type SegmentContext, searchEnd, type Wanted } from "./segment.ts";

/** All segments of a log, in order. */
export class Segments {
  readonly #group: number;
  #folder: string;
  readonly #context: SegmentContext;
  #segments: Segment[] = [];
  /** Cached, because each append asks for it. */
  #storedBytes: number | undefined;
  #mayHaveFolder = false;

  /** @param found First index and size of each existing segment, in order. */
  constructor(group: number, folder: string, found: readonly SegmentSize[], context: SegmentContext) {
    this.#group = group;
    this.#folder = folder;
    this.#context = context;
    this.restart(folder, found);
  }

  /** Replaces all segments with those in another folder. */
  restart(folder: string, found: readonly SegmentSize[]): void {
    const group = this.#group;
    this.leave();
    this.#folder = folder;
    if (found.length > 0) this.needsFolder();
    this.#segments = found.map((segment) => new Segment(folder, { group, ...segment }, this.#context, this));
    this.resized();
  }

  /** Called before the folder is created. */
  needsFolder(): void {
    this.#mayHaveFolder = true;
    this.#context.withoutFolder?.delete(this.#group);
  }

  /** Also true after a first flush that has failed. */
  get mayHaveFolder(): boolean {
    return this.#mayHaveFolder;
  }

  /** The log was removed or replaced. Frees the memory of its segments. */
  leave(): void {
    for (const segment of this.#segments) segment.leave();
  }

  get folder(): string {
    return this.#folder;
  }

  /** The segment that batches are appended to; `undefined` before the first flush. */
  get active(): Segment | undefined {
    return this.#segments.at(-1);
  }

  get storedBytes(): number {
    this.#storedBytes ??= this.#segments.reduce((bytes, { sizeBytes }) => bytes + sizeBytes, 0);
    return this.#storedBytes;
  }

  /** Called when a segment has changed its size, or was removed. */
  resized(): void {
    this.#storedBytes = undefined;
  }

  /**
   * The segments from the log's start (`base`) on, as they will be when all durable batches are flushed. A batch that
   * is both in the journal and in a segment counts once.
   */
  sizes({ base, flushed, unflushed }: LogState): SegmentSize[] {
    const sizes = this.#segments
      .filter(({ firstIndex }) => firstIndex >= base.index && firstIndex < flushed.segment)
      .map(({ firstIndex, sizeBytes }) => ({ firstIndex, sizeBytes }));
    if (flushed.position > 0) sizes.push({ firstIndex: flushed.segment, sizeBytes: flushed.position });
    const { checkpoints, startIndex, endIndex } = unflushed;
    const last = sizes.at(-1);
    if (last) last.sizeBytes += unflushed.bytesBetween(startIndex, checkpoints[0] ?? endIndex);
    for (const [at, firstIndex] of checkpoints.entries()) {
      sizes.push({ firstIndex, sizeBytes: unflushed.bytesBetween(firstIndex, checkpoints[at + 1] ?? endIndex) });
    }
    return sizes;
  }

  /** Begins the next segment. */
  begin(firstIndex: number): void {
    this.#segments.push(
      new Segment(this.#folder, { group: this.#group, firstIndex, sizeBytes: 0 }, this.#context, this),
    );
  }

  /** The newest segment could not be written. The previous one is active again. */
  abandonLast(): void {
    this.#segments.pop()?.leave();
    this.resized();
  }

  /** The segment that begins with the batch at `index`. */
  beginningAt(index: number): Segment | undefined {
    return this.#segments.find(({ firstIndex }) => firstIndex === index);
  }

  /** Segment and position after the batch at `index`. */
  async placeAfter(index: number): Promise<{ segment: number; position: number }> {
    const holder = this.#segments.findLast(({ firstIndex }) => firstIndex <= index);
    const segment = present(holder, `batch ${index} of group ${this.#group} is in no segment`);
    return { segment: segment.firstIndex, position: await segment.endOf(index) };
  }

  /** Truncates the segment list at a position, and closes the handles so that the caller can truncate the files. */
  async truncateTo(place: { segment: number; position: number }): Promise<void> {
    for (const segment of this.#segments) if (segment.firstIndex > place.segment) segment.leave();
    this.#segments = this.#segments.filter(({ firstIndex }) => firstIndex <= place.segment);
    this.resized();
    this.active?.truncateTo(place.position);
    await this.#context.handles.closeBelow(this.#folder);
  }

  /** Removes the segments before the one that begins at `index`. */
  async removeBefore(index: number): Promise<void> {
    const dropped = this.#segments.filter(({ firstIndex }) => firstIndex < index);
    this.#segments = this.#segments.filter(({ firstIndex }) => firstIndex >= index);
    this.resized();
    for (const segment of dropped) segment.leave();
    for (const segment of dropped) await segment.remove();
  }

  /** Reads batches from one segment, beginning with the first batch that matches `from`. */
  async read(from: Wanted, limit: ReadLimit): Promise<StoredBatch[]> {
    // Removing segments replaces the array, so this reference keeps all its segments during the read.
    const segments = this.#segments;
    for (let at = await lastBelow(segments, { key: from.key, value: searchEnd(from) }); at < countNonEmpty(segments);) {
      const segment = present(segments[at], "the segment found by the search is missing");
      const next = segments[at + 1];
      try {
        const { batches, end } = await segment.read(from, limit);
        if (batches.length > 0 || !end) return batches;
        // The segment has grown, and may even have been sealed, since the read reached its end. Read it again.
        if (end.position < segment.sizeBytes) continue;
        // The next segment must continue here, otherwise batches are missing.
        if (next && end.nextIndex !== next.firstIndex)
          throw missingIn(this.#folder, `batch ${end.nextIndex}`, this.#group);
        at += 1;
      } catch (error) {
        const following = isCorruption(error) ? await skipCorrupt(segments, at, from) : undefined;
        if (following === undefined) throw error;
        at = following;
      }
    }
    return [];
  }

  /** Headers of the next few batches from `index` on, all from one segment. */
  async headers(index: number, belowIndex: number): Promise<BatchHeader[]> {
    return (await this.#holding(index)?.headers(index, belowIndex)) ?? [];
  }

  /** Indexes of the control batches from `index` on. */
  async controls(index: number): Promise<number[]> {
    const segments = this.#segments;
    const holder = segments.findLastIndex(({ firstIndex }) => firstIndex <= index);
    const found: number[] = [];
    for (const segment of segments.slice(Math.max(holder, 0))) found.push(...(await segment.controls()));
    return found.filter((control) => control >= index);
  }

  /**
   * Indexes of the control batches in every segment that contains a term change. The first batch of each term is among
   * them. Those segments are found by binary search over their first headers.
   * @param endTerm Term at the end of the last segment.
   */
  async controlsWhereTermsChange(endTerm: number): Promise<number[]> {
    const segments = this.#segments.slice(0, countNonEmpty(this.#segments));
    const termAt = async (at: number) => (at < segments.length ? (await segments[at]?.first())?.term : endTerm);
    const found: number[] = [];
    const search = async (from: number, to: number, term: number | undefined): Promise<void> => {
      const next = await termAt(to);
      if (from >= to || term === next) return;
      if (to - from === 1) {
        found.push(...((await segments[from]?.controls()) ?? []));
        return;
      }
      const middle = (from + to) >>> 1;
      await search(from, middle, term);
      await search(middle, to, await termAt(middle));
    };
    await search(0, segments.length, await termAt(0));
    return found;
  }

  /** Header of the batch at `index`; `undefined` if no segment has it. */
  async headerAt(index: number): Promise<BatchHeader | undefined> {
    return await this.#holding(index)?.headerAt(index);
  }

  /**
   * First index of the last segment that begins at or below `offset`, or of the first segment if none does. `undefined`
   * if there are no segments.
   */
  async lastBelow(offset: number): Promise<number | undefined> {
    const segments = this.#segments;
    return segments[await lastBelow(segments, { key: "baseOffset", value: offset + 1 })]?.firstIndex;
  }

  #holding(index: number): Segment | undefined {
    return this.#segments.findLast(({ firstIndex, sizeBytes }) => firstIndex <= index && sizeBytes > 0);
  }

  /** Writes the index file of the active segment, if the index is in memory and has changed. */
  async close(): Promise<void> {
    if (this.active?.indexChanged) await this.active.writeIndexFile();
  }
}

/** Number of segments with batches. The last segment is empty until its first write has been synced. */
function countNonEmpty(segments: readonly Segment[]): number {
  return segments.length - (segments.at(-1)?.sizeBytes === 0 ? 1 : 0);
}

/** Array index of the last segment whose first batch has a key below `value`, or 0. Unreadable segments are skipped. */
async function lastBelow(segments: readonly Segment[], { key, value }: Pick<Wanted, "key" | "value">): Promise<number> {
  let low = 0;
  let high = countNonEmpty(segments);
  while (low < high) {
    const middle = (low + high) >>> 1;
    let probe = middle;
    let found: number | undefined;
    for (; probe < high && found === undefined; probe++) found = await firstKey(segments[probe], key);
    if (found !== undefined && found < value) low = probe;
    else high = middle;
  }
  return Math.max(low - 1, 0);
}

/**
 * Array index of the next readable segment, provided that the wanted batch can't be in an earlier segment. The read can
 * then skip the corrupt batches in between. A search by append time never skips, because batches in two segments may
 * have the same time.
 */
async function skipCorrupt(
  segments: readonly Segment[],
  after: number,
  { key, value }: Pick<Wanted, "key" | "value">,
): Promise<number | undefined> {
  if (key === "appendTimeMicros") return undefined;
  for (let at = after + 1; at < countNonEmpty(segments); at++) {
    const first = await firstKey(segments[at], key);
    if (first !== undefined) return first <= value ? at : undefined;
  }
  return undefined;
}

/** Returns `undefined` if the first batch is unreadable. */
async function firstKey(segment: Segment | undefined, key: Wanted["key"]): Promise<number | undefined> {
  if (key === "index") return segment?.firstIndex;
  try {
    return (await segment?.first())?.[key];
  } catch (error) {
    if (!isCorruption(error)) throw error;
    return undefined;
  }
}
