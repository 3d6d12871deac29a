import { limitPassed, type TailraceError } from "../../base/errors.ts";

/** When a client should retry a request that found no room. */
const retryAfterMs = 1000;

/** Limits the memory of all requests that are being received. */
export class BodyMemory {
  readonly #maxBytes: number;
  #bytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** Bytes that are reserved now. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Reserves `bytes` more; they must be given back. @throws {TailraceError} `limit`; then they are not reserved. */
  take(bytes: number): void {
    if (this.#bytes + bytes > this.#maxBytes) throw this.#full(bytes);
    this.#bytes += bytes;
  }

  /**
   * Reserves `bytes` for data that could also wait at the client. It leaves half of the memory to other requests.
   * @returns Whether there was room.
   */
  takeSpare(bytes: number): boolean {
    if (this.#bytes + bytes > this.#maxBytes / 2) return false;
    this.#bytes += bytes;
    return true;
  }

  giveBack(bytes: number): void {
    this.#bytes -= bytes;
  }

  #full(bytes: number): TailraceError {
    const limit = { name: "request_bodies_max_bytes", value: this.#maxBytes, actual: this.#bytes + bytes };
    const todo = "Try again in a moment: the node is receiving too much at once";
    return limitPassed("Cannot accept the request", limit, todo, { retryAfterMs, fate: "nothing_written" });
  }
}
