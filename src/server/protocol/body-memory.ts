import { limitExceeded, type TailraceError } from "../../model/errors.ts";

/** How long a client should wait before it retries a request that was rejected for lack of memory. */
const retryAfterMs = 1000;

/** Limits the memory of all requests that are being received. */
export class BodyMemory {
  readonly #maxBytes: number;
  #bytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** Reserves `bytes`, which the caller must release. @throws {TailraceError} `limit`: the bytes don't fit. */
  reserve(bytes: number): void {
    if (this.#bytes + bytes > this.#maxBytes) throw this.#full(bytes);
    this.#bytes += bytes;
  }

  /**
   * Reserves `bytes` for data that is buffered before its handler asks for it. Succeeds only if half of the memory
   * stays free.
   * @returns Whether the bytes were reserved.
   */
  reserveSpare(bytes: number): boolean {
    if (this.#bytes + bytes > this.#maxBytes / 2) return false;
    this.#bytes += bytes;
    return true;
  }

  release(bytes: number): void {
    this.#bytes -= bytes;
  }

  #full(bytes: number): TailraceError {
    const limit = { name: "request_bodies_max_bytes", value: this.#maxBytes, actual: this.#bytes + bytes };
    const hint = "Try again in a moment: the node is receiving too many large requests at once";
    return limitExceeded("Cannot accept the request", limit, hint, { retryAfterMs, fate: "nothing_written" });
  }
}
