/**
 * Checks the journal and all logs in the background, so that corruption is found while other replicas can still repair
 * it. A log reports its corruption as it does after a read, which starts the repair.
 * @module
 */

import { none } from "../base/lists.ts";
import { sleepAtMost } from "../base/sleep.ts";
import { Waker } from "../base/waker.ts";
import type { Clock } from "../host/clock.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import type { DataFolder, ScrubMetrics } from "./state/types.ts";

export interface ScrubberOptions {
  readonly folder: Pick<DataFolder, "groups" | "groupCount" | "log" | "peek" | "checkJournal" | "journalCorruption">;
  readonly clock: Clock;
  /** 0 turns the scrubber off. Default: 8 MiB. */
  readonly bytesPerS?: number | undefined;
  /** A number from 0 to below 1: the fraction of the logs, and of their segments, at which each pass begins. */
  readonly startAt: number;
  /** Called when the journal has a corrupt frame that wasn't reported before. */
  readonly corruptJournal: (location: string) => void;
  /** Called when the journal, or the log of a group, can't be read. */
  readonly unreadable: (error: unknown, group?: number) => void;
}

const defaultBytesPerS = 8 << 20;
/** Delay before the first pass, because waiting clients keep a restarted node busy for its first seconds. */
const firstPassDelayMs = 5_000;
/** The pause after a pass is this many times the time that the rate allows for the pass, within the bounds below. */
const pauseFactor = 9;
const pauseMinMs = 30_000;
const pauseMaxMs = 24 * 3_600_000;
/** Each read of a log counts as at least this many bytes, so that the rate also limits the reads of tiny streams. */
const readMinBytes = 64 << 10;
/**
 * Opening a small log costs far more than its bytes. So beyond this many logs, each counts as further reads, in
 * proportion to their number and up to a limit. By default, a million logs then take two days and 0.2 % of a core.
 */
const fewLogsMax = 10_000;
const readsPerLogMax = 24;
/** Skipping this many logs takes about a millisecond. */
const skippedAtOnce = 10_000;
/** Shorter waits are added up, because timers are not that precise. */
const waitMinMs = 20;

export class Scrubber {
  readonly metrics: ScrubMetrics = { bytes: 0, passes: 0, corruptions: 0 };
  readonly #options: ScrubberOptions;
  readonly #bytesPerMs: number;
  readonly #waker = new Waker();
  /** The time that the rate allows for the reads of this pass, and the part of it that was not waited yet. */
  #passMs = 0;
  #owedMs = 0;
  #isStopped = false;

  constructor(options: ScrubberOptions) {
    this.#options = options;
    this.#bytesPerMs = (options.bytesPerS ?? defaultBytesPerS) / 1000;
    if (this.#bytesPerMs > 0) void this.#run();
  }

  stop(): void {
    this.#isStopped = true;
    this.#waker.wake();
  }

  async #run(): Promise<void> {
    await this.#sleep(firstPassDelayMs);
    while (!this.#isStopped) {
      this.#passMs = 0;
      await this.#checkJournal().catch((error: unknown) => this.#failed(error));
      for (const group of this.#groupsFrom(await this.#firstGroup())) {
        if (this.#isStopped) return;
        await this.#checkLog(group);
      }
      this.metrics.passes += 1;
      await this.#sleep(Math.min(Math.max(pauseFactor * this.#passMs, pauseMinMs), pauseMaxMs));
    }
  }

  async #checkJournal(): Promise<void> {
    const { folder, corruptJournal } = this.#options;
    const known = folder.journalCorruption;
    const location = await folder.checkJournal((bytes) => this.#pace(bytes, 0));
    if (location === undefined || location === known) return;
    this.metrics.corruptions += 1;
    corruptJournal(location);
  }

  /** A node that restarts often must not check the same logs each time. */
  async #firstGroup(): Promise<number> {
    const { folder, startAt } = this.#options;
    let left = Math.floor(startAt * folder.groupCount);
    for (const group of folder.groups()) {
      if (left === 0) return group;
      if (left-- % skippedAtOnce === 0) await this.#sleep(0);
    }
    return 0;
  }

  *#groupsFrom(first: number): Generator<number> {
    const { folder } = this.#options;
    yield* folder.groups(first);
    for (const group of folder.groups()) {
      if (group >= first) return;
      yield group;
    }
  }

  async #checkLog(group: number): Promise<void> {
    const { folder, startAt } = this.#options;
    const facts = folder.peek(group);
    const segments = facts?.corruption === undefined ? (facts?.segmentSizes() ?? none) : none;
    const first = Math.floor(startAt * segments.length);
    for (const { firstIndex } of [...segments.slice(first), ...segments.slice(0, first)]) {
      await this.#checkSegment(group, firstIndex).catch((error: unknown) => this.#failed(error, group));
    }
    const reads = Math.min(folder.groupCount / fewLogsMax, readsPerLogMax);
    if (reads > 1) await this.#pace(0, (reads - 1) * readMinBytes);
  }

  async #checkSegment(group: number, firstIndex: number): Promise<void> {
    const reads = this.#options.folder.log(group)?.scrub(firstIndex);
    while (reads && !this.#isStopped) {
      const read = await reads.next();
      if (read.done) {
        if (read.value) this.metrics.corruptions += 1;
        return;
      }
      await this.#pace(read.value, readMinBytes);
    }
  }

  #failed(error: unknown, group?: number): void {
    // The log was removed, the node is stopping, or it has no file handle left. The next pass tries again.
    if (this.#isStopped || error instanceof TailraceError || error instanceof NoSpaceError) return;
    this.metrics.corruptions += 1;
    this.#options.unreadable(error, group);
  }

  /** Counts a read, and waits as long as the rate requires. */
  async #pace(bytes: number, minBytes: number): Promise<void> {
    const costMs = Math.max(bytes, minBytes) / this.#bytesPerMs;
    this.metrics.bytes += bytes;
    this.#passMs += costMs;
    this.#owedMs += costMs;
    if (this.#owedMs < waitMinMs) return;
    await this.#sleep(this.#owedMs);
    this.#owedMs = 0;
  }

  async #sleep(delayMs: number): Promise<void> {
    if (!this.#isStopped) await sleepAtMost(this.#options.clock, this.#waker, delayMs);
  }
}
