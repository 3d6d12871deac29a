/**
 * Measures the round trips of a session. One side sends numbered messages, and the other side confirms the numbers.
 * @module
 */

/** Limit for the remembered messages that aren't confirmed yet. */
const unconfirmedMax = 256;

/** A message that was sent. */
export interface Sent {
  readonly n: number;
  readonly atMs: number;
  /** The bytes of batches that the session had received by then. */
  readonly receivedBytes: number;
}

export class RoundTrips {
  readonly #gapMinMs: number;
  #unconfirmed: Sent[] = [];

  /** @param gapMinMs Messages that follow each other more closely than this aren't measured. */
  constructor(gapMinMs: number) {
    this.#gapMinMs = gapMinMs;
  }

  sent(n: number, atMs: number, receivedBytes = 0): void {
    const last = this.#unconfirmed.at(-1);
    if (last && (atMs < last.atMs + this.#gapMinMs || this.#unconfirmed.length >= unconfirmedMax)) return;
    this.#unconfirmed.push({ n, atMs, receivedBytes });
  }

  /** Returns the latest message that is newly confirmed by the number `n`. */
  confirmed(n: number): Sent | undefined {
    let latest: Sent | undefined;
    while (this.#unconfirmed[0] && this.#unconfirmed[0].n <= n) latest = this.#unconfirmed.shift();
    return latest;
  }

  /** Forgets the messages that were sent so far. */
  reset(): void {
    this.#unconfirmed = [];
  }
}
