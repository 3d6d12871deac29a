/**
 * Pauses between the tries of a request. They use the runtime's timers and randomness: code that has a `Clock` uses
 * `sleep.ts` instead.
 * @module
 */

const firstDelayMs = 100;
const lastDelayMs = 5_000;

/** Exponential backoff with jitter (50 to 100 % of the delay), so that a server's clients don't all retry at once. */
export function backoffMs(failedTries: number): number {
  const maxMs = Math.min(lastDelayMs, firstDelayMs * 2 ** failedTries);
  return Math.round(maxMs * (0.5 + Math.random() / 2));
}

/**
 * Resolves after `delayMs`, or when the signal aborts.
 * @param isIdle If true, the timer doesn't keep the process alive.
 */
export function pause(delayMs: number, signal?: AbortSignal, isIdle = false): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", done);
      resolve();
    };
    const timer = setTimeout(done, Math.max(0, delayMs));
    if (isIdle) unref(timer);
    signal?.addEventListener("abort", done);
    if (signal?.aborted) done();
  });
}

/** Lets the process exit while the timer is pending. In browsers this does nothing. */
export function unref(timer: unknown): void {
  // In older versions of Deno, a timer is a number.
  if (typeof timer === "number") (globalThis as { Deno?: { unrefTimer(id: number): void } }).Deno?.unrefTimer(timer);
  (timer as { unref?: () => void }).unref?.();
}
