import type { Timers } from "./sleep.ts";

/**
 * Calls `run` periodically, until it is cancelled. Runs never overlap: each pause begins when a run has ended, or when
 * its promise has settled.
 *
 * `run` must handle the failures that it expects. Any other error is a bug, and stays uncaught, which ends
 * `tailrace serve`. In a process that survives it, the runs continue.
 * @param pauseMs A function is called before each pause.
 * @param options.startsNow Begins the first run before returning, instead of after a pause.
 */
export function every(
  clock: Timers,
  pauseMs: number | (() => number),
  run: () => void | Promise<void>,
  { startsNow = false } = {},
): { cancel(): void } {
  let timer: { cancel(): void } | undefined;
  let isCancelled = false;
  const pause = () => {
    if (!isCancelled) timer = clock.after(typeof pauseMs === "number" ? pauseMs : pauseMs(), wake);
  };
  const wake = () => {
    let running: unknown;
    try {
      running = run();
    } finally {
      // An `await` would let a simulated clock advance before the next timer is set.
      if (running instanceof Promise) void running.finally(pause);
      else pause();
    }
  };
  if (startsNow) wake();
  else pause();
  return {
    cancel() {
      isCancelled = true;
      timer?.cancel();
    },
  };
}
