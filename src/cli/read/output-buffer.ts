import { borrowBytes } from "../../base/buffer-pool.ts";

/** Large enough for the lines of one full batch of `tailrace append`. */
const pieceBytes = 272 << 10;
/** If the current piece holds at most this many bytes, `takeAll` returns a copy of them and reuses the piece. */
const fewBytes = 16 << 10;

/** Collects bytes in large pieces, so that the output needs only a few large writes. */
export class OutputBuffer {
  #full: Uint8Array[] = [];
  #piece: Uint8Array = borrowBytes(pieceBytes);
  #at = 0;
  #fullBytes = 0;

  get byteLength(): number {
    return this.#fullBytes + this.#at;
  }

  /** Adds a copy of the bytes. */
  add(bytes: Uint8Array): void {
    if (bytes.length > this.#piece.length - this.#at) this.#next(bytes.length);
    this.#piece.set(bytes, this.#at);
    this.#at += bytes.length;
  }

  addByte(byte: number): void {
    if (this.#at === this.#piece.length) this.#next(1);
    this.#piece[this.#at++] = byte;
  }

  /** Returns everything that was added, in order, and empties the buffer. The caller may recycle the pieces. */
  takeAll(): Uint8Array[] {
    if (this.#at > fewBytes) this.#next(0);
    const all = this.#full;
    if (this.#at > 0) all.push(this.#piece.slice(0, this.#at));
    this.#full = [];
    this.#fullBytes = 0;
    this.#at = 0;
    return all;
  }

  /** Begins a piece with space for `length` bytes. */
  #next(length: number): void {
    if (this.#at > 0) this.#full.push(this.#piece.subarray(0, this.#at));
    this.#fullBytes += this.#at;
    this.#piece = borrowBytes(Math.max(length, pieceBytes));
    this.#at = 0;
  }
}
