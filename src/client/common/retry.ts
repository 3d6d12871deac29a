/**
 * Retries, backoff and timeouts.
 * @module
 */
import { backoffMs, pause } from "../../base/backoff.ts";
import {
  isOverload,
  isTokenFailure,
  marksOf,
  mayBeStarting,
  type RequestError,
  SilenceError,
  toRequestError,
  withUnknownOutcome,
} from "./errors.ts";

export { backoffMs, pause, unref } from "../../base/backoff.ts";

/**
 * Retries a request while it is throttled by a limit such as `client_requests_max_per_s`. The node says how long to
 * wait, so these retries don't count as failed tries.
 * @param overloadMaxMs Limit on the waits for an overloaded cluster, during which callers may pile up.
 */
export async function whenAdmitted<T>(
  request: () => Promise<T>,
  signal?: AbortSignal,
  overloadMaxMs = Infinity,
): Promise<T> {
  for (let overloadedMs = 0; ;) {
    try {
      return await request();
    } catch (error) {
      const failure = toRequestError(error, signal);
      if (isOverload(failure)) overloadedMs += failure.retryAfterMs;
      if (!failure.isThrottled || overloadedMs > overloadMaxMs) throw failure;
      await pause(failure.retryAfterMs, signal);
    }
  }
}

/** Deadline of a unary call. Transports notice a dead connection sooner. */
export const responseMaxMs = 30_000;

/** Default deadline for stopping a worker or closing a client. */
export const stopMaxMs = 10_000;

/** Default number of tries. With backoff they span about 15 s, which is long enough for a node to restart. */
export const defaultTriesMax = 10;

/** Number of tries in the high-level API. With backoff they span about a minute. */
export const patientTriesMax = 20;

/**
 * Retrying stops once this much time has passed since the first failure. This bounds the total time if every try runs
 * into a timeout.
 */
export const lastTryMs = 60_000;

/** The same if no address has ever accepted a connection. A wrong port looks like a node that restarts. */
export const firstContactMaxMs = 5_000;

/**
 * Returns a function that counts a failed try. Its result is the delay before the next try, or undefined after the last.
 * @param awaitsStart Whether the caller, such as a worker, may have been started before the nodes.
 */
export function retryDelays(triesMax: number, awaitsStart = false): (failure: RequestError) => number | undefined {
  let failedTries = 0;
  let firstAtMs: number | undefined;
  return (failure) => {
    firstAtMs ??= Date.now();
    const maxMs = marksOf(failure).firstContact && !awaitsStart ? firstContactMaxMs : lastTryMs;
    const leftMs = firstAtMs + maxMs - Date.now();
    if (failedTries + 1 >= triesMax || leftMs <= 0) return undefined;
    return Math.max(failure.retryAfterMs, Math.min(backoffMs(failedTries++), leftMs));
  };
}

/**
 * Retries a request while the connection fails or nodes aren't ready, as far as `transport/repeats.ts` allows it.
 * @throws {RequestError}
 */
export async function whenAnswered<T>(
  request: () => Promise<T>,
  signal?: AbortSignal,
  awaitsStart = false,
  overloadMaxMs = awaitsStart ? Infinity : lastTryMs,
): Promise<T> {
  const delayAfter = retryDelays(patientTriesMax, awaitsStart);
  for (let mayBeDone = false; ;) {
    try {
      return await whenAdmitted(request, signal, overloadMaxMs);
    } catch (error) {
      const failure = toRequestError(error, signal);
      const delayMs = delayAfter(failure);
      const canWait = awaitsStart ? mayBeStarting(failure) : failure.isPassing;
      const { isFinal, followsLostTry } = marksOf(failure);
      mayBeDone ||= followsLostTry || !failure.nothingWritten;
      if (!canWait || delayMs === undefined || isTokenFailure(failure) || isFinal)
        throw mayBeDone && failure.kind === "refused" ? withUnknownOutcome(failure) : failure;
      await pause(delayMs, signal);
    }
  }
}

/** Like `whenAnswered`, for the first requests of workers and followers, which wait for the nodes to start. */
export function whenStarted<T>(request: () => Promise<T>, signal?: AbortSignal): Promise<T> {
  return whenAnswered(request, signal, true);
}

/** A signal that aborts as soon as one of the two aborts. */
export function either(optional: AbortSignal | undefined, signal: AbortSignal): AbortSignal {
  return optional ? AbortSignal.any([optional, signal]) : signal;
}

/** After this time without a frame, the connection counts as dead. Nodes send a frame at least every 5 s. */
export const silenceMaxMs = 15_000;
/**
 * Deadline of a small change that its caller repeats, but that `fetch` may not copy. It is above `silenceMaxMs`, so a
 * silent node is noticed first.
 */
export const changeMaxMs = 18_000;

/** A timer that is this late shows that the process has stalled. Responses may then be waiting unread. */
export const stallMinMs = 1_000;

/**
 * A transport calls these while the bytes of a large message arrive. A streaming call is identified by its response's
 * headers, which reach the caller through all wrappers of the transport.
 */
export const progressListeners: WeakMap<Headers, () => void> = new WeakMap();

/** Ends a call that receives nothing for too long. */
export class Watchdog {
  readonly #abort = new AbortController();
  readonly #maxMs: number;
  /** Aborts when the caller's signal aborts, when the timer expires, or when `end()` is called. */
  readonly signal: AbortSignal;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(callerSignal: AbortSignal, maxMs = silenceMaxMs) {
    this.#maxMs = maxMs;
    this.signal = AbortSignal.any([callerSignal, this.#abort.signal]);
    this.reset();
  }

  /** Restarts the timer. */
  reset(): void {
    this.rest();
    const stalledAtMs = Date.now() + this.#maxMs + stallMinMs;
    const expire = () => this.#abort.abort(new SilenceError(this.#maxMs));
    this.#timer = setTimeout(() => {
      if (Date.now() < stalledAtMs) expire();
      else this.#timer = setTimeout(expire, stallMinMs);
    }, this.#maxMs);
  }

  /** Restarts the timer, unless it is stopped. */
  readonly extend = (): void => {
    if (this.#timer !== undefined) this.reset();
  };

  /** Stops the timer until the next `reset`. */
  rest(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  end(): void {
    this.rest();
    this.#abort.abort();
  }
}
