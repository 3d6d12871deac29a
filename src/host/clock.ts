import { turnEndQueue } from "./iteration-end.ts";

/** The only source of time and timers for the rest of the code. */
export interface Clock {
  /** Wall time, in whole microseconds since 1970. It may jump. */
  nowMicros(): number;
  /** Milliseconds since an arbitrary origin. It never goes back. */
  monotonicMs(): number;
  /** Calls `wake` once, after at least `delayMs`. The timer doesn't keep the process alive. */
  after(delayMs: number, wake: () => void): Timer;
}

/** A clock, and the turns of the event loop that runs its timers. */
export interface EventLoop extends Clock {
  /** Calls `work` after the pending I/O was handled. */
  nextTurn(work: () => void): void;
  /**
   * Calls `work` at the end of this turn. Unlike with `nextTurn`, work that is added at that time runs in the same turn.
   * So one layer can collect the messages of a turn, and the next one still writes them at once.
   */
  atTurnEnd(work: () => void): void;
}

export interface Timer {
  /** Does nothing if the timer has fired. */
  cancel(): void;
}

const nextTurn = (work: () => void) => void setImmediate(work);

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
  nextTurn,
  atTurnEnd: turnEndQueue(nextTurn),
};

/**
 * Keeps the process alive until the returned function is called. This is needed because the timers of `systemClock` let
 * the process exit.
 */
export function holdProcess(): () => void {
  const timer = setInterval(() => {}, 2 ** 30);
  return () => clearInterval(timer);
}
