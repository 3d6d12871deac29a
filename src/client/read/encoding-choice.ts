/** A read asks for this much compressed before it tries without compression. */
const firstTrialBytes = 32 << 20;
/** A trial is judged by no less than this, because a single response may be delayed. */
const trialMinBytes = 2 << 20;
/** Uncompressed responses must be this much faster to be worth their traffic. */
const speedupMin = 1.25;

/** Without "br", a node would take Deno for a browser. Browsers ignore this header. */
export const uncompressed = { "accept-encoding": "identity, br;q=0" };

/**
 * A fast link carries records faster than a node compresses them. So a long read tries uncompressed responses, and
 * keeps them while they are faster. After each failed trial, it waits twice as long.
 */
export class EncodingChoice {
  #trialAfterBytes = firstTrialBytes;
  /** The speed of compressed responses. Defined while responses are uncompressed. */
  #bytesPerMs: number | undefined;
  #bytes = 0;
  #ms = 0;

  /** For the next request. */
  get headers(): Record<string, string> {
    return this.#bytesPerMs === undefined ? {} : uncompressed;
  }

  /** Reports a response's size after decompression, and how long it took. */
  received(bytes: number, ms: number): void {
    this.#bytes += bytes;
    this.#ms += ms;
    const bytesPerMs = this.#bytes / this.#ms;
    if (this.#bytesPerMs === undefined) {
      if (this.#bytes < this.#trialAfterBytes) return;
      this.#bytesPerMs = bytesPerMs;
    } else {
      if (this.#bytes < trialMinBytes || bytesPerMs >= speedupMin * this.#bytesPerMs) return;
      this.#bytesPerMs = undefined;
      this.#trialAfterBytes *= 2;
    }
    this.#bytes = 0;
    this.#ms = 0;
  }
}
