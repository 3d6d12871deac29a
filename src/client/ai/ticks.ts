/**
 * Joins the tokens of an answer, so that its cost follows the number of ticks. All answers of a process share the ticks,
 * and so share the nodes' writes, syncs and messages.
 * @module
 */
import type { UIMessageChunk } from "ai";
import { deltaOf, subjectOf, withDelta } from "./chunks.ts";

const tickMs = 50;
/** Limit on the text that waits. A model that writes faster meets the writer's backpressure. */
const heldMaxLength = 16 << 10;

const due = new Set<TokenJoiner>();

export class TokenJoiner {
  readonly #write: (chunk: UIMessageChunk) => Promise<unknown>;
  /** The subject of the last chunk, if that was a plain delta. */
  #subject: string | undefined;
  #held: UIMessageChunk | undefined;
  #written: Promise<unknown> | undefined;

  /** @param write Must keep the order of its calls, and never reject. */
  constructor(write: (chunk: UIMessageChunk) => Promise<unknown>) {
    this.#write = write;
  }

  /** Writes a chunk at once, unless it continues the previous delta. Await each call before the next. */
  add(chunk: UIMessageChunk): Promise<unknown> | undefined {
    const delta = deltaOf(chunk);
    const hasMetadata = "providerMetadata" in chunk && chunk.providerMetadata !== undefined;
    const subject = delta && !hasMetadata ? subjectOf(chunk) : undefined;
    if (subject === undefined || subject !== this.#subject) {
      void this.flush();
      this.#subject = subject;
      return this.#write(chunk);
    }
    const text = ((this.#held && deltaOf(this.#held)) ?? "") + delta;
    this.#held = withDelta(chunk, text);
    if (due.size === 0) setTimeout(tick, tickMs);
    due.add(this);
    return text.length >= heldMaxLength ? this.flush() : this.#written;
  }

  flush(): Promise<unknown> | undefined {
    if (this.#held !== undefined) this.#written = this.#write(this.#held);
    this.#held = undefined;
    return this.#written;
  }
}

function tick(): void {
  for (const joiner of due) void joiner.flush();
  due.clear();
}
