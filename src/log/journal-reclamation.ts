/**
 * Journal reclamation: moves unflushed batches out of the oldest journal file before the file is needed again.
 *
 * - Logs with many unflushed bytes are flushed to their segments, largest first and two at a time. The pace depends on
 *   the space left in the journal, so that appends hardly slow down.
 * - Logs with few unflushed bytes are relocated: all their unflushed batches are copied to the newest file. Copying
 *   only some would leave a gap, and recovery would drop the batches after the gap.
 * - Relocating a log costs far less than its first flush, which creates folders and a file. So small logs may take a
 *   quarter of the journal. They are relocated in slices, which share their frames with appends.
 * @module
 */

import { asError } from "../base/thrown.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import type { JournaledLog } from "./group-log.ts";
import { fitsOneFrame, isPinning, Relocation } from "./relocation.ts";
import type { LogContext } from "./write/context.ts";

/** The reclamation of one file. */
interface FileReclamation {
  readonly slot: number;
  /** Logs to flush. The largest is the last, and is flushed first. */
  readonly toFlush: JournaledLog[];
  readonly toRelocate: JournaledLog[];
  /** Bytes to flush in total, including those of small logs that are flushed only while there is time. */
  readonly allBytes: number;
  /** Bytes whose flush has not begun. */
  leftBytes: number;
  /** Bytes of small logs that may still be flushed instead of relocated. */
  optionalBytes: number;
  running: number;
  isRelocating: boolean;
  /** False if flushes don't wait for appends to fill the journal. */
  isPaced: boolean;
  /** Space left in the journal when the reclamation began. */
  readonly freeBytes: number;
  /** The part of that space by which flushes are paced. The rest is for relocations, and for appends during them. */
  readonly pacedBytes: number;
}

/** Which logs are relocated, as far as they fit. The others are flushed. */
export type Relocated = "small" | "all" | "none";

const flushesAtOnce = 2;
/** All flushes must have begun by the time this fraction of the journal's remaining space is used. */
const doneBy = 0.7;
const retryMs = 1000;
/** Bytes that are relocated with one frame, unless appends fill the journal faster. Copying them takes about 10 ms. */
const sliceBytes = 256 << 10;
/**
 * If small logs take more than an eighth of a file, up to this share of the file is flushed while there is time.
 * Otherwise a busy node would copy all its idle logs for ever.
 */
const flushedShare = 1 / 128;
/** Number of flushes that are requested together while appends wait. Each takes memory until it has ended. */
const urgentFlushesMax = 256;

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
    // `reclaimNow` has freed the file. If its reclamation began in a full journal, the rest would never become due.
    if (this.#current?.running === 0 && this.#current.slot !== journal.oldestSlot) this.#current = undefined;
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
      const outcomes: PromiseSettledResult<void>[] = [];
      for (let at = 0; at < pinned.length; at += urgentFlushesMax) {
        const some = pinned.slice(at, at + urgentFlushesMax);
        outcomes.push(...(await Promise.allSettled(some.map((log) => log.flushAll()))));
      }
      // Throws only after all flushes have ended, because they read from the journal.
      for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
    }
  }

  /**
   * Tries to reclaim the oldest file although it isn't needed yet. Appends continue meanwhile.
   */
  async reclaimEarly(relocated: Relocated): Promise<void> {
    const { journal } = this.#context;
    const slot = journal.oldestSlot;
    if (slot === undefined || this.#stopped) return;
    const firstFrame = journal.firstFrames.get(slot);
    // In a half-full journal, any frame begins a reclamation. That one relocates only small logs, and may miss some.
    if (this.#current) await this.#hurry(this.#current);
    const isLeft = journal.oldestSlot === slot && journal.firstFrames.get(slot) === firstFrame;
    if (!isLeft || this.#stopped) return;
    this.#current ??= this.#begin(slot, relocated);
    await this.#hurry(this.#current);
  }

  /** Runs a reclamation to its end, without pacing. */
  async #hurry(reclamation: FileReclamation): Promise<void> {
    reclamation.isPaced = false;
    reclamation.optionalBytes = 0;
    this.#continue(reclamation);
    // After a failed flush, another one may still be running.
    const isMine = () => (this.#current ?? reclamation) === reclamation;
    while (isMine() && this.#running.size > 0) await Promise.all(this.#running);
  }

  /** The corrupt logs with unflushed batches in a file. */
  corruptLogsIn(slot: number): JournaledLog[] {
    return this.#pinning(slot).filter(({ state }) => state.corruption !== undefined);
  }

  /** Relocates the unflushed batches of corrupt logs, which can't be flushed. May use the journal's reserved space. */
  async #relocateCorrupt(slot: number): Promise<void> {
    const corrupt = this.corruptLogsIn(slot);
    // If this fails, the journal adds a file. The relocation must then begin before appends have filled that file.
    if (corrupt.length > 0) this.#retryAtMs = 0;
    if (unflushedBytesOf(corrupt) > this.#context.settings.reservedBytes / 4)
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

  #begin(slot: number, relocated: Relocated = "small"): FileReclamation {
    const { journal, settings } = this.#context;
    const { toFlush, toRelocate, corrupt, smallBytesElsewhere } = this.#divide(slot, relocated);
    // rule flush-largest-logs-first: each flush costs a sync, and the largest logs free the most space per sync
    toFlush.sort((a, b) => a.state.unflushed.bytes - b.state.unflushed.bytes);
    const smallBytes = unflushedBytesOf(toRelocate);
    const optionalBytes = smallBytes > settings.journalFileBytes / 8 ? settings.journalFileBytes * flushedShare : 0;
    const allBytes = unflushedBytesOf(toFlush) + optionalBytes;
    const { freeBytes } = journal;
    const reclamation = {
      slot,
      toFlush,
      toRelocate,
      allBytes,
      leftBytes: allBytes,
      running: 0,
      optionalBytes,
      isRelocating: false,
      isPaced: true,
      freeBytes,
      pacedBytes: Math.max(freeBytes - 2 * smallBytes - smallBytesElsewhere, 1),
    };
    // Corrupt logs are relocated first, while the journal still has enough space.
    if (corrupt.length > 0)
      this.#runStep(reclamation, new Relocation(corrupt, slot, this.#context, { urgent: false }).run());
    return reclamation;
  }

  /** Decides which of the logs with unflushed batches in a file are flushed, and which are relocated. */
  #divide(slot: number, relocated: Relocated) {
    const { journal, settings } = this.#context;
    const toFlush: JournaledLog[] = [];
    const small: JournaledLog[] = [];
    const corrupt: JournaledLog[] = [];
    let smallBytesElsewhere = 0;
    for (const log of this.#logs.values()) {
      const { unflushed, corruption } = log.state;
      const isSmall = relocated === "all" ? fitsOneFrame(log, settings) : unflushed.bytes < settings.relocateMaxBytes;
      if (!isPinning(log, slot, journal)) smallBytesElsewhere += isSmall ? unflushed.bytes : 0;
      else if (corruption !== undefined) corrupt.push(log);
      else (isSmall && relocated !== "none" ? small : toFlush).push(log);
    }
    const share = (settings.journalFiles * settings.journalFileBytes) / 4 - smallBytesElsewhere;
    let leftBytes = Math.max(Math.min(share, this.#relocatableBytes), settings.journalFileBytes / 8);
    const toRelocate: JournaledLog[] = [];
    for (const log of small) {
      leftBytes -= log.state.unflushed.bytes;
      // rule relocate-small-logs: relocating a log saves a sync, but relocating too much would refill the journal
      (leftBytes >= 0 ? toRelocate : toFlush).push(log);
    }
    return { toFlush, toRelocate, corrupt, smallBytesElsewhere };
  }

  /** Space left in the journal, less the snapshot that begins the next file. */
  get #relocatableBytes(): number {
    const { journal, settings } = this.#context;
    return journal.freeBytes - settings.journalFileBytes / 4;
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
    const usedFraction = (reclamation.freeBytes - journal.freeBytes) / reclamation.pacedBytes;
    const dueBytes = reclamation.allBytes * (reclamation.isPaced ? Math.min(usedFraction / doneBy, 1) : 1);
    while (reclamation.running < flushesAtOnce && reclamation.allBytes - reclamation.leftBytes <= dueBytes) {
      const log = reclamation.toFlush.pop() ?? takeOptional(reclamation);
      if (!log) break;
      reclamation.leftBytes -= Math.min(log.state.unflushed.bytes, reclamation.leftBytes);
      this.#runStep(reclamation, log.flushAll());
    }
    const isIdle = reclamation.toFlush.length === 0 && reclamation.optionalBytes <= 0 && reclamation.running === 0;
    if (reclamation.isRelocating) {
      if (isIdle) this.#end(reclamation);
    } else if (isIdle || usedFraction >= 1) {
      // If flushes are late, the relocation can't wait for them: in a full journal, small logs would be flushed too.
      reclamation.isRelocating = true;
      reclamation.optionalBytes = 0;
      this.#runStep(reclamation, this.#relocate(reclamation));
    }
  }

  async #relocate({ slot, toRelocate }: FileReclamation): Promise<void> {
    const { journal, settings } = this.#context;
    let maxBytes = sliceBytes;
    let leftBytes = unflushedBytesOf(toRelocate);
    for (let at = 0; at < toRelocate.length && !this.#stopped && journal.oldestSlot === slot;) {
      const slice: JournaledLog[] = [];
      let bytes = 0;
      for (let log = toRelocate[at]; log && bytes < maxBytes; log = toRelocate[++at]) {
        slice.push(log);
        bytes += log.state.unflushed.bytes;
      }
      const before = journal.frameBytes;
      await new Relocation(slice, slot, this.#context, { urgent: false }).run();
      leftBytes -= bytes;
      // Aim to finish when appends have used half of the space that the relocation doesn't need.
      const spareBytes = Math.max((this.#relocatableBytes - leftBytes) / 2, 1);
      const appendedBytes = journal.frameBytes - before - bytes;
      maxBytes = Math.max(Math.min((appendedBytes / spareBytes) * leftBytes, settings.frameMaxBytes), sliceBytes);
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
    const pinning: JournaledLog[] = [];
    for (const log of this.#logs.values()) if (isPinning(log, slot, this.#context.journal)) pinning.push(log);
    return pinning;
  }
}

function takeOptional(reclamation: FileReclamation): JournaledLog | undefined {
  const log = reclamation.optionalBytes > 0 ? reclamation.toRelocate.pop() : undefined;
  if (log) reclamation.optionalBytes -= log.state.unflushed.bytes;
  else if (reclamation.toRelocate.length === 0) reclamation.optionalBytes = 0;
  return log;
}

function unflushedBytesOf(logs: readonly JournaledLog[]): number {
  return logs.reduce((sum, log) => sum + log.state.unflushed.bytes, 0);
}
