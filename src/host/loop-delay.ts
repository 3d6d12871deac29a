/**
 * Measures how long work waits for the event loop, by how late a timer fires.
 * @module
 */
import { every } from "../base/every.ts";
import type { Clock, Timer } from "./clock.ts";

/** Interval of the timer. A shorter stall may fall between two samples. */
export const delaySampleMs = 50;
/** The samples cover this time. On a very slow loop they cover more, so that a pause or two remain a minority. */
const windowMs = 1_050;
const samplesMin = 5;
/** A process that has just started is slow until its code is compiled and its logs have caught up. */
const warmUpMs = 10_000;

export class LoopDelay {
  /** Called with each sample. */
  sampled: (delayMs: number) => void = () => {};
  readonly #samples: { readonly atMs: number; readonly delayMs: number }[] = [];
  readonly #timer: Timer;

  /** @param backlogMs The wait of the work that is held back from the event loop, and so delays no timer. */
  constructor(clock: Clock, backlogMs = () => 0) {
    let sampledAtMs = clock.monotonicMs();
    const warmAtMs = sampledAtMs + warmUpMs;
    this.#timer = every(clock, delaySampleMs, () => {
      const nowMs = clock.monotonicMs();
      const delayMs = Math.max(nowMs - sampledAtMs - delaySampleMs, backlogMs());
      sampledAtMs = nowMs;
      const samples = this.#samples;
      samples.push({ atMs: nowMs, delayMs: nowMs >= warmAtMs ? delayMs : 0 });
      while (samples.length > samplesMin && (samples[0]?.atMs ?? nowMs) <= nowMs - windowMs) samples.shift();
      this.sampled(delayMs);
    });
  }

  /** The median of about the last second. A pause is one sample, however long it is, so it has no effect. */
  get standingMs(): number {
    const sorted = Float64Array.from(this.#samples, ({ delayMs }) => delayMs).sort();
    return sorted[(sorted.length - 1) >> 1] ?? 0;
  }

  stop(): void {
    this.#timer.cancel();
  }
}
