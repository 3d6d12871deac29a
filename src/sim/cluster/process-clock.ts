/**
 * The clock of one simulated process. It may run faster or slower than others. While the process is paused, events
 * wait until it resumes.
 * @module
 */
import type { Clock, Timer } from "../../host/clock.ts";
import type { Timeline } from "../common/timeline.ts";

/** All timers and messages of a process pass through `run`. */
export class ProcessClock implements Clock {
  readonly #timeline: Timeline;
  readonly #rate: number;
  readonly #isAlive: () => boolean;
  /** Offset of the wall clock. */
  #wallOffsetMicros: number;
  #isPaused = false;
  #waiting: (() => void)[] = [];

  constructor(timeline: Timeline, options: { rate: number; wallOffsetMicros: number; isAlive: () => boolean }) {
    this.#timeline = timeline;
    this.#rate = options.rate;
    this.#isAlive = options.isAlive;
    this.#wallOffsetMicros = options.wallOffsetMicros;
  }

  nowMicros(): number {
    return this.#wallOffsetMicros + Math.floor(this.#timeline.nowMs * this.#rate) * 1000;
  }

  monotonicMs(): number {
    return this.#timeline.nowMs * this.#rate;
  }

  after(delayMs: number, wake: () => void): Timer {
    let canceled = false;
    this.#timeline.after(delayMs / this.#rate, () => {
      this.run(() => {
        if (!canceled) wake();
      });
    });
    return {
      cancel: () => {
        canceled = true;
      },
    };
  }

  /** Moves the wall clock forward or back. */
  jump(byMs: number): void {
    this.#wallOffsetMicros += byMs * 1000;
  }

  /** Runs work now, or when the process resumes. */
  run(work: () => void): void {
    if (!this.#isAlive()) return;
    if (this.#isPaused) this.#waiting.push(work);
    else work();
  }

  /** Resolves when the process resumes. Undefined if it is not paused. */
  running(): Promise<void> | undefined {
    return this.#isPaused ? new Promise((resolve) => this.#waiting.push(resolve)) : undefined;
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    for (const work of this.#waiting.splice(0)) this.run(work);
  }
}
