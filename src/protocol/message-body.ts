/**
 * Receives the message of a unary request, within limits of size, memory and time.
 * @module
 */

import { Code, ConnectError } from "@connectrpc/connect";
import { readUint32 } from "../base/big-endian.ts";
import { joinBytes } from "../base/bytes.ts";
import { addChunk } from "../base/chunks.ts";
import type { Clock } from "../host/clock.ts";
import type { BodyReader, Exchange } from "../http/exchange.ts";
import { limitExceeded, type TailraceError } from "../model/errors.ts";
import type { BodyMemory, BodyOwner, HeldBody } from "./body-memory.ts";

export interface BodyLimits {
  readonly clock: Clock;
  readonly bodyMemory: BodyMemory;
  readonly bodyTimeoutMs: number;
}

/** A call that may end before its response. */
export interface EndingCall {
  /** Returns a function that unsubscribes. */
  onEnd(listener: (reason: Error) => void): () => void;
}

/**
 * The message that `body` assembles: a promise, unless the whole request has arrived. Its memory counts until the
 * call has ended.
 * @throws {TailraceError | ConnectError} The body is invalid or too slow, or the call ended.
 */
export function wholeBody(
  api: BodyLimits,
  call: EndingCall & BodyOwner & { readonly channel: Exchange },
  body: MessageBody,
): Uint8Array | Promise<Uint8Array> {
  const reader = new WholeBodyReader(body, api.bodyMemory.of(call));
  call.channel.read(reader);
  return reader.isOver ? reader.message() : laterBody(api, call, reader);
}

async function laterBody(api: BodyLimits, call: EndingCall, reader: WholeBodyReader): Promise<Uint8Array> {
  const over = new Promise<void>((resolve) => {
    reader.onOver = resolve;
  });
  const timer = api.clock.after(api.bodyTimeoutMs, () => reader.fail(tooSlow(api.bodyTimeoutMs)));
  const stop = call.onEnd((reason) => reader.fail(reason));
  await over;
  timer.cancel();
  stop();
  return reader.message();
}

class WholeBodyReader implements BodyReader {
  isOver = false;
  onOver: (() => void) | undefined;
  readonly #body: MessageBody;
  readonly #memory: HeldBody;
  #error: unknown;

  constructor(body: MessageBody, memory: HeldBody) {
    this.#body = body;
    this.#memory = memory;
  }

  data(chunk: Uint8Array): void {
    if (this.isOver) return;
    try {
      this.#memory.reserve(chunk.length);
      this.#body.add(chunk);
    } catch (error) {
      this.fail(error);
    }
  }

  end(): void {
    this.isOver = true;
    this.onOver?.();
  }

  fail(error: unknown): void {
    if (this.isOver) return;
    this.#error = error;
    // Other bodies may need the memory before the call has ended.
    this.#memory.release(this.#memory.bytes);
    this.end();
  }

  message(): Uint8Array {
    if (this.#error !== undefined) throw this.#error;
    return this.#body.finish();
  }
}

/** Collects a body. Both methods throw as soon as the body is known to be invalid. */
export interface MessageBody {
  add(chunk: Uint8Array): void;
  /** The message, once the body is complete. */
  finish(): Uint8Array;
}

/** Size of the prefix of a gRPC message: one flags byte and a four-byte length. */
export const prefixBytes = 5;

/** A gRPC body: a prefix, then the message. */
export class EnvelopedBody implements MessageBody {
  readonly #maxBytes: number;
  #chunks: Uint8Array[] = [];
  #bytes = 0;
  /** Length of the message; -1 until the prefix is complete. */
  #length = -1;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  add(chunk: Uint8Array): void {
    addChunk(this.#chunks, chunk);
    this.#bytes += chunk.length;
    if (this.#length < 0 && this.#bytes >= prefixBytes) this.#readPrefix();
    if (this.#length >= 0 && this.#bytes > prefixBytes + this.#length) {
      throw new ConnectError("The request has more than one message", Code.Unimplemented);
    }
  }

  finish(): Uint8Array {
    if (this.#bytes === 0) throw new ConnectError("The request has no message", Code.Unimplemented);
    if (this.#bytes !== prefixBytes + this.#length) throw messageTruncated();
    return joined(this.#chunks.splice(0)).subarray(prefixBytes);
  }

  #readPrefix(): void {
    const start = joined(this.#chunks);
    this.#chunks = [start];
    this.#length = messageLength(start, this.#maxBytes);
  }
}

/**
 * The length of the message whose prefix is at the beginning of `start`.
 * @param start At least the whole prefix.
 * @param endFlag The flags byte that marks the end of a streaming body. Apart from this value, only 0 is accepted.
 * @throws {TailraceError | ConnectError} The message is too large, or compressed.
 */
export function messageLength(start: Uint8Array, maxBytes: number, endFlag = 0): number {
  const flags = start[0];
  if (flags !== 0 && flags !== endFlag) {
    const message = "The request message is marked as compressed, but grpc-encoding names no compression";
    throw new ConnectError(message, Code.Internal);
  }
  const length = readUint32(start, 1);
  if (length > maxBytes) throw tooLarge(maxBytes, length);
  return length;
}

/** The error for a request that ended in the middle of a message. */
export function messageTruncated(): ConnectError {
  return new ConnectError("The request message is truncated", Code.InvalidArgument);
}

/** A Connect body: only the message. */
export class PlainBody implements MessageBody {
  readonly #maxBytes: number;
  readonly #chunks: Uint8Array[] = [];
  #bytes = 0;

  /** @param declared The request's `content-length`, if it has one. */
  constructor(maxBytes: number, declared: string | undefined) {
    this.#maxBytes = maxBytes;
    if (declared !== undefined && Number(declared) > maxBytes) throw tooLarge(maxBytes, Number(declared));
  }

  add(chunk: Uint8Array): void {
    this.#bytes += chunk.length;
    if (this.#bytes > this.#maxBytes) throw tooLarge(this.#maxBytes);
    addChunk(this.#chunks, chunk);
  }

  finish(): Uint8Array {
    return joined(this.#chunks.splice(0));
  }
}

/** The error for a request that exceeds the limit, compressed or decompressed. */
export function tooLarge(maxBytes: number, actual?: number): TailraceError {
  const limit = { name: "request_max_bytes", value: maxBytes, ...(actual === undefined ? {} : { actual }) };
  const hint = "Send less at once: fewer records, or a smaller record or snapshot";
  return limitExceeded("Cannot accept the request", limit, hint, { fate: "nothing_written" });
}

/** Name of the limit on how long a request message may take to arrive. */
export const bodyTimeoutName = "body_timeout_ms";

/** The error for a request whose body didn't arrive in time. */
export function tooSlow(timeoutMs: number): TailraceError {
  const limit = { name: bodyTimeoutName, value: timeoutMs };
  const hint = "Send the body faster, or in smaller requests";
  return limitExceeded("Cannot wait any longer for the request body", limit, hint, { fate: "nothing_written" });
}

/** Like `joinBytes`, but if there is only one chunk, returns it without copying. */
export function joined(chunks: readonly Uint8Array[]): Uint8Array {
  const only = chunks[0];
  return only !== undefined && chunks.length === 1 ? only : joinBytes(chunks);
}
