/**
 * Implements `Exchange`, one request and its response, for a connection to our own HTTP/2 server.
 * @module
 */

import { byteLengthOf, joinBytes } from "../base/bytes.ts";
import { addChunk } from "../base/chunks.ts";
import type { Clock } from "../host/clock.ts";
import {
  type BodyReader,
  Exchange,
  type ExchangeOptions,
  type ResetReason,
  type ResponseHeaders,
  resetCodes,
} from "./exchange.ts";
import { encodeFields, type HeaderBlock, responseHeaders } from "./http2/hpack.ts";
import type { RequestHead } from "./http2/message-head.ts";
import type { CallEvents, ServerConnection } from "./http2/server-connection.ts";

const nothing = new Uint8Array(0);
/** Caches the encoded form of header objects that many responses share. */
const encoded = new WeakMap<ResponseHeaders, HeaderBlock>();

/** Dependencies of an exchange. */
export interface Http2ExchangeOptions extends ExchangeOptions {
  readonly connection: ServerConnection;
  readonly remoteAddress: string;
  /** Called when there may be something to write. One write per iteration of the event loop is enough. */
  readonly flush: () => void;
}

export class Http2Exchange extends Exchange implements CallEvents {
  readonly httpVersion = "2.0";
  override readonly copiesChunks = true;
  readonly method: string;
  readonly url: string;
  readonly remoteAddress: string;
  readonly #streamId: number;
  readonly #request: RequestHead;
  readonly #connection: ServerConnection;
  readonly #flush: () => void;
  readonly #clock: Clock;
  #isReceived: boolean;
  /** Whether the request was passed to a handler. */
  #isServed = false;
  #reader: BodyReader | undefined;
  /** Bytes delivered to a paced reader (one that reports its progress with `taken`), but not yet processed. */
  #heldBytes = 0;
  /** Chunks that arrived before there was a reader. The connection's flow-control window limits their total size. */
  #unread: Uint8Array[] = [];
  #isEndRead = false;
  /** The encoded status and headers. They are held back, so that a short response can be sent in one piece. */
  #head: HeaderBlock | undefined;
  #isWritable = true;

  constructor(streamId: number, request: RequestHead, isReceived: boolean, options: Http2ExchangeOptions) {
    super(options);
    this.#streamId = streamId;
    this.#request = request;
    this.method = request.method;
    this.url = request.path;
    this.remoteAddress = options.remoteAddress;
    this.#connection = options.connection;
    this.#flush = options.flush;
    this.#clock = options.clock;
    this.#isReceived = isReceived;
  }

  get headers(): Readonly<Record<string, string>> {
    const { authority, fields } = this.#request;
    const names = new Set(fields.map(({ name }) => name));
    const headers = [...names].map((name): [string, string] => [name, this.#request.header(name) ?? ""]);
    return Object.fromEntries(authority === undefined ? headers : [[":authority", authority], ...headers]);
  }

  override header(name: string): string | undefined {
    return this.#request.header(name);
  }

  override get headBytes(): number {
    return this.#request.bytes;
  }

  override get unreadBytes(): number {
    return byteLengthOf(this.#unread);
  }

  get isReceived(): boolean {
    return this.#isReceived;
  }

  /** Passes the request to `listener`, unless the call has ended. */
  serve(listener: (exchange: Exchange) => void): void {
    if (this.isClosed) return;
    this.#isServed = true;
    listener(this);
  }

  read(reader: BodyReader): void {
    // Send "100 Continue" only now, when the body is wanted. If the request is rejected earlier, the client never has
    // to send the body.
    if (this.#reader === undefined && !this.#isReceived && this.header("expect")?.toLowerCase() === "100-continue") {
      this.#connection.sendContinue(this.#streamId);
      this.#flush();
    }
    this.#reader = reader;
    // Release the bytes that the previous reader didn't process.
    if (this.#heldBytes > 0) this.taken(this.#heldBytes);
    this.#deliver();
  }

  taken(bytes: number): void {
    this.#heldBytes -= bytes;
    if (this.#connection.consumed(this.#streamId, bytes, this.#reader)) this.#flush();
  }

  override claimed(bytes: number): void {
    this.#connection.claimed(this.#streamId, bytes);
  }

  onData(bytes: Uint8Array): void {
    addChunk(this.#unread, bytes);
    this.onUnread?.(bytes.length);
    this.#deliver();
  }

  onEnd(): void {
    this.#isReceived = true;
    this.#deliver();
  }

  onWritable(): void {
    this.#isWritable = true;
    this.drained();
  }

  onAnswered(): void {
    this.closed(true);
  }

  onClose(errorCode: number | undefined): void {
    this.closed(errorCode === undefined);
    if (!this.#isReceived) this.#reader?.gone?.();
    if (!this.#isServed) this.handlerEnded();
  }

  override handlerEnded(): void {
    this.#connection.handlerEnded(this.#streamId);
  }

  protected sendHead(status: number, headers: ResponseHeaders, extra: ResponseHeaders | undefined): void {
    const rest = extra === undefined ? [] : [blockOf(without(extra, headers))];
    this.#head = joinBytes([startBlock(status, this.#clock), ...rest, blockOf(headers)]);
  }

  protected override flushHead(): void {
    if (this.#head === undefined) return;
    this.#connection.start(this.#streamId, this.#head);
    this.#head = undefined;
    this.#flush();
  }

  protected sendPiece(piece: Uint8Array): boolean {
    this.flushHead();
    this.#isWritable = this.#connection.write(this.#streamId, piece);
    // The flush may drain the queued output synchronously, and so set `#isWritable` again.
    this.#flush();
    return this.#isWritable;
  }

  protected sendEnd(last: Uint8Array | undefined, trailers: ResponseHeaders | undefined): void {
    const head = this.#head;
    const trailerBlock = trailers && blockOf(trailers);
    if (head === undefined) {
      if (last !== undefined) this.#connection.write(this.#streamId, last);
      this.#connection.end(this.#streamId, trailerBlock);
    } else this.#connection.respond(this.#streamId, head, last ?? nothing, trailerBlock);
    this.#head = undefined;
    this.#flush();
  }

  protected reset(why: ResetReason): void {
    // A reset would drop the unsent part of the response, so wait until the whole response has been sent.
    if (why === "answered" && !this.isClosed) {
      this.whenClosed(() => this.reset(why));
      return;
    }
    this.#connection.reset(this.#streamId, resetCodes[why]);
    this.#flush();
  }

  /** Delivers received data to the reader. Unless the reader is paced, returns the bytes to the receive window. */
  #deliver(): void {
    if (this.#reader === undefined) return;
    for (let chunk = this.#unread.shift(); chunk !== undefined; chunk = this.#unread.shift()) {
      if (this.#reader.isPaced) {
        this.#heldBytes += chunk.length;
        this.#reader.data(chunk);
      } else {
        this.#reader.data(chunk);
        this.#connection.consumed(this.#streamId, chunk.length);
      }
    }
    if (!this.#isReceived || this.#isEndRead) return;
    this.#isEndRead = true;
    this.#reader.end();
  }
}

let start = { status: 0, second: 0, block: nothing as HeaderBlock };

/** Encodes the status and the `date` header. The result is cached, because they rarely change within a second. */
function startBlock(status: number, clock: Clock): HeaderBlock {
  const second = Math.floor(clock.nowMicros() / 1e6);
  if (second !== start.second || status !== start.status) {
    const date = new Date(second * 1000).toUTCString();
    start = { status, second, block: responseHeaders(status, [["date", date]]) };
  }
  return start.block;
}

/** The fields of `headers` whose names aren't in `others`. */
function without(headers: ResponseHeaders, others: ResponseHeaders): ResponseHeaders {
  const names = Object.keys(headers);
  if (!names.some((name) => name in others)) return headers;
  return Object.fromEntries(names.filter((name) => !(name in others)).map((name) => [name, headers[name] ?? ""]));
}

function blockOf(headers: ResponseHeaders): HeaderBlock {
  const known = encoded.get(headers);
  if (known !== undefined) return known;
  const block = encodeFields(Object.entries(headers));
  if (Object.isFrozen(headers)) encoded.set(headers, block);
  return block;
}
