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

  /** A full bucket acts like a new one, so its owner may forget it. */
  isFull(nowMs: number): boolean {
    return this.#perSecond === 0 || this.#leftAt(nowMs) === this.#perSecond;
  }

  /** Milliseconds until a token is available. */
  waitMs(nowMs: number): number {
    const perSecond = this.#perSecond;
    if (perSecond === 0) return 0;
    this.#left = this.#leftAt(nowMs);
    this.#atMs = nowMs;
    return this.#left >= 1 ? 0 : Math.ceil(((1 - this.#left) * 1000) / perSecond);
  }

  #leftAt(nowMs: number): number {
    return Math.min(this.#perSecond, this.#left + ((nowMs - this.#atMs) * this.#perSecond) / 1000);
  }
}
