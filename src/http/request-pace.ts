/** Allows for a round trip, and for a client that is briefly busy. */
const marginMs = 300;
/** A longer pause ends a series of requests, and says nothing about the next one. */
const pauseMaxMs = 2_000;

/**
 * Predicts whether a connection is about to carry a request. Closing it then would leave the outcome of that request
 * unknown to the client.
 */
export class RequestPace {
  #lastMs: number;
  /** The longest recent pause between requests. Undefined before the first request. */
  #pauseMs: number | undefined;

  constructor(connectedMs: number) {
    this.#lastMs = connectedMs;
  }

  count(nowMs: number): void {
    const pauseMs = nowMs - this.#lastMs;
    this.#pauseMs = pauseMs > pauseMaxMs ? 0 : Math.max(pauseMs, 0.9 * (this.#pauseMs ?? 0));
    this.#lastMs = nowMs;
  }

  /** @param patienceMs No request is expected after this time without one. */
  expectsRequest(nowMs: number, patienceMs: number): boolean {
    return nowMs - this.#lastMs < Math.min(marginMs + 1.5 * (this.#pauseMs ?? pauseMaxMs), patienceMs);
  }
}
