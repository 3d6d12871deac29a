/**
 * Extracts the messages from the chunks of a body. Each message has a prefix (one flags byte and a four-byte length),
 * as in gRPC and in Connect streams.
 * @module
 */
import { addChunk } from "../base/chunks.ts";
import { joined, messageLength, prefixBytes } from "./message-body.ts";

const takenMaxBytes = 4 << 10;

export class Envelopes {
  readonly #maxBytes: number;
  readonly #endFlag: number;
  /** Chunks that were received but not yet returned by `take`. */
  #chunks: Uint8Array[] = [];
  #bytes = 0;
  /** Size of the next message, including its prefix. Until the prefix has arrived, this is the size of the prefix. */
  #neededBytes = prefixBytes;
  #isEndTaken = false;

  /** @param maxBytes Limit for a message. @param endFlag Flags of the message that ends a stream, if there is one. */
  constructor(maxBytes: number, endFlag = 0) {
    this.#maxBytes = maxBytes;
    this.#endFlag = endFlag;
  }

  /** Whether part of a message is left in the buffer. Meaningful only after `take` has returned undefined. */
  get isWithin(): boolean {
    return this.#bytes > 0;
  }

  /** Whether the last message that was taken ends the stream. */
  get isEndTaken(): boolean {
    return this.#isEndTaken;
  }

  add(chunk: Uint8Array): void {
    addChunk(this.#chunks, chunk);
    this.#bytes += chunk.length;
  }

  /** The next message, if it is complete. @throws {TailraceError | ConnectError} It is too large, or compressed. */
  take(): Uint8Array | undefined {
    if (this.#bytes < this.#neededBytes) return undefined;
    const here = joined(this.#chunks);
    this.#isEndTaken = this.#endFlag !== 0 && here[0] === this.#endFlag;
    const end = prefixBytes + messageLength(here, this.#maxBytes, this.#endFlag);
    const isWhole = here.length >= end;
    const rest = isWhole ? here.subarray(end) : here;
    // A view would retain the messages that were taken, whose memory no longer counts.
    this.#chunks =
      rest.length === 0 ? [] : [rest.byteOffset > rest.length + takenMaxBytes ? new Uint8Array(rest) : rest];
    this.#bytes = rest.length;
    this.#neededBytes = isWhole ? prefixBytes : end;
    return isWhole ? here.subarray(prefixBytes, end) : undefined;
  }
}
