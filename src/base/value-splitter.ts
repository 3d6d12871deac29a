/**
 * Splits chunks of bytes into lines or other delimited values. The values don't depend on the chunk boundaries, and only
 * a value that spans chunks is copied.
 * @module
 */

export interface ValueSplitterOptions {
  /** Throws if a value of this length is too long. Called before a value is kept or passed on, so it bounds memory. */
  readonly checkLength: (valueBytes: number) => void;
  /**
   * Receives the value `bytes[start, end)`, which is valid only during the call.
   * @param chunkBytes Length of the current chunk up to and including the value's delimiter.
   */
  readonly onValue: (bytes: Uint8Array, start: number, end: number, chunkBytes: number) => void;
}

const newline = 0x0a;
const noBytes = new Uint8Array(0);

export class ValueSplitter {
  readonly #options: ValueSplitterOptions;
  #partial: Uint8Array = noBytes;
  #partialBytes = 0;

  constructor(options: ValueSplitterOptions) {
    this.#options = options;
  }

  /** Size of the incomplete last value. */
  get partialBytes(): number {
    return this.#partialBytes;
  }

  /** Takes the next line from `start` on, or the rest of the chunk if it has no newline. Returns where it stopped. */
  takeLine(chunk: Uint8Array, start: number): number {
    const end = chunk.indexOf(newline, start);
    if (end < 0) {
      this.keep(chunk.subarray(start));
      return chunk.length;
    }
    this.complete(chunk, start, end);
    return end + 1;
  }

  /** Copies a piece of a value that continues in the next chunk. */
  keep(piece: Uint8Array): void {
    const length = this.#partialBytes + piece.length;
    this.#options.checkLength(length);
    if (length > this.#partial.length) {
      const grown = new Uint8Array(Math.max(length, 2 * this.#partialBytes));
      grown.set(this.#partial.subarray(0, this.#partialBytes));
      this.#partial = grown;
    }
    this.#partial.set(piece, this.#partialBytes);
    this.#partialBytes = length;
  }

  /** Passes on the value that ends with `chunk[start, end)`. The byte at `end` is its delimiter. */
  complete(chunk: Uint8Array, start: number, end: number): void {
    if (this.#partialBytes === 0) {
      this.#options.checkLength(end - start);
      this.#options.onValue(chunk, start, end, end + 1);
    } else {
      this.keep(chunk.subarray(start, end));
      const value = this.takePartial();
      this.#options.onValue(value, 0, value.length, end + 1);
    }
  }

  /** Removes and returns the incomplete last value, such as a last line without a newline. */
  takePartial(): Uint8Array {
    const value = this.#partial.subarray(0, this.#partialBytes);
    this.#partial = noBytes;
    this.#partialBytes = 0;
    return value;
  }
}
