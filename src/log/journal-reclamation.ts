/**
 * Journal reclamation: moves unflushed batches out of the oldest journal file before the file is needed again.
 *
 * - Logs with many unflushed bytes are flushed to their segments, largest first and two at a time. The pace depends on
 *   the space left in the journal, so that appends hardly slow down.
 * - Logs with few unflushed bytes are relocated: all their unflushed batches are copied to the newest file. Copying
 *   only some would leave a gap, and recovery would drop the batches after the gap.
 * @module
 */

import { asError } from "../base/thrown.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import type { JournaledLog } from "./group-log.ts";
import { isPinning, Relocation } from "./relocation.ts";
import type { LogContext } from "./write/context.ts";

/** The reclamation of one file. */
interface FileReclamation {
  readonly slot: number;
  /** Logs to flush, largest first. */
  readonly toFlush: JournaledLog[];
  readonly relocation: Relocation;
  /** Bytes to flush in total. */
  readonly allBytes: number;
  /** Bytes whose flush has not begun. */
  leftBytes: number;
  running: number;
  isRelocating: boolean;
  /** Space left in the journal when the reclamation began. */
  readonly freeBytes: number;
}

const flushesAtOnce = 2;
/** All flushes must have begun by the time this fraction of the journal's remaining space is used. */
const doneBy = 0.7;
const retryMs = 1000;

/** Reclaims the files of one journal, one at a time. */
export class JournalReclamation {
  readonly #context: LogContext;
  readonly #logs: ReadonlyMap<number, JournaledLog>;
  #current: FileReclamation | undefined;
  #retryAtMs = 0;
  #stopped = false;
  /** Running flushes and relocations. */
  readonly #running = new Set<Promise<void>>();

  constructor(context: LogContext, logs: ReadonlyMap<number, JournaledLog>) {
    this.#logs = logs;
    this.#context = context;
  }

  /**
   * Called after each frame (journal write). Begins a reclamation once half of the journal is used, or paces the
   * current one.
   */
  step(): void {
    const { journal, settings, clock } = this.#context;
    if (this.#stopped) return;
    if (!this.#current) {
      const slot = journal.oldestSlot;
      const half = (settings.journalFiles * settings.journalFileBytes) / 2;
      if (slot === undefined || journal.usedBytes < half || clock.monotonicMs() < this.#retryAtMs) return;
      this.#current = this.#begin(slot);
    }
    this.#continue(this.#current);
  }

  /**
   * Moves all unflushed batches out of the oldest file without pacing, because appends are waiting for that file.
   * @throws {NoSpaceError}
   */
  async reclaimNow(slot: number): Promise<void> {
    await this.#relocateCorrupt(slot);
    for (let pinned = this.#pinning(slot); pinned.length > 0; pinned = this.#pinning(slot)) {
      const outcomes = await Promise.allSettled(pinned.map((log) => log.flushAll()));
      // Throws only after all flushes have ended, because they read from the journal.
      for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
    }
  }

  /** Relocates the unflushed batches of corrupt logs, which can't be flushed. May use the journal's reserved space. */
  async #relocateCorrupt(slot: number): Promise<void> {
    const corrupt = this.#pinning(slot).filter(({ state }) => state.corruption !== undefined);
    const bytes = corrupt.reduce((sum, { state }) => sum + state.unflushed.bytes, 0);
    if (bytes > this.#context.settings.reservedBytes / 4)
      throw new NoSpaceError("unflushed batches of corrupt streams fill the journal");
    await new Relocation(corrupt, slot, this.#context, { urgent: true }).run();
  }

  /** Starts no new work. Resolves when nothing is running. */
  async stop(): Promise<void> {
    this.#stopped = true;
    await Promise.all(this.#running);
  }

  #track(work: Promise<void>, onDone: () => void): void {
    const settled = work
      .then(() => onDone())
      .catch((error: unknown) => this.#failed(error))
      .finally(() => this.#running.delete(settled));
    this.#running.add(settled);
  }

  #begin(slot: number): FileReclamation {
    const { journal, settings } = this.#context;
    // rule flush-largest-logs-first: each flush costs a sync, and the largest logs free the most space per sync
    const all = this.#pinning(slot).sort((a, b) => b.state.unflushed.bytes - a.state.unflushed.bytes);
    const small: JournaledLog[] = [];
    const pinning = all.filter(({ state }) => state.corruption === undefined);
    const corrupt = all.filter(({ state }) => state.corruption !== undefined);
    let smallBytes = 0;
    for (let last = pinning.at(-1); last; last = pinning.at(-1)) {
      const { bytes } = last.state.unflushed;
      // rule relocate-small-logs: relocating a log saves a sync, but relocating too much would refill the journal
      if (bytes >= settings.relocateMaxBytes || smallBytes + bytes > settings.journalFileBytes / 8) break;
      small.push(last);
      smallBytes += bytes;
      pinning.pop();
    }
    const allBytes = pinning.reduce((sum, log) => sum + log.state.unflushed.bytes, 0);
    const reclamation = {
      slot,
      toFlush: pinning,
      relocation: new Relocation(small, slot, this.#context, { urgent: false }),
      allBytes,
      leftBytes: allBytes,
      running: 0,
      isRelocating: false,
      freeBytes: Math.max(journal.freeBytes, 1),
    };
    // Corrupt logs are relocated first, while the journal still has enough space.
    if (corrupt.length > 0)
      this.#runStep(reclamation, new Relocation(corrupt, slot, this.#context, { urgent: false }).run());
    return reclamation;
  }

  /** Runs one step of a reclamation, then continues with the next step. */
  #runStep(reclamation: FileReclamation, work: Promise<void>): void {
    reclamation.running += 1;
    this.#track(work, () => {
      reclamation.running -= 1;
      if (this.#current === reclamation && !this.#stopped) this.#continue(reclamation);
    });
  }

  #continue(reclamation: FileReclamation): void {
    const { journal } = this.#context;
    const usedFraction = 1 - journal.freeBytes / reclamation.freeBytes;
    const dueBytes = reclamation.allBytes * Math.min(usedFraction / doneBy, 1);
    while (reclamation.running < flushesAtOnce && reclamation.allBytes - reclamation.leftBytes <= dueBytes) {
      const log = reclamation.toFlush.shift();
      if (!log) break;
      reclamation.leftBytes -= Math.min(log.state.unflushed.bytes, reclamation.leftBytes);
      this.#runStep(reclamation, log.flushAll());
    }
    if (reclamation.toFlush.length === 0 && reclamation.running === 0 && !reclamation.isRelocating) {
      reclamation.isRelocating = true;
      this.#track(reclamation.relocation.run(), () => this.#end(reclamation));
    }
  }

  #end(reclamation: FileReclamation): void {
    if (this.#current !== reclamation) return;
    this.#current = undefined;
    const { journal } = this.#context;
    // rule free-files-without-unflushed-batches: reusing the file would destroy the unflushed batches still in it. A
    // log may have some if it was being flushed or has grown. They wait for the next reclamation, which begins after
    // the next frame. Beginning it at once could loop without progress
    if (journal.oldestSlot !== reclamation.slot || this.#pinning(reclamation.slot).length > 0) return;
    journal.free(reclamation.slot);
    this.step();
  }

  #failed(error: unknown): void {
    this.#current = undefined;
    // If the disk is full, the batches stay in the journal, and nothing is lost. Try again later.
    this.#retryAtMs = this.#context.clock.monotonicMs() + retryMs;
    if (!(error instanceof NoSpaceError)) this.#context.failed(asError(error));
  }

  /** Logs with unflushed batches in a file. */
  #pinning(slot: number): JournaledLog[] {
    return [...this.#logs.values()].filter((log) => isPinning(log, slot, this.#context.journal));
  }
}
