import type { Waker } from "./waker.ts";

/** The timers of a `Clock`. */
export interface Timers {
  after(delayMs: number, wake: () => void): { cancel(): void };
}

/** Resolves after `delayMs`. Like every timer of a `Clock`, it doesn't keep the process alive. */
export function sleep(clock: Timers, delayMs: number): Promise<void> {
  return new Promise((resolve) => clock.after(delayMs, resolve));
}

/** Sleeps until `waker` is woken, but for at most `delayMs`. */
export async function sleepAtMost(clock: Timers, waker: Waker, delayMs: number): Promise<void> {
  const timer = clock.after(Math.max(delayMs, 0), waker.wake);
  await waker.sleep();
  timer.cancel();
}

/** Waits for `work`, but for at most `delayMs`. Unlike a race with `sleep`, it leaves no timer behind. */
export async function waitAtMost(clock: Timers, work: Promise<unknown>, delayMs: number): Promise<void> {
  await new Promise((resolve, reject) => {
    const timer = clock.after(delayMs, () => resolve(undefined));
    work.finally(() => timer.cancel()).then(resolve, reject);
  });
}

/** Whether `work` resolves or rejects within `delayMs`. The caller must still handle its rejection. */
export function settlesWithin(clock: Timers, work: Promise<unknown>, delayMs: number): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = clock.after(delayMs, () => resolve(false));
    const settled = () => {
      timer.cancel();
      resolve(true);
    };
    work.then(settled, settled);
  });
}
