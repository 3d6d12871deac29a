import { addChunk } from "../base/chunks.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { Exchange } from "../http/exchange.ts";
import type { StreamedMemory } from "./body-memory.ts";
import type { EndingCall } from "./message-body.ts";
import { prefixBytes, tooSlow } from "./message-body.ts";

/**
 * How a body is divided: one message, or a stream of length-prefixed messages. With `none`, the reader reserves its own
 * memory and enforces its own timeout.
 */
type Framing = "one message" | "prefixed" | "none";

interface RequestBodyOptions {
  /** Absent for peers: the maximum message size and flow control bound what they can send. */
  readonly memory?: StreamedMemory;
  readonly framing: Framing;
  /** Time limit for receiving a message, once it has begun to arrive. If absent, there is no limit. */
  readonly timeout?: { readonly clock: Clock; readonly bodyTimeoutMs: number };
  /** Converts a failure to the error that the reader gets. By default, the reader gets the failure itself. */
  readonly explain?: (reason: unknown) => unknown;
}

/**
 * The body of a request, chunk by chunk. Unlike the iterator of a Node.js stream, this iterator ends when the call
 * ends, even while it is waiting for data. Returning early keeps the connection open for the response.
 */
export class RequestBody implements AsyncIterableIterator<Uint8Array> {
  readonly #exchange: Exchange;
  readonly #memory: StreamedMemory | undefined;
  readonly #timeout: RequestBodyOptions["timeout"];
  readonly #explain: (reason: unknown) => unknown;
  /** The incomplete message that the reader holds. */
  readonly #message: IncompleteMessage;
  readonly #chunks: Uint8Array[] = [];
  #stop: () => void = () => {};
  #timer: Timer | undefined;
  #hasEnded = false;
  #failure: { readonly error: unknown } | undefined;
  #waiting: { resolve(result: IteratorResult<Uint8Array>): void; reject(error: unknown): void } | undefined;

  /** @param call The body ends when the call ends early. */
  constructor(exchange: Exchange, call: EndingCall, options: RequestBodyOptions) {
    this.#exchange = exchange;
    this.#memory = options.memory;
    this.#timeout = options.timeout;
    this.#message = new IncompleteMessage(options.framing);
    this.#explain = options.explain ?? ((reason) => reason);
    this.#stop = call.onEnd((reason) => {
      // A call that has given way has no memory for them.
      if (this.#memory?.unread.bytes === 0) this.#chunks.length = 0;
      this.fail(reason);
    });
    const mayWiden = () => options.framing === "one message" || (this.#memory?.unread.widen() ?? true);
    // If data has already arrived, `read` delivers it synchronously.
    exchange.read({ isPaced: true, mayWiden, data: (chunk) => this.#push(chunk), end: () => this.#end() });
    if (options.framing === "one message" && !this.#hasEnded) this.#limitTime();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<Uint8Array>> {
    const chunk = this.#chunks.shift();
    if (chunk !== undefined) {
      this.#memory?.unread.release(chunk.length);
      try {
        this.#deliver(chunk);
      } catch (error) {
        return Promise.reject(this.#explain(error));
      }
      return Promise.resolve({ done: false, value: chunk });
    }
    if (this.#failure !== undefined) return Promise.reject(this.#failure.error);
    if (this.#hasEnded) return Promise.resolve({ done: true, value: undefined });
    // The reader is waiting for the rest of a message, so the timeout starts.
    if (this.#message.bytes > 0) this.#limitTime();
    return new Promise((resolve, reject) => {
      this.#waiting = { resolve, reject };
    });
  }

  return(): Promise<IteratorResult<Uint8Array>> {
    this.#chunks.length = 0;
    this.#memory?.unread.close();
    this.#end();
    return Promise.resolve({ done: true, value: undefined });
  }

  /** Ends the body with an error, after the chunks that have arrived. */
  fail(reason: unknown): void {
    if (this.#hasEnded) return;
    const error = this.#explain(reason);
    this.#failure = { error };
    this.#close();
    if (this.#waiting === undefined) return;
    this.#waiting.reject(error);
    this.#waiting = undefined;
  }

  #push(chunk: Uint8Array): void {
    if (this.#hasEnded) {
      this.#exchange.claimed(chunk.length);
      return;
    }
    try {
      if (this.#waiting === undefined) this.#queue(chunk);
      else this.#deliver(chunk);
    } catch (error) {
      this.fail(error);
    }
    this.#waiting?.resolve({ done: false, value: chunk });
    this.#waiting = undefined;
  }

  /** @throws {TailraceError} There is no memory for the chunk. */
  #queue(chunk: Uint8Array): void {
    const unread = this.#memory?.unread;
    unread?.reserve(chunk.length);
    addChunk(this.#chunks, chunk);
    // Without spare memory, the chunk counts against its connection's flow-control window, which slows only that client.
    if (unread?.hasSpare !== false) this.#exchange.claimed(chunk.length);
  }

  /**
   * Updates the memory reservation for a chunk that is passed to the reader.
   * @throws {TailraceError} There is no memory for the reader's incomplete message.
   */
  #deliver(chunk: Uint8Array): void {
    const heldBytes = this.#message.bytes;
    this.#message.add(chunk);
    const moreBytes = this.#message.bytes - heldBytes;
    if (moreBytes > 0) this.#memory?.read.reserve(moreBytes);
    else this.#memory?.read.release(-moreBytes);
    this.#exchange.taken(chunk.length);
  }

  /** Fails the body if the incomplete message doesn't arrive in time. */
  #limitTime(): void {
    if (this.#timeout === undefined) return;
    const { clock, bodyTimeoutMs: timeoutMs } = this.#timeout;
    this.#message.sinceMs ??= clock.monotonicMs();
    // One timer is reused, because a timer per message would cost more.
    this.#timer ??= clock.after(timeoutMs, () => this.#checkTime(clock, timeoutMs));
  }

  #checkTime(clock: Clock, timeoutMs: number): void {
    this.#timer = undefined;
    const { sinceMs } = this.#message;
    if (sinceMs === undefined) return;
    const leftMs = sinceMs + timeoutMs - clock.monotonicMs();
    if (leftMs <= 0) this.fail(tooSlow(timeoutMs));
    else this.#timer = clock.after(leftMs, () => this.#checkTime(clock, timeoutMs));
  }

  #end(): void {
    if (this.#hasEnded) return;
    this.#close();
    this.#waiting?.resolve({ done: true, value: undefined });
    this.#waiting = undefined;
  }

  #close(): void {
    this.#hasEnded = true;
    this.#stop();
    this.#timer?.cancel();
  }
}

/** Tracks the last message of a body while it is incomplete. */
class IncompleteMessage {
  /** Received bytes, with the prefix. */
  bytes = 0;
  /** When the reader began to wait for the rest. */
  sinceMs: number | undefined;
  readonly #framing: Framing;
  #length = 0;

  constructor(framing: Framing) {
    this.#framing = framing;
  }

  add(chunk: Uint8Array): void {
    if (this.#framing === "none") return;
    if (this.#framing === "one message") {
      this.bytes += chunk.length;
      return;
    }
    let bytes = this.bytes;
    let length = this.#length;
    for (let at = 0; at < chunk.length;) {
      let partBytes = 1;
      // A byte of flags precedes the length.
      if (bytes === 0) length = 0;
      else if (bytes < prefixBytes) length = length * 256 + (chunk[at] ?? 0);
      else partBytes = Math.min(chunk.length - at, prefixBytes + length - bytes);
      at += partBytes;
      bytes += partBytes;
      if (bytes < prefixBytes + length) continue;
      bytes = 0;
      this.sinceMs = undefined;
    }
    this.bytes = bytes;
    this.#length = length;
  }
}
