/**
 * Outgoing messages of a replication session. Small messages overtake the large messages that carry batches. Otherwise
 * the order is kept.
 * @module
 */

/** Limit for queued small messages. They are sent first, so the limit is reached only if the peer reads nothing. */
const smallMax = 100_000;
/** Large messages are combined with others up to this many bytes. */
const combinedMaxBytes = 16 * 1024;

/** A queue of messages to send. The iterator yields them in groups, at the pace at which the peer reads. */
export class Outbox<T> implements AsyncIterable<readonly T[]> {
  readonly #maxBytes: number;
  #small: T[] = [];
  readonly #large: { readonly message: T; readonly bytes: number }[] = [];
  #bytes = 0;
  #wake: () => void = () => {};
  #isOver = false;
  readonly #overflowed: () => void;

  /**
   * @param maxBytes Limit for queued large messages.
   * @param overflowed Called when a limit is exceeded, which means that the peer has stopped reading.
   */
  constructor(maxBytes: number, overflowed: () => void) {
    this.#maxBytes = maxBytes;
    this.#overflowed = overflowed;
  }

  /** Adds small messages. They are sent together, in order. */
  add(messages: readonly T[]): void {
    if (this.#isOver) return;
    this.#small.push(...messages);
    if (this.#small.length > smallMax) this.#overflowed();
    this.#wake();
  }

  /** Adds a large message. Small ones are sent before it. */
  addLarge(message: T, bytes: number): void {
    if (this.#isOver) return;
    this.#large.push({ message, bytes });
    this.#bytes += bytes;
    if (this.#bytes > this.#maxBytes) this.#overflowed();
    this.#wake();
  }

  /** Drops all queued and future messages. The queue is freed at once, because the consumer may never iterate again. */
  end(): void {
    this.#isOver = true;
    this.#small = [];
    this.#large.length = 0;
    this.#bytes = 0;
    this.#wake();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<readonly T[]> {
    while (!this.#isOver) {
      const messages = this.#take();
      if (messages.length > 0) {
        yield messages;
        continue;
      }
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      this.#wake = () => {};
    }
  }

  /**
   * Takes all small messages, and as many large ones as fit within `combinedMaxBytes`. Below that size, the overhead of
   * sending a message separately outweighs the cost of its content. A message above that size is taken alone.
   */
  #take(): readonly T[] {
    const messages = this.#small;
    this.#small = [];
    let bytes = 0;
    for (let next = this.#large[0]; next; next = this.#large[0]) {
      if (messages.length > 0 && bytes + next.bytes > combinedMaxBytes) break;
      this.#large.shift();
      messages.push(next.message);
      bytes += next.bytes;
    }
    this.#bytes -= bytes;
    return messages;
  }
}
