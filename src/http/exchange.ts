/**
 * One HTTP request and its response, for any HTTP version. This class decides how a response is sent. It writes in
 * pieces, to distinguish slow clients from stalled ones. If the response ends before the request does, it reads and
 * discards the rest of the request for a limited time. Subclasses do the actual I/O.
 * @module
 */

import { byteLengthOf } from "../base/bytes.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { TrustedProxies } from "../host/trusted-proxies.ts";
import type { ClientUsage } from "../model/client-usage.ts";
import type { Chain } from "./authorities.ts";
import type { CertificateNames } from "./certificate-names.ts";
import { ErrorCode } from "./http2/errors.ts";

/** Names are in lower case, and include the pseudo-headers of HTTP/2. */
export type RequestHeaders = Readonly<Record<string, string | string[] | undefined>>;
/** Names are in lower case. Freeze an object that many responses share, so that its encoded form is cached. */
export type ResponseHeaders = Readonly<Record<string, string>>;

/** Receives the body of a request. */
export interface BodyReader {
  /**
   * If true, the reader reports processed bytes by calling `Exchange.taken`, and the client can send only as fast as
   * the reader processes. By default, bytes count as processed on delivery.
   */
  readonly isPaced?: boolean;
  /** Whether the flow-control window of a paced reader may grow now. By default, it may. */
  mayWiden?(): boolean;
  /** @param chunk Never modified afterwards, so the reader may keep it. */
  data(chunk: Uint8Array): void;
  /** The body is complete. */
  end(): void;
  /** The client disconnected before the end. */
  gone?(): void;
}

/**
 * Why an exchange is reset. With "answered", the reset follows the end of the response. With "unavailable", the client
 * may repeat its request at another node, so use that reason only for requests without side effects.
 */
export type ResetReason = "answered" | "canceled" | "internal error" | "unavailable";

/** The HTTP/2 error code for each reason. */
export const resetCodes: Readonly<Record<ResetReason, number>> = {
  answered: ErrorCode.noError,
  canceled: ErrorCode.cancel,
  "internal error": ErrorCode.internalError,
  unavailable: ErrorCode.refusedStream,
};

/** Delivery to a paced reader pauses when it holds this many unprocessed bytes. */
export const aheadMaxBytes = 256 << 10;

/** A certificate that the client presented in the TLS handshake. */
export interface ClientCertificate extends CertificateNames, Chain {
  /** Hexadecimal. */
  readonly serialNumber: string;
  /**
   * Why the certificate must not be trusted. Undefined if, during the handshake, it was valid and came from an
   * authority that the port trusted.
   */
  readonly problem: string | undefined;
}

/** Dependencies of an exchange. */
export interface ExchangeOptions {
  readonly clock: Clock;
  /** A client that reads nothing of its response for this long is disconnected. */
  readonly answerStallMaxMs: number;
  readonly certificate?: ClientCertificate | undefined;
  /** Needed only for HTTP/1.1, whose requests name no scheme. */
  readonly isEncrypted?: boolean | undefined;
  /** Default: no proxy is trusted. */
  readonly proxies?: TrustedProxies | undefined;
  /** The client's address from the connection's PROXY header, if it had one. */
  readonly proxiedAddress?: string | undefined;
  /** Whether connections will close soon. If so, the next response tells the client to send no more requests. */
  readonly isStopping?: () => boolean;
  /** Closes the connection when its open calls have ended. Default: does nothing. */
  readonly closeConnection?: () => void;
  /** Counts the connection for a client. Default: does nothing. */
  readonly usesConnection?: ((client: string) => void) | undefined;
}

/**
 * If the response ends before the request does, the client may keep sending the request for `lingerMaxMs` in total,
 * with pauses of at most `lingerIdleMs`.
 */
const lingerMaxMs = 30_000;
const lingerIdleMs = 5_000;

/** One read of a socket on Bun. The other runtimes buffer less of an unread body. */
const bufferedMaxBytes = 512 << 10;

/** Large responses are written in pieces, to distinguish a client that reads slowly from one that reads nothing. */
const pieceMaxBytes = 64 << 10;
/**
 * Linux reports no progress until a third of a socket's buffer is free, and the buffer grows to 4 MiB. So a client gets
 * time to read that much of what it was sent, at `slowBytesPerMs`.
 */
const unreportedMaxBytes = 1.5 * 2 ** 20;
const slowBytesPerMs = 256;

/**
 * A 401 response must name an authentication scheme (RFC 9110, section 15.5.2). No scheme exists for client
 * certificates, so the default is Bearer even if the client needs a certificate.
 */
const challenge = 'Bearer realm="tailrace"';

const discarding: BodyReader = { data() {}, end() {} };

export abstract class Exchange {
  abstract readonly httpVersion: string;
  abstract readonly method: string;
  /** Path and query, as received. */
  abstract readonly url: string;
  abstract readonly headers: RequestHeaders;
  /** Address of the other end of the connection. Empty if the runtime doesn't know it. */
  abstract readonly remoteAddress: string;
  /**
   * If true, written chunks are copied. The caller may then reuse a chunk's memory as soon as the next chunk can be
   * written, or the exchange is closed.
   */
  readonly copiesChunks: boolean = false;
  /** Undefined if the client presented none, or was not asked for one. */
  readonly certificate: ClientCertificate | undefined;
  /** Closes the connection when its open calls have ended. */
  readonly closeConnection: () => void;
  /** Counts the connection for the request's client. */
  readonly usesConnection: (client: string) => void;
  /**
   * Headers that are added to the response, whatever its status. A header that the response sets itself takes
   * precedence.
   */
  extraHeaders: ResponseHeaders | undefined;
  /** Another node forwarded the request. */
  isForwarded = false;
  /** Whether a client that has stopped reading may stay connected. By default, it may not. */
  mayPause = false;
  /** From when on a blocked response means that the client isn't reading. Undefined if the response isn't blocked. */
  blockedSinceMs: number | undefined;
  /** Is told the size of each write that the client blocks, and 0 when that write is complete. */
  unsent: { count(exchange: Exchange, bytes: number): void } | undefined;
  /** Is told the size of each chunk by which `unreadBytes` grows. */
  onUnread: ((bytes: number) => void) | undefined;
  /** The client has too many connections. */
  isExcess = false;
  /** The client bypassed the trusted proxies: it connected without TLS, which only those proxies may do. */
  hasBypassedProxies = false;
  /** The client that the request counts against. Undefined if no per-client limits apply. */
  client: ClientUsage | undefined;
  readonly #clock: Clock;
  #answerStallMaxMs: number;
  #stallReason: ResetReason = "canceled";
  readonly #proxies: TrustedProxies | undefined;
  readonly #proxiedAddress: string | undefined;
  readonly #isEncrypted: boolean;
  readonly #isStopping: () => boolean;
  /** Disconnects a client that blocks the response by not reading. */
  #stall: Timer | undefined;
  /** Writes that wait until the client has read more. */
  #writers: (() => void)[] | undefined;
  #sentBytes = 0;
  #isHeadSent = false;
  #isClosed = false;
  #onClose: ((isComplete: boolean) => void)[] = [];

  constructor(options: ExchangeOptions) {
    const { clock, answerStallMaxMs, certificate, proxies } = options;
    const { isStopping = () => false, closeConnection = () => {} } = options;
    this.certificate = certificate;
    this.closeConnection = closeConnection;
    this.usesConnection = options.usesConnection ?? (() => {});
    this.#clock = clock;
    this.#answerStallMaxMs = answerStallMaxMs;
    this.#proxies = proxies;
    this.#proxiedAddress = options.proxiedAddress;
    this.#isEncrypted = options.isEncrypted ?? false;
    this.#isStopping = isStopping;
  }

  /** Delivers the body to `reader` from now on, and to no other reader. */
  abstract read(reader: BodyReader): void;
  /** Reports that the current reader, which is paced, has processed `bytes`. */
  abstract taken(bytes: number): void;
  /**
   * Reports that the current reader now counts `bytes` of unprocessed data against its own memory limit. They stop
   * counting toward the connection's flow-control window, so the client may send that many more bytes in other
   * requests.
   */
  claimed(_bytes: number): void {}
  /** Whether the whole request has arrived. */
  abstract get isReceived(): boolean;
  /** @param extra Headers to add, unless `headers` has the same name. */
  protected abstract sendHead(status: number, headers: ResponseHeaders, extra: ResponseHeaders | undefined): void;
  /** Returns false if the client must read before more can be sent. */
  protected abstract sendPiece(piece: Uint8Array): boolean;
  protected abstract sendEnd(last: Uint8Array | undefined, trailers: ResponseHeaders | undefined): void;
  protected abstract reset(why: ResetReason): void;
  /** Sends the headers now, because the body may take a while. */
  protected flushHead(): void {}

  /** Called when the request's handler has ended, with a response or by cancellation. */
  handlerEnded(): void {}

  /** The client's address. Behind trusted proxies, it comes from the PROXY header or `X-Forwarded-For`. */
  get clientAddress(): string {
    const sender = this.#proxiedAddress ?? this.remoteAddress;
    return this.#proxies?.clientOf(sender, this.header("x-forwarded-for")) ?? sender;
  }

  /** The request's `content-type` in lower case, because media types are case-insensitive. Empty if there is none. */
  get contentType(): string {
    return this.header("content-type")?.toLowerCase() ?? "";
  }

  /** Whether the client's URL begins with `https:`. Clients can forge this, so use it only to build URLs for them. */
  get isHttps(): boolean {
    return this.#isEncrypted || (this.header("x-forwarded-proto") ?? this.header(":scheme")) === "https";
  }

  /** The size of the request's URL and headers. */
  get headBytes(): number {
    const { headers } = this;
    let bytes = this.url.length;
    for (const name in headers) bytes += name.length + String(headers[name]).length;
    return bytes;
  }

  /** The memory of a body that has no reader yet. By default, the most that the runtime may buffer. */
  get unreadBytes(): number {
    if (this.header("transfer-encoding") !== undefined) return bufferedMaxBytes;
    return Math.min(Number(this.header("content-length")) || 0, bufferedMaxBytes);
  }

  get isHttp2(): boolean {
    return this.httpVersion[0] === "2";
  }

  /** True if nothing more can be written: the response is complete, or the client is gone. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Drops the body as it arrives, for a request that will be rejected. */
  discardBody(): void {
    this.read(discarding);
  }

  /** A request header, or the first of several with this name. */
  header(name: string): string | undefined {
    const value = this.headers[name];
    return typeof value === "object" ? value[0] : value;
  }

  /**
   * Calls `listener` once: with true if the whole response was written, with false if the client disconnected first or
   * the exchange was reset. If the exchange is already closed, for any reason, the call is immediate and passes false.
   */
  whenClosed(listener: (isComplete: boolean) => void): void {
    if (this.#isClosed) listener(false);
    else this.#onClose.push(listener);
  }

  writeHead(status: number, headers: ResponseHeaders): void {
    if (this.#isClosed || this.#isHeadSent) return;
    this.#isHeadSent = true;
    const isLast = !this.isHttp2 && (!this.isReceived || this.#isStopping());
    let complete = status === 401 ? { "www-authenticate": challenge, ...headers } : headers;
    if (status >= 400 && this.method === "HEAD") {
      // GET would get another text, or no error at all.
      const { "content-length": _, ...others } = complete;
      complete = others;
    }
    this.sendHead(status, isLast ? { ...complete, connection: "close" } : complete, this.extraHeaders);
  }

  /**
   * Writes a chunk. Under backpressure, returns a promise that resolves when more can be written, or when the client is
   * gone.
   * @param chunk Never modified afterwards, unless `copiesChunks`. Pass the same array to all exchanges that get the same
   *   bytes: HTTP/1.1 then frames it only once.
   */
  write(chunk: Uint8Array): Promise<void> | undefined {
    if (chunk.length > pieceMaxBytes) return this.#writePieces(chunk);
    if (this.#writePiece(chunk)) return undefined;
    const writable = this.#writable(chunk.length);
    return this.unsent === undefined ? writable : writable.then(() => this.unsent?.count(this, 0));
  }

  /** Ends the response without waiting for the rest of the request. */
  end(chunk?: Uint8Array, trailers?: ResponseHeaders): void {
    if (chunk === undefined || chunk.length <= pieceMaxBytes) this.#end(chunk, trailers);
    else void this.#writePieces(chunk).then(() => this.#end(undefined, trailers));
  }

  /** Sends a complete response with its length. */
  async send(status: number, headers: ResponseHeaders, chunks: readonly Uint8Array[]): Promise<void> {
    const length = byteLengthOf(chunks);
    this.writeHead(status, { ...headers, "content-length": String(length) });
    await this.finish(chunks);
  }

  /** Writes the rest of the response, and ends it. */
  async finish(chunks: readonly Uint8Array[], trailers?: ResponseHeaders): Promise<void> {
    for (const chunk of chunks.slice(0, -1)) {
      const writable = this.write(chunk);
      if (writable !== undefined) await writable;
    }
    this.end(chunks.at(-1), trailers);
  }

  /**
   * Sends a Hono response.
   * @param taken Called with the size of each chunk once it is written. Used only for responses with a
   *   `content-length`, because their bodies are sent chunk by chunk.
   */
  async respond(response: Response, taken: (bytes: number) => void = () => {}): Promise<void> {
    const { status } = response;
    const headers = Object.fromEntries(response.headers);
    // HEAD may state only the length that GET would send. Without the body, that is unknown.
    const isBareHead = this.method === "HEAD" && response.body === null;
    if (status === 204 || status === 304 || isBareHead) {
      this.writeHead(status, headers);
      this.end();
    } else if (headers["content-type"]?.startsWith("text/event-stream")) {
      await this.stream(status, headers, response.body ?? []);
    } else if (headers["content-length"] === undefined) {
      await this.send(status, headers, [new Uint8Array(await response.arrayBuffer())]);
    } else {
      this.writeHead(status, headers);
      for await (const chunk of response.body ?? []) {
        if (this.#isClosed || this.method === "HEAD") break;
        await this.write(chunk);
        taken(chunk.length);
      }
      this.end();
    }
  }

  /** Begins a response whose body may take a while: the headers are sent at once. */
  startStream(status: number, headers: ResponseHeaders): void {
    this.writeHead(status, headers);
    this.flushHead();
  }

  /**
   * Streams a response.
   * @param trailers Read after the body has ended.
   * @returns False if the client disconnected before the end.
   */
  async stream(
    status: number,
    headers: ResponseHeaders,
    body: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
    trailers?: Headers,
  ): Promise<boolean> {
    this.startStream(status, headers);
    for await (const chunk of body) {
      const writable = this.write(chunk);
      if (writable !== undefined) await writable;
      if (this.#isClosed) return false;
    }
    this.end(undefined, trailers && Object.fromEntries(trailers));
    return true;
  }

  /**
   * Disconnects the client if it reads nothing for `maxMs`, even if it was allowed to pause. Used when this node is
   * stopping and the client can continue at another node.
   */
  shortenStallLimit(maxMs: number): void {
    this.mayPause = false;
    this.#stallReason = "unavailable";
    this.#answerStallMaxMs = Math.min(this.#answerStallMaxMs, maxMs);
    if (this.blockedSinceMs !== undefined && !this.#isClosed) this.#limitStall();
  }

  /** Breaks off the response, because its client doesn't read. */
  breakOff(): void {
    this.reset(this.#stallReason);
    // A socket reports its end later, and the response's memory is wanted now.
    this.closed(false);
  }

  /** Resets the exchange, whether or not a response was sent. */
  destroy(): void {
    this.reset("internal error");
  }

  /** Subclasses call this when the whole response has been written, or the client is gone. */
  protected closed(isComplete: boolean): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    if (this.blockedSinceMs !== undefined) this.unsent?.count(this, 0);
    this.#stall?.cancel();
    const listeners = this.#onClose;
    this.#onClose = [];
    for (const listener of listeners) listener(isComplete);
    this.drained();
  }

  /** Subclasses call this when more can be sent, after `sendPiece` returned false. */
  protected drained(): void {
    const writers = this.#writers;
    if (writers === undefined) return;
    this.#writers = undefined;
    this.#stall?.cancel();
    this.#stall = undefined;
    this.blockedSinceMs = undefined;
    for (const resume of writers) resume();
  }

  async #writePieces(chunk: Uint8Array): Promise<void> {
    for (let at = 0; at < chunk.length; at += pieceMaxBytes) {
      if (!this.#writePiece(chunk.subarray(at, at + pieceMaxBytes))) await this.#writable(chunk.length);
    }
    this.unsent?.count(this, 0);
  }

  #writePiece(piece: Uint8Array): boolean {
    this.#sentBytes += piece.length;
    return this.#isClosed || this.method === "HEAD" || this.sendPiece(piece);
  }

  /** Resolves when more can be written, or the exchange is closed. */
  #writable(unsentBytes: number): Promise<void> {
    return new Promise((resolve) => {
      this.#writers ??= [];
      this.#writers.push(resolve);
      this.#block(unsentBytes);
    });
  }

  #block(unsentBytes: number): void {
    this.blockedSinceMs = this.#clock.monotonicMs() + Math.min(this.#sentBytes, unreportedMaxBytes) / slowBytesPerMs;
    if (!this.mayPause) this.#limitStall();
    this.unsent?.count(this, unsentBytes + this.headBytes);
  }

  #limitStall(): void {
    this.#stall?.cancel();
    this.#stall = this.#clock.after(this.#answerStallMaxMs, () => this.reset(this.#stallReason));
  }

  #end(chunk: Uint8Array | undefined, trailers: ResponseHeaders | undefined): void {
    if (this.#isClosed) return;
    const last = this.method === "HEAD" ? undefined : chunk;
    const isBodyLeft = !this.isReceived;
    if (isBodyLeft && !this.isHttp2) {
      // The connection closes after the response. Closing it with unread request bytes would cause a TCP reset, and the
      // response would be lost. So read the rest of the request first.
      if (last !== undefined) this.sendPiece(last);
      this.closed(true);
      this.#discardRest(() => this.sendEnd(undefined, trailers));
      return;
    }
    this.sendEnd(last, trailers);
    // Usually the whole response has been sent by now. If not, limit how long the client may stall.
    if (!this.#isClosed) {
      this.mayPause = false;
      this.#block(last?.length ?? 0);
    }
    if (isBodyLeft) {
      this.#discardRest(() => {
        if (!this.isReceived) this.reset("answered");
      });
    }
  }

  /** Reads and discards the rest of the request, until it ends or times out. */
  #discardRest(done: () => void): void {
    const endMs = this.#clock.monotonicMs() + lingerMaxMs;
    let isIdle = true;
    let timer = this.#clock.after(lingerIdleMs, () => sweep());
    const finish = () => {
      timer.cancel();
      this.read(discarding);
      done();
    };
    const sweep = () => {
      if (isIdle || this.#clock.monotonicMs() >= endMs) return finish();
      isIdle = true;
      timer = this.#clock.after(lingerIdleMs, sweep);
    };
    this.read({
      data() {
        isIdle = false;
      },
      end: finish,
      gone: finish,
    });
  }
}

/** The headers of a request, without HTTP/2 pseudo-headers. */
export function requestHeadersOf(exchange: Exchange): Headers {
  const headers = new Headers();
  for (const [name, value] of Object.entries(exchange.headers)) {
    if (name.startsWith(":") || value === undefined) continue;
    if (typeof value === "string") headers.set(name, value);
    else for (const one of value) headers.append(name, one);
  }
  return headers;
}

export function hostOf(exchange: Exchange): string | undefined {
  return exchange.header(":authority") ?? exchange.header("host");
}
