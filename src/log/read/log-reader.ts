/**
 * Reads a log: first from its segments, then from the journal. A flush may move batches during a read, so each step
 * checks again where the next batch is.
 * @module
 */

import { assert, present } from "../../base/assert.ts";
import type { Hash } from "../../host/hash.ts";
import { type BatchHeader, BatchKind, batchHeaderBytes, type StoredBatch } from "../../model/batch.ts";
import type { TailraceError } from "../../model/errors.ts";
import { batchBytes, batchIn, readBatch, readHeader } from "../format/batch-reader.ts";
import type { Journal } from "../journal/journal.ts";
import { readRing } from "../journal/ring-reader.ts";
import { type ReadLimit, searchEnd, skippedMinBytes, type Wanted } from "../segments/segment.ts";
import type { Segments } from "../segments/segments.ts";
import { corruptAt, isCorruption, lostByDisk, missingIn } from "../state/corruption-errors.ts";
import type { LogState } from "../state/log-state.ts";
import type { LogSettings } from "../state/settings.ts";
import type { LogReadRequest } from "../state/types.ts";
import type { UnflushedBatch } from "../state/unflushed.ts";

/** How many bytes of the journal are read at once when only batch headers are needed. */
const headerScanBytes = 256 << 10;
/** After a batch of at least this size, a read stops if another batch of the same size would exceed its limit. */
export const largeBatchBytes = 32 << 10;
/** Each gap in a read counts as this many bytes, because the batches after it retain a buffer of their own. */
const gapBytes = 8 << 10;

/**
 * Provides the batches from `fromIndex` on that are not durable yet, in order. A batch's memory may be reused once the
 * batch is durable, so a caller that keeps a batch must copy it.
 */
export interface Unsynced {
  unsynced(fromIndex: number): Iterable<StoredBatch>;
}

/** The dependencies of reads. */
export interface ReaderContext {
  readonly hash: Hash;
  readonly journal: Journal;
  readonly settings: LogSettings;
}

/** Reads one log. */
export class LogReader {
  readonly #log: LogState;
  readonly #segments: Segments;
  readonly #context: ReaderContext;
  readonly #queue: Unsynced;

  constructor(log: LogState, segments: Segments, context: ReaderContext, queue: Unsynced) {
    this.#log = log;
    this.#segments = segments;
    this.#context = context;
    this.#queue = queue;
  }

  /**
   * Reads whole batches in order, up to the first corrupt one.
   * @throws {TailraceError} `damaged`: the first batch is corrupt or missing.
   */
  async read(request: LogReadRequest): Promise<StoredBatch[]> {
    const batches: StoredBatch[] = [];
    const durableBelow = () => Math.min(request.belowIndex, this.#log.durable.index);
    let belowIndex = durableBelow();
    let wanted = wantedFrom(request.from, request.skipsControls);
    // A leader reads each new batch for its followers.
    if (request.unsynced && wanted.key === "index" && wanted.value >= this.#log.durable.index) {
      const limit = { belowIndex: request.belowIndex, maxBytes: request.maxBytes, isFirst: true };
      const unsynced = this.#readUnsynced(wanted, limit);
      // The write queue lists a batch only after the state machine has applied it. A read that begins during `apply`
      // finds the batch below, after the first `await`.
      if (unsynced.length > 0) return unsynced;
    }
    let bytes = 0;
    while (bytes < request.maxBytes) {
      const maxBytes = request.maxBytes - bytes;
      let more = await this.#inOrder(wanted, { belowIndex, maxBytes }).catch((error: unknown) => {
        if (batches.length === 0 || !isCorruption(error)) throw error;
        return [];
      });
      if (request.unsynced && more.length === 0) {
        const before = belowIndex;
        belowIndex = durableBelow();
        // rule read-again-after-sync: batches that became durable during the search have left the write queue, so
        // search again, or the read would miss them
        if (belowIndex > before) continue;
        const limit = { belowIndex: request.belowIndex, maxBytes, isFirst: batches.length === 0 };
        more = this.#readUnsynced(wanted, limit);
      }
      const last = more.at(-1);
      if (!last) break;
      const followsGap = last.index - more.length > (batches.at(-1)?.index ?? last.index);
      for (const batch of more) {
        // The limit is soft: the first batch may exceed it.
        if (batches.length > 0 && bytes + batchBytes(batch) > request.maxBytes) return batches;
        batches.push(batch);
        bytes += batchBytes(batch);
      }
      // Stop early: the next batch is probably just as large, and would be read and checked only to be dropped.
      if (batchBytes(last) >= largeBatchBytes && bytes + batchBytes(last) > request.maxBytes) break;
      if (followsGap) bytes += gapBytes;
      const [index, offset] = [last.index + 1, last.baseOffset + last.recordCount];
      if (wanted.skipsControls && (index >= belowIndex || offset >= this.#log.durable.offset)) break;
      wanted = wanted.skipsControls ? wantedFrom({ offset }, true) : wantedFrom({ index });
    }
    return batches;
  }

  /** The durable batch at `index`; `undefined` outside the log. */
  async batchAt(index: number): Promise<StoredBatch | undefined> {
    const [batch] = await this.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 });
    return batch;
  }

  /** Position of the first batch that was appended at or after `micros`. */
  async findTime(micros: number, belowIndex: number): Promise<{ index: number; offset: number }> {
    const wanted: Wanted = {
      key: "appendTimeMicros",
      value: micros,
      wanted: ({ appendTimeMicros }) => appendTimeMicros >= micros,
    };
    const limit = { belowIndex: Math.min(belowIndex, this.#log.durable.index), maxBytes: 1 };
    const [found] = await this.#step(wanted, limit);
    if (found) {
      // If an earlier segment file is missing, the right batch may have been in that file. Reading the previous batch
      // throws in that case.
      const { index } = found;
      if (index > this.#log.base.index) await this.batchAt(index - 1);
      return { index, offset: found.baseOffset };
    }
    return { index: this.#log.commit.index, offset: this.#log.commit.offset };
  }

  /** Base offset of the batch at `index`, which must exist. */
  async offsetAt(index: number): Promise<number> {
    return present(await this.batchAt(index), `batch ${index} of group ${this.#log.group} does not exist`).baseOffset;
  }

  /** The newest durable checkpoint. */
  async lastCheckpoint(): Promise<StoredBatch> {
    const { unflushed, flushed, base } = this.#log;
    // Use the last synced segment, not the active one, whose checkpoint may not be durable yet.
    const index = unflushed.lastCheckpoint ?? Math.max(flushed.segment, base.index);
    const checkpoint = await this.batchAt(index);
    assert(checkpoint?.kind === BatchKind.checkpoint, `group ${this.#log.group} has no checkpoint at ${index}`);
    return checkpoint;
  }

  /** Headers of the next few batches from `index` on; empty at the end of the log. */
  async headers(index: number): Promise<BatchHeader[]> {
    const { unflushed, durable, base } = this.#log;
    const from = Math.max(index, base.index);
    for (;;) {
      if (from >= unflushed.startIndex) {
        const headers = await this.#unflushedHeaders(from);
        if (headers) return headers;
        continue;
      }
      const headers = await this.#segments.headers(from, durable.index);
      const first = headers[0]?.index;
      if (first !== from) throw this.#missing(`batch ${from}`);
      return headers;
    }
  }

  /** Header of a durable batch. */
  async headerAt(index: number): Promise<BatchHeader> {
    const { unflushed, group } = this.#log;
    const { hash } = this.#context;
    for (;;) {
      if (index < unflushed.startIndex) {
        const header = await this.#segments.headerAt(index);
        if (header?.index !== index) throw this.#missing(`batch ${index}`);
        return header;
      }
      const { ringPosition } = unflushed.entry(index);
      const header = readHeader(await this.#readJournal(ringPosition, batchHeaderBytes), group, hash);
      // The batch may have been flushed during the read.
      if (index < unflushed.startIndex) continue;
      if (header?.index !== index) throw this.#corruptInJournal(ringPosition);
      return header;
    }
  }

  /** Indexes of the durable control batches from `index` on. */
  async controls(index: number): Promise<number[]> {
    const { unflushed, durable, base } = this.#log;
    // Unflushed batches are listed first: a batch that is flushed meanwhile appears in both lists, and none is missed.
    const inJournal = unflushed.controls.filter((control) => control >= index);
    const inSegments = index < unflushed.startIndex ? await this.#segments.controls(Math.max(index, base.index)) : [];
    const found = new Set([...inSegments, ...inJournal].filter((control) => control < durable.index));
    return [...found].sort((a, b) => a - b);
  }

  /** Header of the last durable batch of records; `undefined` if there is none from `index` on. */
  async lastRecordsHeader(index: number): Promise<BatchHeader | undefined> {
    let last = this.#log.durable.index - 1;
    const controls = new Set(await this.controls(index));
    while (controls.has(last)) last -= 1;
    return last < Math.max(index, this.#log.base.index) ? undefined : await this.headerAt(last);
  }

  /** Headers of unflushed batches; `undefined` if they were flushed during the read. */
  async #unflushedHeaders(index: number): Promise<BatchHeader[] | undefined> {
    const { unflushed, group } = this.#log;
    const { journal, hash } = this.#context;
    const entries: UnflushedBatch[] = [];
    let bytes = 0;
    for (let next = index; next < unflushed.endIndex && bytes < headerScanBytes; next++) {
      const entry = unflushed.entry(next);
      entries.push(entry);
      bytes += entry.bytes;
    }
    const stored = new Uint8Array(bytes);
    await readRing(journal, entries, stored);
    if (index < unflushed.startIndex) return undefined;
    let at = 0;
    return entries.map((entry, i) => {
      const header = readHeader(stored.subarray(at, at + entry.bytes), group, hash);
      if (header?.index !== index + i) throw this.#corruptInJournal(entry.ringPosition);
      at += entry.bytes;
      return header;
    });
  }

  /**
   * Reads consecutive batches, beginning with the first one that matches `wanted`.
   * @throws {TailraceError} `damaged`: a batch is missing.
   */
  async #inOrder(wanted: Wanted, limit: ReadLimit): Promise<StoredBatch[]> {
    const batches = await this.#step(wanted, limit);
    const { base, durable } = this.#log;
    if (batches.length > 0) this.#checkOrder(wanted, batches);
    else if (wanted.key === "index" && wanted.value >= base.index && wanted.value < limit.belowIndex) {
      throw this.#missing(`batch ${wanted.value}`);
    } else if (wanted.key === "baseOffset" && limit.belowIndex === durable.index && wanted.value < durable.offset) {
      throw this.#missing(`offset ${wanted.value}`);
    }
    return batches;
  }

  /**
   * Reads from the segments or the journal, beginning with the first batch that matches `wanted`; empty if none does.
   */
  async #step(wanted: Wanted, limit: ReadLimit): Promise<StoredBatch[]> {
    const { unflushed } = this.#log;
    for (;;) {
      const { startIndex } = unflushed;
      const isUnflushed = wanted.skipsControls
        ? unflushed.count > 0 && wanted.value >= unflushed.entry(startIndex).baseOffset
        : wanted.key === "index" && wanted.value >= startIndex;
      if (!isUnflushed && startIndex > this.#log.base.index) {
        const found = await this.#readSegments(wanted, limit);
        if (!found) continue;
        if (found.length > 0) return found;
      }
      // The batches may have been flushed during the read. Then the next try finds them in a segment.
      if (unflushed.startIndex !== startIndex) continue;
      const found = await this.#readUnflushed(wanted, limit);
      if (found) return found;
    }
  }

  /**
   * Returns `undefined` if the read failed during a prefix truncation, which may have removed the segment. The caller
   * then tries again.
   */
  async #readSegments(wanted: Wanted, limit: ReadLimit): Promise<StoredBatch[] | undefined> {
    const { index } = this.#log.base;
    try {
      return await this.#segments.read(wanted, limit);
    } catch (error) {
      if (this.#log.base.index > index) return undefined;
      throw error;
    }
  }

  /** Returns `undefined` if the batches were flushed during the read. */
  async #readUnflushed(wanted: Wanted, limit: ReadLimit): Promise<StoredBatch[] | undefined> {
    const { unflushed, group } = this.#log;
    const { hash } = this.#context;
    const batches: StoredBatch[] = [];
    let bytes = 0;
    for (let index = this.#firstUnflushed(wanted); index < Math.min(unflushed.endIndex, limit.belowIndex); index++) {
      // Batches may have been flushed while the previous one was read.
      if (index < unflushed.startIndex) return batches.length > 0 ? batches : undefined;
      const entry = unflushed.entry(index);
      if (batches.length > 0 && bytes + entry.bytes > limit.maxBytes) return batches;
      const maySkip = wanted.skipsControls && batches.length > 0 && entry.bytes >= skippedMinBytes;
      if (maySkip && unflushed.controls.includes(index)) return batches;
      const stored = await this.#readJournal(entry.ringPosition, entry.bytes);
      const batch = readBatch(stored, group, hash);
      if (!batch || batch.index !== index) {
        if (batches.length > 0) return batches;
        throw this.#corruptInJournal(entry.ringPosition);
      }
      if (batches.length === 0 && !wanted.wanted(batch)) continue;
      batches.push(batch);
      bytes += entry.bytes;
      if (bytes >= limit.maxBytes) break;
    }
    return batches;
  }

  /**
   * Returns copies of batches that are still being written. They are copied synchronously, because after an `await`
   * they may be durable or rolled back.
   */
  #readUnsynced(wanted: Wanted, limit: ReadLimit & { isFirst: boolean }): StoredBatch[] {
    const batches: StoredBatch[] = [];
    let bytes = 0;
    for (const unsynced of this.#queue.unsynced(wanted.key === "index" ? wanted.value : 0)) {
      if (unsynced.index >= limit.belowIndex) break;
      // Apply the limits here, to avoid copying batches that would not be returned.
      const mayPass = limit.isFirst && batches.length === 0;
      const unsyncedBytes = batchBytes(unsynced);
      if (!mayPass && bytes + unsyncedBytes > limit.maxBytes) break;
      if (batches.length === 0 && !wanted.wanted(unsynced)) continue;
      batches.push(unsynced);
      bytes += unsyncedBytes;
    }
    return copiesOf(batches, bytes);
  }

  /** Throws if batches are missing, because a file is gone or belongs to another log. */
  #checkOrder(wanted: Wanted, batches: readonly StoredBatch[]): void {
    const { base } = this.#log;
    const first = batches[0]?.index ?? 0;
    // Offsets are contiguous, so a first batch that begins after the wanted offset means that a batch is missing.
    if (wanted.key === "baseOffset" && (batches[0]?.baseOffset ?? 0) > Math.max(wanted.value, base.offset)) {
      throw this.#missing(`offset ${wanted.value}`);
    }
    let next = wanted.key === "index" ? Math.max(wanted.value, base.index) : first;
    for (const { index } of batches) {
      if (index !== next) throw this.#missing(`batch ${next}`);
      next += 1;
    }
  }

  #readJournal(ringPosition: number, bytes: number): Promise<Uint8Array> {
    const { journal } = this.#context;
    return journal.read(ringPosition, bytes).catch((error: unknown) => {
      throw lostByDisk(error, `journal/${journal.slotOf(ringPosition)}`, this.#log.group) ?? error;
    });
  }

  #corruptInJournal(ringPosition: number): TailraceError {
    const { journal, settings } = this.#context;
    const slot = journal.slotOf(ringPosition);
    const position = ringPosition - slot * settings.journalFileBytes;
    return corruptAt(`journal/${slot}`, { position }, this.#log.group);
  }

  #missing(what: string): TailraceError {
    return missingIn(this.#segments.folder, what, this.#log.group);
  }

  #firstUnflushed(wanted: Wanted): number {
    const { unflushed } = this.#log;
    switch (wanted.key) {
      case "index":
        return Math.max(wanted.value, unflushed.startIndex);
      case "appendTimeMicros":
        return unflushed.firstAtTime(wanted.value);
      case "baseOffset":
        // Step back by one batch, because the offset may be in the middle of the previous batch.
        return Math.max(unflushed.firstAtOffset(searchEnd(wanted)) - 1, unflushed.startIndex);
    }
  }
}

function wantedFrom(from: LogReadRequest["from"], skipsControls = false): Wanted {
  if ("index" in from) {
    const { index } = from;
    return { key: "index", value: index, wanted: (batch) => batch.index >= index };
  }
  const { offset } = from;
  return {
    key: "baseOffset",
    value: offset,
    skipsControls,
    wanted: ({ baseOffset, recordCount }) =>
      (!skipsControls && baseOffset >= offset) || baseOffset + recordCount > offset,
  };
}

/** Copies batches into one buffer of `bytes` bytes, because allocating a buffer costs more than filling a small one. */
function copiesOf(batches: readonly StoredBatch[], bytes: number): StoredBatch[] {
  const all = new Uint8Array(bytes);
  let end = 0;
  return batches.map((batch) => {
    const start = end;
    end += batchBytes(batch);
    all.set(batch.header, start);
    all.set(batch.payload, start + batchHeaderBytes);
    return batchIn(all.subarray(start, end), batch);
  });
}
