import type { Clock } from "./clock.ts";

/** Resolves after `delayMs`. Like every timer of a `Clock`, it doesn't keep the process alive. */
export function sleep(clock: Clock, delayMs: number): Promise<void> {
  return new Promise((resolve) => clock.after(delayMs, resolve));
}
