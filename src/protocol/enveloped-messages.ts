import { Envelopes } from "./envelopes.ts";
import { messageTruncated } from "./message-body.ts";

/** The length-prefixed messages of a request or response body. */
export class EnvelopedMessages implements AsyncIterableIterator<Uint8Array> {
  readonly #body: AsyncIterator<Uint8Array>;
  readonly #envelopes: Envelopes;

  /** @param maxBytes Limit for a message. */
  constructor(body: AsyncIterator<Uint8Array>, maxBytes: number) {
    this.#body = body;
    this.#envelopes = new Envelopes(maxBytes);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /** @throws {TailraceError | ConnectError} A message is too large, compressed or truncated; or the body failed. */
  async next(): Promise<IteratorResult<Uint8Array>> {
    for (;;) {
      const message = this.#envelopes.take();
      if (message !== undefined) return { done: false, value: message };
      const chunk = await this.#body.next();
      if (chunk.done !== true) this.#envelopes.add(chunk.value);
      else if (this.#envelopes.isWithin) throw messageTruncated();
      else return { done: true, value: undefined };
    }
  }
}
