/**
 * A purge removes deleted batches from the journal's files, where they would otherwise stay until appends overwrite
 * them. It reclaims every file that was in use when it began, and then overwrites all unused bytes with zeros. Recovery
 * needs none of those bytes, so a crash at any point loses nothing. `purge-schedule.ts` decides when.
 * @module
 */
import { sleep } from "../base/sleep.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import type { JournalReclamation, Relocated } from "./journal-reclamation.ts";
import type { LogContext } from "./write/context.ts";

/** The tries to reclaim one file. A flush needs disk space, and a relocation misses logs that are being flushed. */
const tries: readonly Relocated[] = ["small", "all", "none", "none"];
/** The pause after each write of zeros, which leaves the journal to appends most of the time. */
const pauseMs = 10;

export class JournalPurge {
  readonly #context: LogContext;
  readonly #reclamation: JournalReclamation;
  /** The journal's `changes` when the last complete purge began. Undefined if an earlier process may have left some. */
  #purgedChanges: number | undefined;
  #running: Promise<unknown> = Promise.resolve();
  #isStopped = false;

  constructor(context: LogContext, reclamation: JournalReclamation, { isNew }: { isNew: boolean }) {
    this.#context = context;
    this.#reclamation = reclamation;
    this.#purgedChanges = isNew ? 0 : undefined;
  }

  /** See `DataFolder.purgeJournal`. */
  run(): Promise<boolean> {
    const running = this.#running.then(() => this.#purge());
    this.#running = running.catch(() => {});
    return running;
  }

  /** Resolves when nothing is running. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
  }

  get #mayContinue(): boolean {
    return !this.#isStopped && this.#context.failure() === undefined;
  }

  async #purge(): Promise<boolean> {
    const { journal, clock } = this.#context;
    const { changes, firstFrames } = journal;
    if (changes === this.#purgedChanges) return false;
    const oldestFirst = [...firstFrames].filter(([, first]) => first > 0).sort(([, a], [, b]) => a - b);
    for (const [slot, firstFrame] of oldestFirst) await this.#free(slot, firstFrame);
    for (const slot of firstFrames.keys()) {
      // rule purge-syncs-frame-number: if the newer files were lost, a half-erased file would pass for the journal's end
      await journal.syncFrameNumber();
      for (let below = Number.POSITIVE_INFINITY; below > 0 && this.#mayContinue; await sleep(clock, pauseMs)) {
        // rule purge-overwrites-files: a free file keeps its bytes until it is used again
        below = await journal.zeroUnused(slot, below);
      }
    }
    if (!this.#mayContinue) return false;
    this.#purgedChanges = changes;
    return true;
  }

  /** Frees the oldest file, unless appends have caused that meanwhile. */
  async #free(slot: number, firstFrame: number): Promise<void> {
    const { journal } = this.#context;
    const isLeft = () => journal.firstFrames.get(slot) === firstFrame && this.#mayContinue;
    for (const relocated of tries) {
      if (!isLeft()) return;
      await journal.leaveOldestFile();
      // rule purge-keeps-live-batches: the file has the only copy of its unflushed batches
      await this.#reclamation.reclaimEarly(relocated);
      await journal.recordFreed();
    }
    if (isLeft()) throw new NoSpaceError(`no space to move the live records out of journal/${slot}`);
  }
}
