/**
 * Relocates unflushed batches to the newest journal file, so that an old file can be reused. This is meant for logs
 * with few unflushed bytes. A batch is *unflushed* while it is only in the journal, and not yet in a segment.
 *
 * All unflushed batches of a log are copied together and in order, and precede any new batches of that log in the
 * frame (one write to the journal). Corrupt logs can't be flushed, so their unflushed batches are relocated whatever
 * their size. That may take several frames. Such logs get no new batches in the meantime.
 * @module
 */

import type { NoSpaceError } from "../model/disk-errors.ts";
import { readBatch } from "./format/batch-reader.ts";
import { frameHeader, RecordKind, recordHeader, segmentPositionBody } from "./format/format.ts";
import { type FrameBuilder, recordBytes } from "./format/frame-writer.ts";
import type { JournaledLog } from "./group-log.ts";
import type { Contributor, Journal } from "./journal/journal.ts";
import { readRing } from "./journal/ring-reader.ts";
import { corruptJournaledBatch } from "./state/corruption-errors.ts";
import type { LogSettings } from "./state/settings.ts";
import type { LogContext } from "./write/context.ts";

/** Unflushed batches of one log that are being copied, and their new positions. */
interface Copy {
  readonly log: JournaledLog;
  readonly startIndex: number;
  readonly ringPositions: number[];
  /** False if more batches follow in the next frame. */
  isComplete: boolean;
}

/** Relocates the unflushed batches of the given logs out of one journal file. */
export class Relocation implements Contributor {
  /** Whether appends are waiting for the file. */
  readonly urgent: boolean;
  readonly #logs: JournaledLog[];
  readonly #slot: number;
  readonly #context: LogContext;
  /**
   * Each log's batches, by their position in the journal. They are read in advance, because frames are built
   * synchronously.
   */
  readonly #read = new Map<JournaledLog, Map<number, Uint8Array>>();
  #copies: Copy[] = [];
  #settle: { resolve: () => void; reject: (error: Error) => void } | undefined;

  constructor(logs: readonly JournaledLog[], slot: number, context: LogContext, { urgent }: { urgent: boolean }) {
    this.urgent = urgent;
    this.#logs = [...logs];
    this.#slot = slot;
    this.#context = context;
  }

  /**
   * Resolves when every batch that can be relocated has been copied.
   * @throws {NoSpaceError}
   */
  async run(): Promise<void> {
    if (this.#logs.length === 0) return;
    await this.#readUnflushed();
    const settled = new Promise<void>((resolve, reject) => {
      this.#settle = { resolve, reject };
      if (this.urgent) this.#context.journal.submit(this);
      else this.#context.journal.submitFirst(this);
    });
    // If the journal has failed, `settled` stays pending. So also wait for `idle()`, which throws the failure.
    try {
      await Promise.race([settled, this.#context.journal.idle().then(() => settled)]);
    } finally {
      // A busy journal is never idle, and keeps this object alive.
      this.#read.clear();
    }
  }

  contribute(frame: FrameBuilder): boolean {
    for (let log = this.#logs[0]; log; log = this.#logs[0]) {
      const batches = this.#allUnflushed(log);
      if (batches && !this.#copy(log, batches, frame)) return false;
      // A partly copied log may no longer have batches in the file. Then the rest need not be copied.
      if (!batches) this.#copies = this.#copies.filter((copy) => copy.log !== log);
      this.#logs.shift();
    }
    // If nothing was copied, resolve now, because the journal might never call `written`.
    if (this.#copies.length === 0) this.#settle?.resolve();
    return true;
  }

  written(): void {
    // Update the journal positions of all of a log's batches together, because a file counts as free as soon as the
    // first unflushed batch of each log has left the file.
    for (const { log, startIndex, ringPositions } of this.#copies.filter(({ isComplete }) => isComplete)) {
      const { unflushed } = log.state;
      ringPositions.forEach((ringPosition, i) => {
        const index = startIndex + i;
        if (index >= unflushed.startIndex && index < unflushed.endIndex) unflushed.move(index, ringPosition);
      });
    }
    this.#copies = this.#copies.filter(({ isComplete }) => !isComplete);
    if (this.#logs.length === 0) this.#settle?.resolve();
  }

  rejected(error: NoSpaceError): void {
    this.#copies = [];
    this.#settle?.reject(error);
  }

  /** Reads in the order of the journal, so that neighbouring batches of different logs share a read. */
  async #readUnflushed(): Promise<void> {
    const entries: { ringPosition: number; bytes: number; read: Map<number, Uint8Array> }[] = [];
    let allBytes = 0;
    for (const log of this.#logs) {
      const { unflushed } = log.state;
      const read = new Map<number, Uint8Array>();
      this.#read.set(log, read);
      allBytes += unflushed.bytes;
      for (let index = unflushed.startIndex; index < unflushed.endIndex; index++) {
        const { ringPosition, bytes } = unflushed.entry(index);
        entries.push({ ringPosition, bytes, read });
      }
    }
    entries.sort((a, b) => a.ringPosition - b.ringPosition);
    const all = new Uint8Array(allBytes);
    await readRing(this.#context.journal, entries, all);
    let end = 0;
    for (const { ringPosition, bytes, read } of entries) {
      read.set(ringPosition, all.subarray(end, end + bytes));
      end += bytes;
    }
  }

  /**
   * All unflushed batches of a log; `undefined` if they are being flushed, are no longer in the file that is being
   * reclaimed, or are not all in memory.
   */
  #allUnflushed(log: JournaledLog): Uint8Array[] | undefined {
    const { unflushed } = log.state;
    const read = this.#read.get(log);
    if (!read || log.isFlushing || !isPinning(log, this.#slot, this.#context.journal)) return undefined;
    // The log may have grown since it was chosen.
    if (log.corruption === undefined && !fitsOneFrame(log, this.#context.settings)) return undefined;
    const batches: Uint8Array[] = [];
    for (let index = unflushed.startIndex; index < unflushed.endIndex; index++) {
      const entry = unflushed.entry(index);
      // rule relocate-whole-tail: batches appended after `#readUnflushed` ran are taken from the journal's cache
      const bytes = read.get(entry.ringPosition) ?? this.#context.journal.bytesAt(entry.ringPosition, entry.bytes);
      if (!bytes) return undefined;
      // Never copy a corrupt batch: the new frame's valid checksum would hide the corruption.
      if (readBatch(bytes, log.group, this.#context.hash)?.index !== index) {
        throw corruptJournaledBatch(this.#slot, { group: log.group, index });
      }
      batches.push(bytes);
    }
    return batches;
  }

  /**
   * Adds the batches to the frame, except those that an earlier frame already holds. Returns false if some don't fit.
   */
  #copy(log: JournaledLog, batches: readonly Uint8Array[], frame: FrameBuilder): boolean {
    const { group, logNumber, unflushed, corruption } = log.state;
    // rule relocate-tail-after-position: recovery needs the flushed position first, because the copies begin there
    if (!this.#context.flushedPositions.writeOne(group, frame)) return false;
    const last = this.#copies.at(-1);
    const begun = last?.log === log ? last : undefined;
    if (!begun && corruption === undefined && !frame.fits(...batches.map(({ length }) => length))) return false;
    const copy = begun ?? { log, startIndex: unflushed.startIndex, ringPositions: [], isComplete: false };
    if (!begun) this.#copies.push(copy);
    for (const batch of batches.slice(copy.ringPositions.length)) {
      if (!frame.fits(batch.length)) return false;
      const at = frame.add(RecordKind.batch, group, logNumber, batch.length, recordHeader.carried);
      frame.bytes.set(batch, at);
      copy.ringPositions.push(this.#context.journal.ringPosition(at));
    }
    copy.isComplete = true;
    return true;
  }
}

/** Whether one frame can hold all unflushed batches of a log, and its flushed position. */
export function fitsOneFrame({ state: { unflushed } }: JournaledLog, { frameMaxBytes }: LogSettings): boolean {
  const overheadBytes = frameHeader.bytes + recordBytes(segmentPositionBody.bytes) + unflushed.count * recordBytes(1);
  return unflushed.bytes + overheadBytes <= frameMaxBytes;
}

/**
 * Whether a log has unflushed batches in a file. The first batch is the oldest in the journal, so checking it is
 * normally enough. For a corrupt log, all batches are checked, because a crash may have interrupted their relocation.
 */
export function isPinning({ state: { unflushed, corruption } }: JournaledLog, slot: number, journal: Journal): boolean {
  const end = corruption === undefined ? Math.min(unflushed.startIndex + 1, unflushed.endIndex) : unflushed.endIndex;
  for (let index = unflushed.startIndex; index < end; index++) {
    if (journal.slotOf(unflushed.entry(index).ringPosition) === slot) return true;
  }
  return false;
}
