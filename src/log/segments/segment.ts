/**
 * A segment: a file of contiguous batches, and the sparse index that locates them.
 *
 * - Bytes below `sizeBytes` are valid and synced. Later bytes are ignored.
 * - Losing the index costs a scan, never data.
 * @module
 */

import { borrowBytes } from "../../base/buffer-pool.ts";
import type { Disk, DiskFile } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import type { BatchHeader, StoredBatch } from "../../model/batch.ts";
import type { TailraceError } from "../../model/errors.ts";
import type { FileHandles } from "../disk/file-handles.ts";
import { isDiskFailure, readAt } from "../disk/files.ts";
import { batchBytes, readBatch, readHeader, whyMisnamed, whyNoHeader } from "../format/batch-reader.ts";
import { batchHeader, inDataFolder, indexFile, indexName, segmentName, smallSegmentBytes } from "../format/format.ts";
import { corruptAt, isCorruption, lostByDisk, unreadable } from "../state/corruption-errors.ts";
import type { IndexMemory } from "./index-memory.ts";
import { firstHeader } from "./segment-files.ts";
import { type IndexedBatch, type IndexKey, indexedBatch, SegmentIndex } from "./segment-index.ts";

/** Dependencies of a segment. */
export interface SegmentContext {
  readonly disk: Disk;
  readonly handles: FileHandles;
  readonly hash: Hash;
  readonly indexes: IndexMemory;
  /** Whether the data folder packs its logs. */
  isPacking?(): boolean;
  /** The groups that have no folder yet. */
  readonly withoutFolder?: Set<number>;
}

/** A search for the first batch that `wanted` accepts. In all earlier batches, the field `key` is below `value`. */
export interface Wanted {
  readonly key: Exclude<IndexKey, "position">;
  readonly value: number;
  readonly wanted: (batch: BatchHeader) => boolean;
  /**
   * For a search by offset: passes over the control batches at that offset too. The read then ends before the next
   * control batch of `skippedMinBytes`.
   */
  readonly skipsControls?: boolean;
}

/** A search begins at the last batch whose key is below this value. */
export function searchEnd({ value, skipsControls }: Wanted): number {
  return skipsControls ? value + 1 : value;
}

/** Reading a smaller control batch costs less than a second read after it. */
export const skippedMinBytes = 32 << 10;

/** `maxBytes` is a soft limit: the first batch may exceed it. */
export interface ReadLimit {
  readonly belowIndex: number;
  readonly maxBytes: number;
}

/** End of a segment, and the index after its last batch. */
export interface SegmentEnd {
  readonly position: number;
  readonly nextIndex: number;
}

/** Position of a batch, and its index. */
interface ScanStart {
  readonly position: number;
  readonly index: number;
}

const scanBytes = 1 << 20;
/** Number of attempts to load a complete index before the segment counts as corrupt. */
const loadsMax = 3;
/**
 * Maximum number of entries that a read may add to an index without writing the index file. They cover about 64 KiB of
 * batches.
 */
const unsavedMaxEntries = 16;

/** One segment of a log. */
export class Segment {
  readonly group: number;
  readonly firstIndex: number;
  readonly path: string;
  readonly #folder: string;
  readonly #context: SegmentContext;
  readonly #owner: { resized(): void } | undefined;
  #sizeBytes: number;
  #index: SegmentIndex | undefined;
  #loading: Promise<SegmentIndex> | undefined;
  #first: BatchHeader | undefined;
  #indexChanged = false;
  /** Bytes that the index covers: fewer than `sizeBytes` if the segment is corrupt. */
  #indexedBytes = 0;
  /** The index file doesn't match the segment, and is not read again. */
  #ignoresIndexFile = false;
  /** The segment was removed from the log. Reads that are still running may fail. */
  #isGone = false;
  #readFailure: TailraceError | undefined;

  constructor(
    folder: string,
    options: { group: number; firstIndex: number; sizeBytes: number },
    context: SegmentContext,
    owner?: { resized(): void },
  ) {
    this.group = options.group;
    this.firstIndex = options.firstIndex;
    this.#sizeBytes = options.sizeBytes;
    this.#folder = folder;
    this.path = `${folder}/${segmentName(options.firstIndex)}`;
    this.#context = context;
    this.#owner = owner;
    // A new segment starts with an empty index, so there is nothing to load.
    if (options.sizeBytes === 0) this.#index = new SegmentIndex();
  }

  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** The error of a read that the disk failed, if there was one. */
  get readFailure(): TailraceError | undefined {
    return this.#readFailure;
  }

  /** Whether the index in memory has changes that should be written to its file. */
  get indexChanged(): boolean {
    return this.#indexChanged;
  }

  /** Records that batches were appended and synced. */
  grow(batches: Iterable<IndexedBatch>, sizeBytes: number): void {
    const isIndexed = this.#indexedBytes === this.#sizeBytes;
    this.#sizeBytes = sizeBytes;
    this.#owner?.resized();
    if (!this.#index) return;
    this.#indexChanged = true;
    for (const batch of batches) this.#index.add(batch);
    if (isIndexed) this.#indexedBytes = sizeBytes;
    this.#touchIndex();
  }

  /** Writes the index file of the active segment if index memory is running low, so that the index can be evicted. */
  async saveIndex(): Promise<void> {
    if (this.#indexChanged && this.#context.indexes.mustWrite) await this.writeIndexFile();
  }

  /**
   * Header of the first batch, a checkpoint.
   * @throws {TailraceError} `damaged`: the segment begins with another batch, or with none.
   */
  async first(): Promise<BatchHeader> {
    const start = { position: 0, index: this.firstIndex };
    this.#first ??= await this.#withFile(async (file) => this.#headerIn(await firstHeader(file), start));
    return this.#first;
  }

  /**
   * Reads batches in order, from the first one that `from` accepts, up to the first corrupt one. Returns `end` if the
   * read reached the end of the segment.
   * @throws {TailraceError} `damaged`: the first batch is corrupt, or belongs to another log.
   */
  async read(from: Wanted, limit: ReadLimit): Promise<{ batches: StoredBatch[]; end?: SegmentEnd }> {
    return await this.#scanFrom(
      (index) => readStart(index, from),
      async (start) => {
        const batches: StoredBatch[] = [];
        try {
          const end = await this.#withFile((file) => this.#readInto(batches, file, start, from, limit));
          return end ? { batches, end } : { batches };
        } catch (error) {
          if (batches.length === 0 || !isCorruption(error)) throw error;
          return { batches };
        }
      },
    );
  }

  /**
   * Scans from an entry of the index. The index file may not match the segment's batches, for example after a restore.
   * So if the scan finds corruption, the index is rebuilt from the segment, and the scan repeated.
   */
  async #scanFrom<T>(
    startIn: (index: SegmentIndex) => ScanStart | undefined,
    scan: (start: ScanStart) => Promise<T>,
  ): Promise<T> {
    for (;;) {
      const index = await this.index();
      try {
        return await scan(startIn(index) ?? { position: 0, index: this.firstIndex });
      } catch (error) {
        if (!isCorruption(error) || !index.isFromFile) throw error;
        this.#ignoresIndexFile = true;
        if (this.#index === index) this.forgetIndex();
      }
    }
  }

  async #readInto(
    batches: StoredBatch[],
    file: DiskFile,
    start: ScanStart,
    { wanted, skipsControls }: Wanted,
    limit: ReadLimit,
  ): Promise<SegmentEnd | undefined> {
    let { position, index: nextIndex } = start;
    let bytes = 0;
    while (position < this.#sizeBytes) {
      const wantedBytes = Math.min(limit.maxBytes - bytes, scanBytes * 4) + 2 * indexFile.interval;
      const chunkBytes = skipsControls
        ? this.#beforeLargeControl({ position, index: nextIndex }, wantedBytes)
        : wantedBytes;
      const chunk = await this.#chunk(file, position, chunkBytes);
      let at = 0;
      while (at < chunk.length) {
        const rest = chunk.subarray(at);
        if (rest.length < batchHeader.bytes) break;
        const header = this.#headerIn(rest, { position: position + at, index: nextIndex });
        if (header.index >= limit.belowIndex) return undefined;
        const length = batchBytes(header);
        if (skipsControls && batches.length > 0 && header.recordCount === 0 && length >= skippedMinBytes)
          return undefined;
        const take = batches.length > 0 || wanted(header);
        if (take && batches.length > 0 && bytes + length > limit.maxBytes) return undefined;
        if (take) {
          if (rest.length < length) break;
          batches.push(this.#batchIn(rest, position + at));
          bytes += length;
          if (bytes >= limit.maxBytes) return undefined;
        }
        at += length;
        nextIndex = header.index + 1;
      }
      position += at;
      if (at > 0) continue;
      // The chunk is smaller than the batch. Read the whole batch.
      const header = this.#headerIn(chunk, { position, index: nextIndex });
      const whole = await this.#chunk(file, position, batchBytes(header));
      if (batches.length > 0 && bytes + whole.length > limit.maxBytes) return undefined;
      batches.push(this.#batchIn(whole, position));
      bytes += whole.length;
      if (bytes >= limit.maxBytes) return undefined;
      position += whole.length;
      nextIndex = header.index + 1;
    }
    return { position, nextIndex };
  }

  /** Shortens a read of `bytes`, so that it ends soon after the header of a large control batch. */
  #beforeLargeControl({ position, index }: ScanStart, bytes: number): number {
    const range = { fromIndex: index, belowPosition: position + bytes, sizeBytes: this.#sizeBytes };
    const near = this.#index?.nearLargeControl(range, skippedMinBytes);
    return near === undefined ? bytes : Math.min(bytes, near + indexFile.interval + batchHeader.bytes - position);
  }

  /**
   * Indexes of the control batches.
   * @throws {TailraceError} `damaged`: the segment is corrupt, so the list could be incomplete.
   */
  async controls(): Promise<readonly number[]> {
    for (let time = 1; ; time++) {
      const { controls } = await this.index();
      if (this.#indexedBytes >= this.#sizeBytes) return controls;
      // The index is incomplete. The segment may have grown during the load, so retry before reporting corruption.
      if (time === loadsMax) this.#corrupt(this.#indexedBytes);
      this.forgetIndex();
    }
  }

  /** Headers of the batches in `[index, belowIndex)`. For a long range, only the first headers are returned. */
  async headers(index: number, belowIndex: number): Promise<BatchHeader[]> {
    return await this.#scanFrom(
      (entries) => entries.lastBelow("index", index + 1),
      async (start) => {
        const headers: BatchHeader[] = [];
        await this.#walkHeaders(start, scanBytes, (header, endsChunk) => {
          if (header.index >= belowIndex) return true;
          if (header.index >= index) headers.push(header);
          // Stop at the end of a chunk, unless all batches so far were before `index`.
          return endsChunk && headers.length > 0;
        });
        return headers;
      },
    );
  }

  /** Header of the batch at `index`; `undefined` beyond the end. */
  async headerAt(index: number): Promise<BatchHeader | undefined> {
    if (index === this.firstIndex) return await this.first();
    const { header } = await this.#scanFrom(
      (entries) => entries.lastBelow("index", index + 1),
      (start) => this.#walkHeaders(start, 2 * indexFile.interval, (header) => header.index === index),
    );
    return header;
  }

  /** Position after the batch at `index`, which must be in this segment. */
  async endOf(index: number): Promise<number> {
    return await this.#scanFrom(
      (entries) => entries.lastBelow("index", index),
      async (start) => {
        const { header, end } = await this.#walkHeaders(start, batchHeader.bytes, (header) => header.index === index);
        return header ? end : this.#corrupt(end);
      },
    );
  }

  /**
   * Reads headers in chunks, until `stopsAt` returns true or the segment ends. Returns the header that it stopped at,
   * if any, and the position after the last batch that it visited.
   */
  #walkHeaders(
    start: ScanStart,
    chunkBytes: number,
    stopsAt: (header: BatchHeader, endsChunk: boolean) => boolean,
  ): Promise<{ header?: BatchHeader; end: number }> {
    return this.#withFile(async (file) => {
      let { position, index } = start;
      while (position < this.#sizeBytes) {
        const chunk = await this.#chunk(file, position, this.#beforeLargeControl({ position, index }, chunkBytes));
        let at = 0;
        for (let endsChunk = false; !endsChunk; index++) {
          const header = this.#headerIn(chunk.subarray(at), { position: position + at, index });
          at += batchBytes(header);
          endsChunk = at + batchHeader.bytes > chunk.length;
          if (stopsAt(header, endsChunk)) return { header, end: position + at };
        }
        position += at;
      }
      return { end: position };
    });
  }

  /** The batch at a position; `undefined` if no valid batch begins there. */
  async batchAt(position: number): Promise<StoredBatch | undefined> {
    const { group } = this;
    const { hash } = this.#context;
    if (position >= this.#sizeBytes) return undefined;
    return await this.#withFile(async (file) => {
      const header = readHeader(await this.#chunk(file, position, batchHeader.bytes), group, hash);
      return header && readBatch(await this.#chunk(file, position, batchBytes(header)), group, hash);
    });
  }

  /** Returns the index. Loads it from its file if that is valid, and completes it by scanning the segment. */
  async index(): Promise<SegmentIndex> {
    while (!this.#index) {
      this.#loading ??= this.#load();
      const loading = this.#loading;
      try {
        const index = await loading;
        // If the segment was truncated during the load, this index is obsolete.
        if (this.#loading !== loading) continue;
        this.#loading = undefined;
        this.#index = index;
        // Save the index. Otherwise the scan would be repeated each time the index is evicted from memory.
        if (this.#indexChanged) await this.#writeToFile(index);
      } finally {
        if (this.#loading === loading) this.#loading = undefined;
      }
    }
    this.#touchIndex();
    return this.#index;
  }

  #touchIndex(): void {
    if (this.#index && !this.#isGone) this.#context.indexes.touch(this, this.#index.memoryBytes);
  }

  /** Records that the bytes below `position` were repaired. The segment grows if the end of its file was lost. */
  repaired(position: number): void {
    this.#sizeBytes = Math.max(this.#sizeBytes, position);
    this.#owner?.resized();
    // An index that was built from the corrupt bytes may be incomplete.
    this.forgetIndex();
  }

  /** Records that the file was truncated. */
  truncateTo(sizeBytes: number): void {
    this.#sizeBytes = sizeBytes;
    this.#owner?.resized();
    this.#loading = undefined;
    this.forgetIndex();
  }

  /** Removes the files. Reads that are still running may fail. */
  async remove(): Promise<void> {
    // The index goes first, so that a crash leaves no index without its segment.
    for (const path of [this.#indexPath, this.path]) await this.#context.handles.remove(path);
  }

  /** Marks the segment as removed from the log, and frees its memory. */
  leave(): void {
    this.#isGone = true;
    this.forgetIndex();
  }

  /** Drops the index from memory. */
  forgetIndex(): void {
    this.#index = undefined;
    this.#indexChanged = false;
    this.#context.indexes.drop(this);
  }

  /** Writes the index file. It is a cache, so it is not synced, and disk errors are ignored. */
  async writeIndexFile(): Promise<void> {
    const index = await this.index();
    // The index may lack batches that were flushed while it was loading. Then drop it, and the next use reloads it.
    if (this.#indexedBytes < this.#sizeBytes) return this.forgetIndex();
    await this.#writeToFile(index);
    this.#touchIndex();
  }

  async #writeToFile(index: SegmentIndex): Promise<void> {
    // An index file that is written for a removed segment would be left behind.
    if (this.#isGone) return;
    if (this.#needsNoIndexFile) {
      this.#indexChanged = false;
      return;
    }
    const bytes = index.toFile(this.group, this.firstIndex, this.#context.hash);
    try {
      await this.#context.handles.use(this.#indexPath, true, async (file) => {
        await file?.write([bytes], 0);
        await file?.truncate(bytes.length);
      });
      this.#ignoresIndexFile = false;
    } catch (error) {
      if (!isDiskFailure(error)) throw error;
    }
    this.#indexChanged = false;
  }

  get #indexPath(): string {
    return `${this.#folder}/${indexName(this.firstIndex)}`;
  }

  /** Among many logs, a small segment is scanned instead. */
  get #needsNoIndexFile(): boolean {
    return this.#sizeBytes < smallSegmentBytes && this.#context.isPacking?.() === true;
  }

  async #load(): Promise<SegmentIndex> {
    let index = this.#ignoresIndexFile || this.#needsNoIndexFile ? undefined : await this.#readIndexFile();
    let savedEntries = index?.count ?? 0;
    // After a truncation, an outdated index file still has a valid checksum. The scan detects such a file, because its
    // last entry doesn't match a batch.
    if (!index || !(await this.#scan(index))) {
      index = new SegmentIndex();
      savedEntries = 0;
      await this.#scan(index);
    }
    this.#indexChanged = index.count - savedEntries > unsavedMaxEntries;
    return index;
  }

  /** Returns `undefined` if the file is missing, is unreadable, or belongs to another segment. */
  async #readIndexFile(): Promise<SegmentIndex | undefined> {
    const of = { group: this.group, segment: this.firstIndex, storeBytes: this.#sizeBytes };
    try {
      return await this.#context.handles.use(this.#indexPath, false, async (file) => {
        return file && SegmentIndex.fromFile(await readAt(file, 0, await file.size()), of, this.#context.hash);
      });
    } catch (error) {
      if (!isDiskFailure(error)) throw error;
      return undefined;
    }
  }

  /**
   * Adds the batches from the last index entry on, up to the first corrupt one. Returns false if the last entry doesn't
   * match a batch.
   */
  async #scan(index: SegmentIndex): Promise<boolean> {
    const last = index.last();
    let position = last?.position ?? 0;
    let next = last?.index ?? this.firstIndex;
    let fits = true;
    await this.#withFile(async (file) => {
      // If the index is complete, the first chunk has all remaining headers, however large the last batch is.
      for (let bytes = 2 * indexFile.interval; position < this.#sizeBytes && fits; bytes = scanBytes) {
        const chunk = await this.#chunk(file, position, bytes);
        let at = 0;
        while (at + batchHeader.bytes <= chunk.length) {
          const header = readHeader(chunk.subarray(at), this.group, this.#context.hash);
          const here = position + at;
          const isNext = header?.index === next;
          if (last && here === last.position) {
            const { baseOffset, appendTimeMicros } = last;
            fits = isNext && header.baseOffset === baseOffset && header.appendTimeMicros === appendTimeMicros;
          }
          if (!fits || !isNext) return;
          next += 1;
          index.add(indexedBatch(header, here));
          at += batchBytes(header);
          this.#indexedBytes = position + at;
        }
        if (at === 0) return;
        position += at;
      }
    });
    return fits;
  }

  async #chunk(file: DiskFile, position: number, wantedBytes: number): Promise<Uint8Array> {
    const atLeast = Math.max(wantedBytes, batchHeader.bytes);
    const bytes = borrowBytes(Math.min(atLeast, this.#sizeBytes - position));
    const read = await file.read(bytes, position);
    return bytes.subarray(0, read);
  }

  /**
   * Reads the header at the start of `bytes`, which must be that of the batch at `index`.
   * @throws {TailraceError} `damaged`: another batch is at this position, or none.
   */
  #headerIn(bytes: Uint8Array, { position, index }: ScanStart): BatchHeader {
    const { group } = this;
    const { hash } = this.#context;
    const header = readHeader(bytes, group, hash);
    if (header?.index === index) return header;
    const misnamed = position === 0 ? whyMisnamed(bytes, { group, firstIndex: index }, hash) : undefined;
    if (misnamed !== undefined) {
      const hint = 'Stop the node and run "tailrace repair" on its data folder. The repair renames such files';
      throw unreadable(group, `${inDataFolder(this.path)} ${misnamed}`, hint);
    }
    const why = header ? `batch ${header.index} is where batch ${index} should be` : whyNoHeader(bytes, group, hash);
    return this.#corrupt(position, why);
  }

  #batchIn(bytes: Uint8Array, position: number): StoredBatch {
    const why = "the payload of the batch does not match its checksum";
    return readBatch(bytes, this.group, this.#context.hash) ?? this.#corrupt(position, why);
  }

  async #withFile<T>(work: (file: DiskFile) => Promise<T>): Promise<T> {
    try {
      return await this.#context.handles.use(this.path, false, async (file) => await work(file ?? this.#corrupt(0)));
    } catch (error) {
      const lost = lostByDisk(error, inDataFolder(this.path), this.group);
      this.#readFailure ??= lost;
      throw lost ?? error;
    }
  }

  #corrupt(position: number, why?: string): never {
    throw corruptAt(inDataFolder(this.path), { position, why }, this.group);
  }
}

/**
 * The index entry at which a read begins. This is normally the last entry below `value`. But if the following entry
 * equals `value` and no batch lies between the two, the read begins at that entry, which avoids reading an unwanted
 * batch.
 */
function readStart(index: SegmentIndex, { key, value, skipsControls }: Wanted): ScanStart | undefined {
  const before = index.lastBelow(key, value);
  const at = index.lastBelow(key, value + 1);
  return skipsControls || (before !== undefined && at?.index === before.index + 1) ? at : before;
}
