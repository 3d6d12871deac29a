import { iterationEndQueue } from "./iteration-end.ts";

/** The only source of time and timers for the rest of the code. */
export interface Clock {
  /** Wall time, in whole microseconds since 1970. It may jump. */
  nowMicros(): number;
  /** Milliseconds since an arbitrary origin. It never goes back. */
  monotonicMs(): number;
  /** Calls `wake` once, after at least `delayMs`. The timer doesn't keep the process alive. */
  after(delayMs: number, wake: () => void): Timer;
}

/** A clock, and the iterations of the event loop that runs its timers. */
export interface EventLoop extends Clock {
  /** Calls `work` after the pending I/O was handled. */
  nextIteration(work: () => void): void;
  /**
   * Calls `work` at the end of this iteration. Unlike with `nextIteration`, work that is added at that time runs in
   * the same iteration. So one layer can collect an iteration's messages, and the layer below still writes them at once.
   */
  atIterationEnd(work: () => void): void;
}

export interface Timer {
  /** Does nothing if the timer has fired. */
  cancel(): void;
}

const nextIteration = (work: () => void) => void setImmediate(work);

/** The machine's clock. Its wall time has millisecond precision. */
export const systemClock: EventLoop = {
  nowMicros: () => Date.now() * 1000,
  monotonicMs: () => performance.now(),
  after(delayMs, wake) {
    // A deadline may have passed, and runtimes print a warning for a negative delay.
    const timer = setTimeout(wake, Math.max(delayMs, 0));
    timer.unref();
    return { cancel: () => clearTimeout(timer) };
  },
  nextIteration,
  atIterationEnd: iterationEndQueue(nextIteration),
};

/**
 * Keeps the process alive until the returned function is called. This is needed because the timers of `systemClock` let
 * the process exit.
 */
export function holdProcess(): () => void {
  const timer = setInterval(() => {}, 2 ** 30);
  return () => clearInterval(timer);
}
