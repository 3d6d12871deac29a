import { shareOf, shareUsed } from "../model/limit-share.ts";
import type { Limits } from "../model/limits.ts";
import { retryAfterMs, waitingMax } from "./keyed-log.ts";

/** Keeps each client within its share of the requests that wait at the leader of `_consumers`. */
export class RequestShares {
  readonly #limits: Limits;
  readonly #running = new Map<bigint, number>();

  constructor(limits: Limits) {
    this.#limits = limits;
  }

  /** A request counts until it is served, even if its call has ended. @throws {TailraceError} `limit` */
  async run<T>(client: bigint | undefined, serve: () => Promise<T>): Promise<T> {
    if (client === undefined) return await serve();
    if ((this.#running.get(client) ?? 0) >= shareOf(waitingMax.value, this.#limits)) {
      throw shareUsed("Cannot queue the consumer request", waitingMax, this.#limits, "Try again in a moment", {
        retryAfterMs,
      });
    }
    this.#count(client, 1);
    try {
      return await serve();
    } finally {
      this.#count(client, -1);
    }
  }

  #count(client: bigint, change: number): void {
    const count = (this.#running.get(client) ?? 0) + change;
    if (count === 0) this.#running.delete(client);
    else this.#running.set(client, count);
  }
}
