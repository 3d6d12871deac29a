/** The only source of time and timers for the rest of the code. */
export interface Clock {
  /** Wall time, in whole microseconds since 1970. It may jump. */
  nowMicros(): number;
  /** Milliseconds since an arbitrary origin. It never goes back. */
  monotonicMs(): number;
  /** Calls `wake` once, after at least `delayMs`. The timer doesn't keep the process alive. */
  after(delayMs: number, wake: () => void): Timer;
}

export interface Timer {
  /** Does nothing if the timer has fired. */
  cancel(): void;
}

/** The machine's clock. Its wall time has millisecond precision. */
export const systemClock: Clock = {
  nowMicros: () => Date.now() * 1000,
  monotonicMs: () => performance.now(),
  after(delayMs, wake) {
    // A deadline may have passed, and runtimes print a warning for a negative delay.
    const timer = setTimeout(wake, Math.max(delayMs, 0));
    timer.unref();
    return { cancel: () => clearTimeout(timer) };
  },
};

/**
 * Keeps the process alive until the returned function is called. This is needed because the timers of `systemClock` let
 * the process exit.
 */
export function holdProcess(): () => void {
  const timer = setInterval(() => {}, 2 ** 30);
  return () => clearInterval(timer);
}
