/**
 * Schedules retention on one node. Every stream is checked once per interval, and also soon after it begins a new
 * segment.
 * - One timer serves all streams. Each time it fires (a tick), some of the streams are checked, and a pause follows.
 * - A slow check, such as a trim that waits for a majority, continues in the background and delays no other stream.
 * @module
 */

import type { Clock, Timer } from "../host/clock.ts";
import { isExpectedError } from "../replica/replica-errors.ts";

/** A stream as retention sees it. */
export interface RetainedStream {
  readonly isLoaded: boolean;
  /** Another node leads the stream and runs its retention. This node only applies the trims that appear in the log. */
  readonly isLedElsewhere: boolean;
  /** Resolves when the state machine of its log is loaded. */
  ready(): Promise<void>;
  /** Whether a check may find something to remove. */
  isRetentionDue(nowMicros: number | undefined): boolean;
  retain(nowMicros: number | undefined): Promise<void>;
  /** Reports the stream's size to the node's `Usage`, and its hints to its log. */
  recount(): void;
}

export interface RetentionOptions {
  readonly clock: Clock;
  /** The time by which records are too old, or undefined if it is not known. Default: that of `clock`. */
  readonly nowMicros?: () => number | undefined;
  /** Interval between the starts of two rounds. A round checks all streams, in one or more ticks. */
  readonly intervalMs: number;
  /** The streams of a round, fetched as it proceeds. Undefined stands for an idle stream that has no work. */
  readonly streams: () => Iterable<RetainedStream | undefined>;
  /** Receives the unexpected errors of checks. The node must exit. */
  readonly broken: (error: unknown) => void;
}

/** With many streams the interval grows to this much for each, to keep an idle node idle. */
const intervalPerStreamMs = 0.5;
const grownIntervalMaxMs = 120_000;
/** Limits per tick: the number of streams visited, and the number of checks that may need the disk or other nodes. */
const tickMaxStreams = 2000;
const tickMaxChecks = 50;
const tickPauseMs = 5;
/**
 * After a restart, each stream's state must be read from its log. The pause after a tick is this many times as long as
 * the tick's reads, so that such reads take at most a tenth of the time.
 */
const loadingPauses = 9;
const tickLoadingMs = 20;
/**
 * Limit for the pause after a tick, and for the tick itself. The time that checks took includes any time that the
 * process spent without a CPU, and that must not delay retention again.
 */
const pauseMaxMs = 1000;
/** After this time, a check continues in the background. */
const checkMaxMs = 5000;
/**
 * Maximum number of checks in the background. At this limit, a tick awaits each new check however long it takes, so
 * that a slow disk isn't overloaded.
 */
const backgroundMaxStreams = 16;
/** How soon a stream is checked after a segment has begun. */
const newSegmentDelayMs = 1000;

export class RetentionSchedule {
  readonly #options: RetentionOptions;
  /** Streams that are still to be checked in this round. Undefined between rounds. */
  #round: Iterator<RetainedStream | undefined> | undefined;
  #roundBeganAtMs: number;
  #roundStreams = 0;
  readonly #withNewSegment = new Set<RetainedStream>();
  /** Streams whose check continues in the background. They are not checked again until it ends. */
  readonly #inBackground = new Set<RetainedStream>();
  #timer: Timer | undefined;
  #tickAtMs = 0;
  #isRunning = false;
  #isStopped = false;

  constructor(options: RetentionOptions) {
    this.#options = options;
    this.#roundBeganAtMs = options.clock.monotonicMs();
    this.#schedule(options.intervalMs);
  }

  /** Called when a stream starts a new segment, because retention may now be able to remove earlier ones. */
  segmentStarted(stream: RetainedStream): void {
    this.#withNewSegment.add(stream);
    if (this.#isRunning || this.#tickAtMs <= this.#options.clock.monotonicMs() + newSegmentDelayMs) return;
    this.#schedule(newSegmentDelayMs);
  }

  /** Starts no more ticks. The current one ends after its current check. */
  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #schedule(delayMs: number): void {
    if (this.#isStopped) return;
    const { clock } = this.#options;
    this.#timer?.cancel();
    this.#tickAtMs = clock.monotonicMs() + delayMs;
    this.#timer = clock.after(delayMs, () => void this.#tick().catch(this.#options.broken));
  }

  async #tick(): Promise<void> {
    const { clock, streams, nowMicros: timeOf = () => clock.nowMicros() } = this.#options;
    this.#isRunning = true;
    if (this.#round === undefined && clock.monotonicMs() >= this.#roundAtMs) {
      this.#round = streams()[Symbol.iterator]();
      this.#roundBeganAtMs = clock.monotonicMs();
      this.#roundStreams = 0;
    }
    let nowMicros = timeOf();
    let checks = 0;
    let checkingMs = 0;
    let loadingMs = 0;
    for (let passed = 0; passed < tickMaxStreams && checks < tickMaxChecks && !this.#isStopped; passed++) {
      if (this.#isOver) break;
      const stream = this.#next();
      if (stream === undefined || !this.#needsCheck(stream, nowMicros)) continue;
      const isLoading = !stream.isLoaded;
      const sinceMs = clock.monotonicMs();
      await this.#awaitBriefly(stream, this.#retain(stream, nowMicros));
      checks++;
      nowMicros = timeOf();
      const tookMs = clock.monotonicMs() - sinceMs;
      checkingMs += tookMs;
      if (isLoading) loadingMs += tookMs;
      if (loadingMs >= tickLoadingMs || checkingMs >= pauseMaxMs) break;
    }
    this.#isRunning = false;
    // A check that removes files also syncs the disk. Pause at least as long as the checks took, to leave half of the
    // time for the syncs of appends.
    const pauseMs = Math.min(Math.max(tickPauseMs, loadingPauses * loadingMs, checkingMs), pauseMaxMs);
    this.#schedule(this.#isOver ? Math.max(this.#roundAtMs - clock.monotonicMs(), pauseMs) : pauseMs);
  }

  get #isOver(): boolean {
    return this.#round === undefined && this.#withNewSegment.size === 0;
  }

  /** When the next round begins. */
  get #roundAtMs(): number {
    const grownMs = Math.min(intervalPerStreamMs * this.#roundStreams, grownIntervalMaxMs);
    return this.#roundBeganAtMs + Math.max(this.#options.intervalMs, grownMs);
  }

  #next(): RetainedStream | undefined {
    for (const stream of this.#withNewSegment) {
      this.#withNewSegment.delete(stream);
      return stream;
    }
    const next = this.#round?.next();
    if (next?.done === false) this.#roundStreams += 1;
    else this.#round = undefined;
    return next?.done === false ? next.value : undefined;
  }

  /** Returns false if the state in memory shows that there is nothing to do, as it does for most streams. */
  #needsCheck(stream: RetainedStream, nowMicros: number | undefined): boolean {
    stream.recount();
    if (stream.isLedElsewhere || this.#inBackground.has(stream)) return false;
    return !stream.isLoaded || stream.isRetentionDue(nowMicros);
  }

  /** Awaits a check for at most `checkMaxMs`. If too many checks are in the background, there is no time limit. */
  #awaitBriefly(stream: RetainedStream, check: Promise<void>): Promise<void> {
    return new Promise((resolve) => {
      const isWaitedFor = this.#inBackground.size >= backgroundMaxStreams;
      const timer = this.#options.clock.after(checkMaxMs, () => {
        if (isWaitedFor) return;
        this.#inBackground.add(stream);
        resolve();
      });
      void check
        .finally(() => {
          timer.cancel();
          this.#inBackground.delete(stream);
        })
        .then(resolve);
    });
  }

  async #retain(stream: RetainedStream, nowMicros: number | undefined): Promise<void> {
    try {
      await stream.ready();
      if (stream.isRetentionDue(nowMicros)) await stream.retain(nowMicros);
      stream.recount();
    } catch (error) {
      // The stream was deleted, is corrupt or has another leader, or the disk is full. The next round tries again.
      if (!isExpectedError(error) && !this.#isStopped) this.#options.broken(error);
    }
  }
}
