/**
 * Reads an answer's stream, and keeps what it has read in compact form.
 * @module
 */
import type { UIMessageChunk } from "ai";
import type { CloseReason } from "../../model/close-reason.ts";
import { json } from "../common/codec.ts";
import { isDeletion, toRequestError } from "../common/errors.ts";
import type { PageClient } from "../page-client.ts";
import type { StreamReadOptions } from "../read/stream-read.ts";
import type { PageStream } from "../stream.ts";
import { CompactChunks, isTransient } from "./chunks.ts";
import type { Answer } from "./entries.ts";
import { join } from "./pieces.ts";

export class AnswerReader {
  readonly compact: CompactChunks = new CompactChunks();
  /** Set once the stream was read to its close. */
  closeReason: CloseReason | undefined;
  /** Whether the last read found the stream deleted or trimmed. */
  isGone = false;
  readonly #stream: PageStream<UIMessageChunk>;
  readonly #pieces = new Map<string, readonly string[]>();
  #from = 0;

  constructor(tailrace: PageClient, name: string) {
    this.#stream = tailrace.stream(name, { codec: json<UIMessageChunk>() });
  }

  /** Undefined until the stream was read to its close. */
  get answer(): Answer | undefined {
    return this.closeReason && { chunks: this.compact.chunks, closeReason: this.closeReason };
  }

  /** Reads all acknowledged chunks, and returns the transient ones. */
  async catchUp(signal?: AbortSignal): Promise<UIMessageChunk[]> {
    const transient: UIMessageChunk[] = [];
    for await (const chunk of this.read({ linearizable: true, signal })) if (isTransient(chunk)) transient.push(chunk);
    return transient;
  }

  /** Continues after the last read. */
  async *read(options: StreamReadOptions): AsyncGenerator<UIMessageChunk, void> {
    const onClose = (reason: CloseReason) => {
      this.closeReason = reason;
    };
    this.isGone = false;
    try {
      for await (const { value, offset } of this.#stream.read({ ...options, from: this.#from, onClose })) {
        this.#from = offset + 1;
        const chunk = join<UIMessageChunk>(this.#pieces, value);
        if (chunk === undefined) continue;
        this.compact.add(chunk);
        yield chunk;
      }
    } catch (error) {
      const failure = toRequestError(error);
      if (!isDeletion(failure) && failure.reason !== "BELOW_LOG_START") throw error;
      this.isGone = true;
    }
  }
}
