import { type EventLoop, systemClock, type Timer } from "../../src/host/clock.ts";

/** A clock that only the test advances. */
export class ManualClock implements EventLoop {
  readonly nextIteration = systemClock.nextIteration;
  readonly atIterationEnd = systemClock.atIterationEnd;
  #micros: number;
  #ms = 0;
  readonly #timers = new Set<{ readonly atMs: number; readonly wake: () => void }>();
  /** Timers that were started so far. */
  started = 0;

  constructor(nowMicros = 1_000_000) {
    this.#micros = nowMicros;
  }

  nowMicros(): number {
    return this.#micros;
  }

  monotonicMs(): number {
    return this.#ms;
  }

  after(delayMs: number, wake: () => void): Timer {
    const timer = { atMs: this.#ms + delayMs, wake };
    this.#timers.add(timer);
    this.started++;
    return { cancel: () => void this.#timers.delete(timer) };
  }

  /** Advances the time and fires the due timers in order. Yields to the event loop, so that their work can run. */
  async pass(ms: number): Promise<void> {
    const endMs = this.#ms + ms;
    for (;;) {
      const due = [...this.#timers].filter(({ atMs }) => atMs <= endMs).sort((a, b) => a.atMs - b.atMs);
      const [next] = due;
      if (next === undefined) break;
      this.#moveTo(Math.max(next.atMs, this.#ms));
      this.#timers.delete(next);
      next.wake();
      for (let iteration = 0; iteration < 20; iteration++) await new Promise((resolve) => setImmediate(resolve));
    }
    this.#moveTo(Math.max(endMs, this.#ms));
  }

  /** Advances the time while some work runs. */
  take(ms: number): void {
    this.#moveTo(this.#ms + ms);
  }

  #moveTo(ms: number): void {
    this.#micros += (ms - this.#ms) * 1000;
    this.#ms = ms;
  }
}
