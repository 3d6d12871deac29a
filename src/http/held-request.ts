import { IncomingMessage } from "node:http";

/**
 * A request that holds its body outside its stream until it has a reader. Most bodies are complete by then, and the
 * stream would take six ticks to deliver, end and destroy them. Only for Bun, where the exchange pauses the socket.
 */
export class HeldRequest extends IncomingMessage {
  /** Undefined once the stream has the body. */
  #held: Uint8Array[] | undefined = [];

  override push(chunk: Uint8Array | null): boolean {
    if (this.#held === undefined) return super.push(chunk);
    if (chunk !== null) this.#held.push(chunk);
    return true;
  }

  /** Removes and returns the body. Undefined unless all of it is held. */
  takeWhole(): readonly Uint8Array[] | undefined {
    return this.complete ? this.#held?.splice(0) : undefined;
  }

  /** Passes the body to the stream. */
  release(): void {
    const held = this.#held;
    if (held === undefined) return;
    this.#held = undefined;
    for (const chunk of held) super.push(chunk);
    if (this.complete) super.push(null);
  }

  /** After a response, the server calls this to discard an unread body. */
  override resume(): this {
    if (this.takeWhole() !== undefined) return this;
    this.release();
    return super.resume();
  }
}
