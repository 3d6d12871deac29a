/** A counting semaphore. Parties take turns, and the waiters of one party are served in order of arrival. */
export class Semaphore {
  #free: number;
  /** The first party has the next turn. */
  readonly #waiting = new Map<string | number, (() => void)[]>();

  constructor(slots: number) {
    this.#free = slots;
  }

  /** Waits for a slot. The caller must release it. */
  async acquire(party: string | number = ""): Promise<void> {
    if (this.#free > 0) {
      this.#free -= 1;
      return;
    }
    const waiters = this.#waiting.get(party) ?? [];
    this.#waiting.set(party, waiters);
    await new Promise<void>((resolve) => waiters.push(resolve));
  }

  release(): void {
    const [next] = this.#waiting;
    if (next === undefined) {
      this.#free += 1;
      return;
    }
    const [party, waiters] = next;
    waiters.shift()?.();
    this.#waiting.delete(party);
    if (waiters.length > 0) this.#waiting.set(party, waiters);
  }
}
