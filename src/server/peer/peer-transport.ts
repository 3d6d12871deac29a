/**
 * A Connect transport over a `PeerConnection`. It adapts `Http2Client` to the HTTP client that Connect expects.
 * @module
 */
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import type { UniversalClientFn, UniversalClientRequest, UniversalClientResponse } from "@connectrpc/connect/protocol";
import { createTransport } from "@connectrpc/connect/protocol-connect";
import type { ClientRequest, ResponseFields, ResponseReader } from "../../http/http2-client.ts";
import type { PeerConnection } from "./peer-network.ts";

/** Connect's own limit. */
const messageMaxBytes = 0xffff_ffff;

/** @param readMaxBytes Limit for a response message. */
export function peerTransport(connection: PeerConnection, readMaxBytes: number = messageMaxBytes): Transport {
  return createTransport({
    baseUrl: connection.authority,
    httpClient: httpClient(connection),
    useBinaryFormat: true,
    interceptors: [],
    acceptCompression: [],
    sendCompression: null,
    compressMinBytes: messageMaxBytes,
    readMaxBytes,
    writeMaxBytes: messageMaxBytes,
  });
}

function httpClient(connection: PeerConnection): UniversalClientFn {
  return (request) =>
    new Promise((resolve, reject) => {
      if (request.signal?.aborted) reject(request.signal.reason);
      else new Call(connection, request, { resolve, reject });
    });
}

interface Response {
  resolve(response: UniversalClientResponse): void;
  reject(error: unknown): void;
}

/** One call. This object also serves as the iterable body of the response. */
class Call implements ResponseReader, AsyncIterableIterator<Uint8Array> {
  readonly #request: ClientRequest;
  readonly #signal: AbortSignal | undefined;
  readonly #response: Response;
  readonly #body: AsyncIterator<Uint8Array> | undefined;
  readonly #trailer = new Headers();
  #isSending = false;
  /** Chunks that were received but not yet read. The flow-control window limits their total size. */
  readonly #unread: Uint8Array[] = [];
  #isOver = false;
  #failure: unknown;
  /** The pending read, if any. */
  #reader: { resolve(result: IteratorResult<Uint8Array>): void; reject(error: unknown): void } | undefined;

  constructor(connection: PeerConnection, request: UniversalClientRequest, response: Response) {
    const { url, method, header, body, signal } = request;
    this.#response = response;
    this.#signal = signal;
    this.#body = body?.[Symbol.asyncIterator]();
    const path = url.slice(connection.authority.length);
    this.#request = connection.request(method, path, [...header], this, body === undefined ? nothing : undefined);
    signal?.addEventListener("abort", this.#onAbort);
  }

  onResponse(status: number, headers: ResponseFields): void {
    const header = new Headers();
    for (const { name, value } of headers) header.append(name, value);
    this.#response.resolve({ status, header, body: this, trailer: this.#trailer });
  }

  onData(bytes: Uint8Array): void {
    this.#unread.push(bytes);
    this.#deliver();
  }

  onEnd(trailers: ResponseFields): void {
    for (const { name, value } of trailers) this.#trailer.append(name, value);
    this.#end(undefined);
  }

  onWritable(): void {
    if (!this.#isSending) void this.#send();
  }

  onFailure(error: Error): void {
    this.#end(ConnectError.from(error, Code.Unavailable));
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<Uint8Array>> {
    return new Promise((resolve, reject) => {
      this.#reader = { resolve, reject };
      this.#deliver();
    });
  }

  /** Called when the reader stops early. */
  async return(): Promise<IteratorResult<Uint8Array>> {
    this.#cancel(new ConnectError("the response was not read to its end", Code.Canceled));
    return { done: true, value: undefined };
  }

  async throw(error: unknown): Promise<IteratorResult<Uint8Array>> {
    this.#cancel(error);
    throw error;
  }

  /** Sends the body until it ends or the flow-control window is full. */
  async #send(): Promise<void> {
    this.#isSending = true;
    try {
      for (let hasRoom = true; hasRoom && !this.#isOver; ) {
        const next = await this.#body?.next();
        if (next === undefined || next.done) {
          this.#request.end();
          return;
        }
        hasRoom = this.#request.write(next.value);
      }
      this.#isSending = false;
    } catch (error) {
      this.#cancel(error);
    }
  }

  readonly #onAbort = () => {
    this.#unread.length = 0;
    this.#cancel(this.#signal?.reason);
  };

  #cancel(reason: unknown): void {
    this.#request.cancel();
    this.#end(reason ?? new ConnectError("the call was canceled", Code.Canceled));
  }

  #end(failure: unknown): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#failure = failure;
    this.#signal?.removeEventListener("abort", this.#onAbort);
    // Has no effect if the response has started.
    if (failure !== undefined) this.#response.reject(failure);
    this.#deliver();
  }

  /** Gives the waiting reader the next chunk, or tells it that the response has ended. */
  #deliver(): void {
    const reader = this.#reader;
    if (reader === undefined) return;
    const value = this.#unread.shift();
    if (value === undefined && !this.#isOver) return;
    this.#reader = undefined;
    if (value !== undefined) {
      this.#request.consumed(value.length);
      reader.resolve({ done: false, value });
    } else if (this.#failure === undefined) reader.resolve({ done: true, value });
    else reader.reject(this.#failure);
  }
}

const nothing = new Uint8Array(0);
