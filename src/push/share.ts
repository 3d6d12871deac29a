/** A resource of the sender that all subscriptions draw on. */
export interface Pool {
  readonly limit: number;
  used: number;
}

/**
 * One subscription's use of a pool. A subscription takes no more than it leaves for the others. It can always take
 * something while it has nothing, so stalled subscriptions never stop a healthy one.
 */
export class Share {
  readonly #pool: Pool;
  #used = 0;

  constructor(pool: Pool) {
    this.#pool = pool;
  }

  get used(): number {
    return this.#used;
  }

  get room(): number {
    const { limit, used } = this.#pool;
    return Math.max(Math.floor((limit - used - this.#used) / 2), this.#used === 0 ? 1 : 0);
  }

  /** A negative amount gives back. */
  take(amount: number): void {
    this.#used += amount;
    this.#pool.used += amount;
  }
}
