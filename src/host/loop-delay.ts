/**
 * Measures how long work waits for the event loop, by how late a timer fires.
 * @module
 */
import { every } from "../base/every.ts";
import type { Clock, Timer } from "./clock.ts";

/** Interval of the timer. A shorter stall may fall between two samples. */
export const delaySampleMs = 50;
const samplesKept = 21;
/** A process that has just started is slow until its code is compiled and its logs have caught up. */
const warmUpMs = 10_000;

export class LoopDelay {
  /** Called with each sample. */
  sampled: (delayMs: number) => void = () => {};
  readonly #samplesMs = new Float64Array(samplesKept);
  readonly #timer: Timer;

  constructor(clock: Clock) {
    let count = 0;
    let sampledAtMs = clock.monotonicMs();
    const warmAtMs = sampledAtMs + warmUpMs;
    this.#timer = every(clock, delaySampleMs, () => {
      const nowMs = clock.monotonicMs();
      const delayMs = Math.max(nowMs - sampledAtMs - delaySampleMs, 0);
      sampledAtMs = nowMs;
      if (nowMs >= warmAtMs) this.#samplesMs[count++ % samplesKept] = delayMs;
      this.sampled(delayMs);
    });
  }

  /** The median of about the last second. A pause is one sample, however long it is, so it has no effect. */
  get standingMs(): number {
    return this.#samplesMs.slice().sort()[samplesKept >> 1] ?? 0;
  }

  stop(): void {
    this.#timer.cancel();
  }
}
