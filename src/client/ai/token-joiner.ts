/**
 * Joins the tokens of an answer, so that its cost follows the number of ticks.
 * @module
 */
import type { UIMessageChunk } from "ai";
import { ticks } from "../append/ticks.ts";
import { deltaOf, withDelta } from "./chunks.ts";
import { isEqual } from "./values.ts";

/** Limits on what waits. A model that writes faster meets the writer's backpressure. */
const heldMaxLength = 16 << 10;
const heldMaxChunks = 64;

export class TokenJoiner {
  readonly #write: (chunk: UIMessageChunk) => Promise<unknown>;
  /** The type of the last chunk. Undefined after an empty delta, which is no first token. */
  #type: string | undefined;
  readonly #held: UIMessageChunk[] = [];
  #heldLength = 0;
  #isDue = false;
  #written: Promise<unknown> | undefined;

  /** @param write Must keep the order of its calls, and never reject. */
  constructor(write: (chunk: UIMessageChunk) => Promise<unknown>) {
    this.#write = write;
  }

  /** Writes a chunk at once, unless it is a delta that follows another of its type. Await each call before the next. */
  add(chunk: UIMessageChunk): Promise<unknown> | undefined {
    const delta = deltaOf(chunk);
    if (delta === undefined || chunk.type !== this.#type) {
      void this.flush();
      this.#type = delta === "" ? undefined : chunk.type;
      return this.#write(chunk);
    }
    const held = this.#held;
    const last = held.at(-1);
    if (last && isEqual(withDelta(last, delta), chunk)) held[held.length - 1] = withDelta(last, deltaOf(last) + delta);
    else held.push({ ...chunk });
    this.#heldLength += delta.length;
    if (!this.#isDue) void this.#flushAtTick();
    return this.#heldLength >= heldMaxLength || held.length >= heldMaxChunks ? this.flush() : this.#written;
  }

  flush(): Promise<unknown> | undefined {
    for (const chunk of this.#held.splice(0)) this.#written = this.#write(chunk);
    this.#heldLength = 0;
    return this.#written;
  }

  async #flushAtTick(): Promise<void> {
    this.#isDue = true;
    await ticks.next(this);
    this.#isDue = false;
    await this.flush();
  }
}
