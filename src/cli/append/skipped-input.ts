import type { LastBatch } from "./earlier-run.ts";

const newline = 0x0a;

/** Skips the input up to the earlier run's last batch, then compares the input that follows with that batch. */
export class SkippedInput {
  readonly #last: LastBatch;
  readonly #expected: Uint8Array;
  /** Bytes left to skip before the batch. */
  #toSkip: number;
  #compared = 0;
  #isSame = true;

  constructor(last: LastBatch, expected: Uint8Array) {
    this.#last = last;
    this.#expected = expected;
    this.#toSkip = last.start?.bytes ?? 0;
  }

  get isWhole(): boolean {
    return this.#toSkip === 0 && this.#compared === this.#expected.length;
  }

  /** Whether the last record is a line that had no newline yet. */
  get endsInLine(): boolean {
    return this.#last.records > 0 && this.#expected.at(-1) !== newline;
  }

  /** Whether the input matches the batch so far. */
  get isSame(): boolean {
    return this.#isSame;
  }

  /** Consumes the chunk from `start` up to the first byte that differs. Returns the number of bytes consumed. */
  take(chunk: Uint8Array, start: number): number {
    const skipped = Math.min(this.#toSkip, chunk.length - start);
    this.#toSkip -= skipped;
    const from = start + skipped;
    const compared = Math.min(this.#expected.length - this.#compared, chunk.length - from);
    const expected = this.#expected.subarray(this.#compared, this.#compared + compared);
    const given = chunk.subarray(from, from + compared);
    this.#compared += compared;
    this.#isSame = Buffer.compare(given, expected) === 0;
    return skipped + (this.#isSame ? compared : given.findIndex((byte, index) => byte !== expected[index]));
  }
}
