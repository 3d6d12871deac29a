/**
 * Decompresses a body chunk by chunk with the streams of `node:zlib`, no faster than its output is consumed.
 * @module
 */
import type { Transform } from "node:stream";
import type * as zlib from "node:zlib";
import { plainBytes } from "../base/bytes.ts";
import { Waker } from "../base/waker.ts";

export type Decoder = Transform & zlib.Zlib;

/** Writes are kept small, which bounds the output if a runtime decompresses a whole write that nobody reads. */
const writeMaxBytes = 16 << 10;

/** Decodes one compressed stream: a gzip member or a zstd frame, or several if the runtime's decoder joins them. */
export class ChunkDecoder {
  /** Bytes that were written but not consumed, because the compressed stream had ended. */
  unusedBytes = 0;
  readonly #decoder: Decoder;
  readonly #changed = new Waker();
  #writtenBytes = 0;
  #hasEnded = false;
  #error: Error | undefined;

  constructor(decoder: Decoder) {
    this.#decoder = decoder;
    decoder.on("readable", () => this.#changed.wake());
    decoder.on("end", () => {
      this.#hasEnded = true;
      this.#changed.wake();
    });
    decoder.on("error", (error) => {
      this.#error = error;
      this.#changed.wake();
    });
  }

  /** Yields the output for `chunk`. @throws {Error} The input is corrupt. */
  async *write(chunk: Uint8Array): AsyncGenerator<Uint8Array, void> {
    const endBytes = this.#writtenBytes + chunk.length;
    for (let at = 0; at < chunk.length && this.#decoder.bytesWritten === this.#writtenBytes; at += writeMaxBytes) {
      const piece = chunk.subarray(at, at + writeMaxBytes);
      let isConsumed = false;
      this.#writtenBytes += piece.length;
      this.#decoder.write(piece, (error) => {
        this.#error ??= error ?? undefined;
        isConsumed = true;
        this.#changed.wake();
      });
      yield* this.#output(() => isConsumed);
    }
    this.unusedBytes = endBytes - this.#decoder.bytesWritten;
  }

  /** Ends the input with `last`, and yields the remaining output. @throws {Error} The input is corrupt or truncated. */
  async *end(last: Uint8Array): AsyncGenerator<Uint8Array, void> {
    this.#decoder.end(last);
    yield* this.#output(() => false);
    this.unusedBytes = this.#writtenBytes + last.length - this.#decoder.bytesWritten;
  }

  close(): void {
    this.#decoder.destroy();
  }

  async *#output(isDone: () => boolean): AsyncGenerator<Uint8Array, void> {
    for (;;) {
      if (this.#error !== undefined) throw this.#error;
      const output: Uint8Array | null = this.#decoder.read();
      if (output !== null) yield plainBytes(output);
      else if (this.#hasEnded || isDone()) return;
      else await this.#changed.sleep();
    }
  }
}
