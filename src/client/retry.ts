/**
 * How long to wait before the next try.
 * @module
 */
import { SilenceError, toRequestError } from "./errors.ts";

const firstDelayMs = 100;
const lastDelayMs = 5_000;

/** Doubles from try to try; by chance between half and whole, so that not all clients of a node return at once. */
export function backoffMs(failedTries: number): number {
  const most = Math.min(lastDelayMs, firstDelayMs * 2 ** failedTries);
  return Math.round(most * (0.5 + Math.random() / 2));
}

/**
 * Repeats a request while a limit rejects it that passes with time, such as `client_requests_max_per_s`. The node says how long to
 * wait, so these are not counted as failed tries.
 */
export async function whenAdmitted<T>(request: () => Promise<T>, signal?: AbortSignal): Promise<T> {
  for (;;) {
    try {
      return await request();
    } catch (error) {
      const failure = toRequestError(error, signal);
      if (!failure.isThrottled) throw failure;
      await pause(failure.retryAfterMs, signal);
    }
  }
}

/** Default number of tries: about 15 s, in which a node can restart. */
export const defaultTriesMax = 10;

/** Tries of an application's calls: about a minute. */
export const patientTriesMax = 20;

/** Where nothing answers, each try takes long: so long after the first failure, no new try begins. */
export const lastTryMs = 60_000;

/** Repeats a request that may be repeated, while the connection fails or nodes aren't ready. @throws {RequestError} */
export async function whenAnswered<T>(request: () => Promise<T>, signal?: AbortSignal): Promise<T> {
  let lastTryAtMs = Number.POSITIVE_INFINITY;
  for (let failedTries = 0; ; ) {
    try {
      return await whenAdmitted(request, signal);
    } catch (error) {
      const failure = toRequestError(error, signal);
      if (failedTries === 0) lastTryAtMs = Date.now() + lastTryMs;
      const isLast = failedTries + 1 >= patientTriesMax || Date.now() >= lastTryAtMs;
      if (!failure.isPassing || isLast) throw failure;
      await pause(Math.max(failure.retryAfterMs, backoffMs(failedTries++)), signal);
    }
  }
}

/**
 * Resolves after `delayMs`, or when the signal aborts.
 * @param isIdle The process may end before.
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

/** Lets the process end before the timer does. In browsers and Deno it is a number, and this does nothing. */
export function unref(timer: unknown): void {
  (timer as { unref?: () => void }).unref?.();
}

/** No frame for so long: the connection is dead. Nodes promise one at least every 5 s. */
export const silenceMaxMs = 15_000;

/** Ends a call that receives nothing for too long. */
export class Watchdog {
  readonly #abort = new AbortController();
  readonly #maxMs: number;
  /** Aborts with the caller's signal, after a silence, and at the end. */
  readonly signal: AbortSignal;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(callerSignal: AbortSignal, maxMs = silenceMaxMs) {
    this.#maxMs = maxMs;
    this.signal = AbortSignal.any([callerSignal, this.#abort.signal]);
    this.reset();
  }

  /** Something has arrived. */
  reset(): void {
    this.rest();
    this.#timer = setTimeout(() => this.#abort.abort(new SilenceError(this.#maxMs)), this.#maxMs);
  }

  /** Nothing is expected until the next `reset`. */
  rest(): void {
    clearTimeout(this.#timer);
  }

  end(): void {
    this.rest();
    this.#abort.abort();
  }
}
