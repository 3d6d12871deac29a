import { FairQueue } from "./fair-queue.ts";

/** A counting semaphore. Parties are served round robin, and the waiters of one party in order of arrival. */
export class Semaphore {
  #free: number;
  readonly #waiting = new FairQueue<() => void>();

  constructor(slots: number) {
    this.#free = slots;
  }

  get isFull(): boolean {
    return this.#free === 0;
  }

  /** Waits for a slot. The caller must release it. */
  async acquire(party: string | number = ""): Promise<void> {
    if (this.#free > 0) {
      this.#free -= 1;
      return;
    }
    await new Promise<void>((resolve) => this.#waiting.push(party, resolve));
  }

  release(): void {
    const next = this.#waiting.shift();
    if (next) next();
    else this.#free += 1;
  }
}
