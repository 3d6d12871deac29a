/** A rate limiter whose burst size is one second's worth of tokens. */
export class TokenBucket {
  readonly #perSecond: number;
  #left: number;
  #atMs: number;

  /** @param perSecond Tokens added per second. 0 means no limit. */
  constructor(perSecond: number, nowMs: number) {
    this.#perSecond = perSecond;
    this.#left = perSecond;
    this.#atMs = nowMs;
  }

  /**
   * Takes `count` tokens if at least one is left. A large count may overdraw the bucket, which delays later calls.
   * @returns Milliseconds until a token is available. If it is not 0, nothing was taken.
   */
  take(count: number, nowMs: number): number {
    const waitMs = this.waitMs(nowMs);
    if (waitMs === 0) this.#left -= count;
    return waitMs;
  }

  /** Milliseconds until a token is available. */
  waitMs(nowMs: number): number {
    const perSecond = this.#perSecond;
    if (perSecond === 0) return 0;
    this.#left = Math.min(perSecond, this.#left + ((nowMs - this.#atMs) * perSecond) / 1000);
    this.#atMs = nowMs;
    return this.#left >= 1 ? 0 : Math.ceil(((1 - this.#left) * 1000) / perSecond);
  }
}
