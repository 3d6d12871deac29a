/**
 * The requests of a streaming call, as an async iterator. It is not a generator, because a generator that awaits a
 * promise can't be ended from outside.
 */
export class RequestQueue<T> implements AsyncIterable<T>, AsyncIterator<T, undefined> {
  readonly #waiting: T[] = [];
  #reader: ((result: IteratorResult<T, undefined>) => void) | undefined;
  #isClosed = false;

  /** Adds a request. The caller must bound the length of the queue. */
  push(request: T): void {
    if (this.#isClosed) return;
    if (this.#reader === undefined) this.#waiting.push(request);
    else this.#deliver({ done: false, value: request });
  }

  /** Ends the iteration after the queued requests. */
  close(): void {
    this.#isClosed = true;
    this.#deliver({ done: true, value: undefined });
  }

  [Symbol.asyncIterator](): AsyncIterator<T, undefined> {
    return this;
  }

  next(): Promise<IteratorResult<T, undefined>> {
    const value = this.#waiting.shift();
    if (value !== undefined) return Promise.resolve({ done: false, value });
    if (this.#isClosed) return Promise.resolve({ done: true, value: undefined });
    return new Promise((resolve) => {
      this.#reader = resolve;
    });
  }

  return(): Promise<IteratorResult<T, undefined>> {
    this.#waiting.length = 0;
    this.close();
    return Promise.resolve({ done: true, value: undefined });
  }

  /** Connect signals a failed call to the sender by throwing into its iterator. */
  throw(): Promise<IteratorResult<T, undefined>> {
    return this.return();
  }

  #deliver(result: IteratorResult<T, undefined>): void {
    const reader = this.#reader;
    this.#reader = undefined;
    reader?.(result);
  }
}
