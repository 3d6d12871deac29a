import type { LastBatch } from "./earlier-run.ts";

const newline = 0x0a;

/** Takes the bytes of an input up to the end of the last batch that the stream has, and compares that batch. */
export class PassedInput {
  readonly #last: LastBatch;
  readonly #expected: Uint8Array;
  /** Bytes before the batch that are still to come. */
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

  /** Whether the last record was cut from a line that had no newline yet. */
  get endsInLine(): boolean {
    return this.#last.records > 0 && this.#expected.at(-1) !== newline;
  }

  /** Whether the bytes that were taken are those of the batch. */
  get isSame(): boolean {
    return this.#isSame;
  }

  /** Takes bytes of the chunk from `start` on, up to the first that differs; returns how many. */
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
