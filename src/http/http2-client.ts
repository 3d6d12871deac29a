/**
 * An HTTP/2 client of one server. It connects on the first request, reconnects as needed, and opens another connection
 * when all existing connections are at the server's limit of concurrent calls.
 * - A request is sent only after the server's settings have arrived, so a request that fails earlier had no effect.
 * - Each call's flow-control window is 8 MiB. With the usual 64 KiB, a link with 40 ms of latency would carry only
 *   about 1 MB/s.
 * - A connection whose pings go unanswered is destroyed, and all its calls fail.
 * @module
 */

import * as dns from "node:dns";
import * as net from "node:net";
import * as tls from "node:tls";
import { assert, present } from "../base/assert.ts";
import { every } from "../base/every.ts";
import {
  ClosedAfterTlsError,
  NotAcceptedError,
  NotReachedError,
  notConnected,
  SilentServerError,
  TlsRequiredError,
} from "../base/http2-errors.ts";
import { errorCodeOf } from "../base/thrown.ts";
import type { EventLoop, Timer } from "../host/clock.ts";
import type { Sockets } from "../host/host.ts";
import type { TlsKeys } from "../host/tls-files.ts";
import { authoritiesOf } from "./authorities.ts";
import {
  ClientConnection,
  type ClientEvents,
  type ClientOptions,
  type ResponseEvents,
} from "./http2/client-connection.ts";
import { ConnectionError, ErrorCode } from "./http2/errors.ts";
import type { HeaderFields } from "./http2/hpack.ts";
import type { ResponseHead } from "./http2/message-head.ts";
import { Http2Socket } from "./http2-socket.ts";
import { type SecuredConnection, trackConnection } from "./secured-connection.ts";

/** Options of a client. Times are in milliseconds, and defaults are in parentheses. */
export interface Http2ClientOptions {
  readonly clock: EventLoop;
  /** Opens the connections without TLS (`node:net`). */
  readonly sockets?: Sockets;
  /**
   * Time limit for connecting and receiving the server's HTTP/2 settings (10,000). A limit below `handshakeMaxMs` is
   * extended up to that for a server that accepts the connection and seems to be far away.
   */
  readonly connectMaxMs?: number;
  /** Interval between pings (5,000). It is longer on a connection whose handshake took more than half as long. */
  readonly pingIntervalMs?: number;
  /** Resolves host names (`dns.lookup`). */
  readonly lookup?: net.LookupFunction;
  /** Needed for `https:`. */
  readonly tls?: ClientTls;
  /** Maximum number of unread bytes across all responses on a connection (16 MiB). */
  readonly connectionWindowBytes?: number;
  /** Whether open connections keep the process running (true). */
  readonly holdsProcess?: boolean;
}

/** How a client uses TLS. */
export interface ClientTls {
  /** The client's certificate, and the authorities that it trusts. Each new connection uses the current ones. */
  readonly files: { readonly keys: Partial<TlsKeys> };
  /** Whether a server without TLS is rejected. Otherwise the client falls back to a plain connection. */
  readonly isRequired: boolean;
  /** Returns an error if the server's certificate is from a trusted authority, but was issued to another server. */
  readonly checkServer: (host: string, certificate: tls.PeerCertificate) => Error | undefined;
  /** If given, the client tracks its open TLS connections in this set. */
  readonly connections?: Set<SecuredConnection> | undefined;
}

/** Headers or trailers of a response. Names are in lower case; a name may occur more than once. */
export type ResponseFields = readonly { readonly name: string; readonly value: string }[];

/** Receives the response to a request. `onEnd` or `onFailure` is the last event. */
export interface ResponseReader {
  onResponse(status: number, headers: ResponseFields): void;
  /** Call `ClientRequest.consumed` once the bytes are processed, to reopen the flow-control window. */
  onData(bytes: Uint8Array): void;
  /** The response is complete: it has the length that the server announced. */
  onEnd(trailers: ResponseFields): void;
  /**
   * The caller may start writing the request body, or continue after `write` returned false. Not called if the whole
   * body was passed to `request`.
   */
  onWritable(): void;
  /** The request failed. If `wasNotProcessed(error)` is true, it certainly had no effect. */
  onFailure(error: Error): void;
}

/** A request in progress. Once it has ended, the methods do nothing. */
export interface ClientRequest {
  /** The request is waiting for a connection or a free stream, so the server has seen none of it. */
  readonly isWaiting: boolean;
  /** The connection is closing, so a long call should make way for a new one. */
  readonly isDraining?: boolean;
  /**
   * Sends a part of the body, after `onWritable`.
   * @returns Whether more can be sent immediately. If not, wait for `onWritable`.
   */
  write(chunk: Uint8Array): boolean;
  /** Ends the body. */
  end(): void;
  /** Writes the buffered part of the request now, instead of at the end of this iteration of the event loop. */
  flush(): void;
  /** Reports that `bytes` of the response were processed, so the server may send that many more. */
  consumed(bytes: number): void;
  /** Cancels the request: the reader gets no more events, and the server is told to stop. */
  cancel(): void;
}

/** A call ended without a response, but the server may have processed it. */
class CallEndedError extends Error {
  override readonly name = "CallEndedError";
}

/** The server reset the call, and the connection is still open. */
export class CallResetError extends CallEndedError {}

type Options = Required<Omit<Http2ClientOptions, "tls">> & { readonly tls?: ClientTls | undefined };

/** Maximum number of requests that wait for a connection, or for a free stream on a connection. */
const waitingRequestsMax = 10_000;
/** Maximum number of connections. A tailrace node accepts 1,000 concurrent calls per connection. */
const connectionsMax = 100;
/** Backoff after an additional connection failed to open. */
const reconnectDelayMs = 1_000;
/** See `connectMaxMs`. */
const handshakeMaxMs = 10_000;

const limits: Partial<ClientOptions> = { concurrentStreamsMax: 10_000, streamWindowBytes: 8 << 20 };

const defaults = {
  connectMaxMs: 10_000,
  pingIntervalMs: 5_000,
  sockets: net,
  lookup: dns.lookup,
  // Larger than a stream's window, so that one unread response can't block the others.
  connectionWindowBytes: 16 << 20,
  holdsProcess: true,
};

const headerValue = /^[\t\x20-\x7e\x80-\xff]*$/;

export class Http2Client {
  /** `http://HOST:PORT` or `https://HOST:PORT`. */
  readonly authority: string;
  readonly #options: Options;
  readonly #host: string;
  readonly #scheme: string;
  /** The server turned out not to use TLS, and this client may fall back to plain connections. */
  #isPlain = false;
  /** All connections, including those that are draining. */
  readonly #sockets = new Set<ClientSocket>();
  /** The connection that is being opened. It stays in this field until it carries its first request. */
  #opening: ClientSocket | undefined;
  /** The connection that was chosen most recently. It is tried first for the next request. */
  #current: ClientSocket | undefined;
  /** No additional connection is opened before this time. */
  #reconnectAtMs = 0;
  /** The server accepted the last connection, but didn't finish the handshake in time. */
  #wasLate = false;
  readonly #waiting = new Set<Http2Request>();

  /** @param authority `http://HOST:PORT` or `https://HOST:PORT`. */
  constructor(authority: string, options: Http2ClientOptions) {
    const { protocol, host } = new URL(authority);
    assert(protocol === "http:" || options.tls !== undefined, `${authority} needs options for TLS`);
    this.#scheme = protocol.slice(0, -1);
    this.authority = authority;
    this.#host = host;
    this.#options = { ...defaults, ...options };
  }

  /**
   * Makes a request. The reader gets no event before this returns.
   * @param headers Names are in lower case.
   * @param body The whole body; it must not change afterwards. If absent, the caller writes the body after
   *   `onWritable`.
   * @throws {TypeError} A header can't be sent.
   */
  request(
    method: string,
    path: string,
    headers: HeaderFields,
    reader: ResponseReader,
    body?: Uint8Array,
  ): ClientRequest {
    for (const [name, value] of headers) {
      if (!headerValue.test(value)) throw new TypeError(`The header ${name} has a character that HTTP does not allow`);
    }
    const fields: HeaderFields = [
      [":method", method],
      [":scheme", this.#scheme],
      [":path", path],
      [":authority", this.#host],
      ...headers,
    ];
    const call = new Http2Request(fields, reader, body);
    const socket = this.#waiting.size === 0 ? this.#availableSocket() : undefined;
    if (socket === undefined) this.#wait(call);
    else call.send(socket);
    return call;
  }

  /** Ends all connections and calls immediately. */
  close(): void {
    this.#failWaiting(new NotReachedError(`the connection to ${this.authority} was closed`, false));
    for (const socket of this.#sockets) socket.destroy();
  }

  #wait(call: Http2Request): void {
    if (this.#waiting.size >= waitingRequestsMax) {
      const message = `${waitingRequestsMax} requests are already waiting for ${this.authority} (waitingRequestsMax)`;
      queueMicrotask(() => call.fail(new NotReachedError(message, false)));
      return;
    }
    this.#waiting.add(call);
    call.waitsIn = this.#waiting;
    this.#connect();
  }

  /** Sends as many waiting requests as the connections can carry. */
  #sendWaiting(): void {
    if (this.#waiting.size === 0) return;
    for (const call of this.#waiting) {
      const socket = this.#availableSocket();
      if (socket === undefined) {
        this.#connect();
        return;
      }
      this.#waiting.delete(call);
      call.send(socket);
    }
  }

  /** A connection that can carry another request now. */
  #availableSocket(): ClientSocket | undefined {
    if (this.#current?.connection.canRequest) return this.#current;
    for (const socket of this.#sockets) {
      if (!socket.connection.canRequest) continue;
      if (socket === this.#opening) this.#opening = undefined;
      this.#current = socket;
      return socket;
    }
    return undefined;
  }

  /** Opens a connection, unless one is already opening: if that one fails, another would probably fail too. */
  #connect(): void {
    if (this.#opening !== undefined) return;
    const count = this.#openCount;
    if (count >= connectionsMax) return;
    if (count > 0 && this.#options.clock.monotonicMs() < this.#reconnectAtMs) return;
    const tls = this.#scheme === "https" && !this.#isPlain ? this.#options.tls : undefined;
    const socket = new ClientSocket(
      this.authority,
      { ...this.#options, tls },
      {
        wasLate: this.#wasLate,
        onCapacity: () => this.#sendWaiting(),
        onClose: (error) => this.#onClose(socket, error),
      },
    );
    this.#sockets.add(socket);
    this.#opening = socket;
  }

  /** Connections that are not draining. */
  get #openCount(): number {
    let count = 0;
    for (const socket of this.#sockets) if (!socket.connection.isDraining) count++;
    return count;
  }

  #onClose(socket: ClientSocket, error: NotReachedError | undefined): void {
    this.#sockets.delete(socket);
    this.#wasLate = socket.isLate;
    if (this.#current === socket) this.#current = undefined;
    if (this.#opening === socket) {
      this.#opening = undefined;
      const canBePlain = this.#options.tls?.isRequired === false && !this.#isPlain;
      this.#isPlain = canBePlain && socket.isWithoutTls;
      if (error !== undefined && !this.#isPlain) {
        this.#reconnectAtMs = this.#options.clock.monotonicMs() + reconnectDelayMs;
        if (this.#openCount === 0) this.#failWaiting(error);
      }
    }
    this.#sendWaiting();
  }

  #failWaiting(error: NotReachedError): void {
    const waiting = [...this.#waiting];
    this.#waiting.clear();
    for (const call of waiting) call.fail(error);
  }
}

class Http2Request implements ClientRequest, ResponseEvents {
  /** The queue in which the call waits for a connection. */
  waitsIn: Set<Http2Request> | undefined;
  readonly #fields: HeaderFields;
  readonly #reader: ResponseReader;
  readonly #body: Uint8Array | undefined;
  #socket: ClientSocket | undefined;
  #streamId = 0;
  #isOver = false;

  constructor(fields: HeaderFields, reader: ResponseReader, body: Uint8Array | undefined) {
    this.#fields = fields;
    this.#reader = reader;
    this.#body = body;
  }

  get isWaiting(): boolean {
    return this.#socket === undefined;
  }

  get isDraining(): boolean {
    return this.#socket?.connection.isDraining === true;
  }

  send(socket: ClientSocket): void {
    this.#socket = socket;
    socket.isUsed = true;
    this.#streamId = socket.connection.request(this.#fields, this, this.#body);
    socket.http2?.flushSoon();
    if (this.#body === undefined) queueMicrotask(() => this.onWritable());
  }

  fail(error: Error): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#reader.onFailure(error);
  }

  write(chunk: Uint8Array): boolean {
    const socket = this.#socket;
    if (socket === undefined || this.#isOver) return true;
    const isWritable = socket.connection.write(this.#streamId, chunk);
    socket.http2?.flushSoon();
    return isWritable;
  }

  end(): void {
    if (this.#isOver) return;
    this.#socket?.connection.end(this.#streamId);
    this.#socket?.http2?.flushSoon();
  }

  flush(): void {
    this.#socket?.http2?.flushNow();
  }

  consumed(bytes: number): void {
    this.#socket?.connection.consumed(this.#streamId, bytes);
    this.#socket?.http2?.flushSoon();
  }

  cancel(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.waitsIn?.delete(this);
    this.#socket?.connection.reset(this.#streamId, ErrorCode.cancel);
    this.#socket?.http2?.flushSoon();
  }

  onResponse({ status, fields }: ResponseHead): void {
    if (!this.#isOver) this.#reader.onResponse(status, fields);
  }

  onData(bytes: Uint8Array): void {
    if (!this.#isOver) this.#reader.onData(bytes);
  }

  onEnd(trailers: ResponseFields): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#reader.onEnd(trailers);
  }

  onWritable(): void {
    if (!this.#isOver) this.#reader.onWritable();
  }

  onClose(errorCode: number | undefined): void {
    if (errorCode === undefined || this.#isOver) return;
    this.fail(present(this.#socket, "only a call that was sent is closed").errorOf(errorCode));
  }
}

/** Unanswered pings after which the connection counts as dead. */
const silentPingsMax = 2;

interface SocketOwner {
  /** Whether the previous connection timed out in its handshake. A near proxy may lead to a far server. */
  readonly wasLate: boolean;
  /** The connection may be able to carry more requests. */
  onCapacity(): void;
  /** @param error Set if the connection closed without carrying any request, and says why. */
  onClose(error: NotReachedError | undefined): void;
}

/** One connection. */
class ClientSocket implements ClientEvents {
  readonly connection: ClientConnection;
  /** Undefined until the socket is connected. */
  http2: Http2Socket | undefined;
  /** Whether the connection has carried a request. */
  isUsed = false;
  /** Whether the server accepted the connection, and the handshake timed out. */
  isLate = false;
  #connectedAtMs: number | undefined;
  readonly #authority: string;
  readonly #options: Options;
  readonly #socket: net.Socket;
  #isReady = false;
  /** The connect timeout until the connection is ready, then the timer for the next ping. */
  #timer: Timer;
  #failure: Error | undefined;
  #isHandshaking: boolean;

  constructor(authority: string, options: Options, owner: SocketOwner) {
    const { clock, connectMaxMs, tls, connectionWindowBytes } = options;
    this.connection = new ClientConnection(this, { ...limits, connectionWindowBytes });
    this.#authority = authority;
    this.#options = options;
    this.#isHandshaking = tls !== undefined;
    const socket = tls === undefined ? connect(authority, options) : connectTls(authority, options, tls);
    const ownCertificate = tls?.files.keys.cert;
    this.#socket = socket;
    if (!options.holdsProcess) socket.unref();
    const beginMs = clock.monotonicMs();
    const giveUpAfter = (maxMs: number) =>
      clock.after(Math.max(beginMs + maxMs - clock.monotonicMs(), 0), () => {
        this.isLate = this.#connectedAtMs !== undefined;
        const why = `no answer within ${maxMs / 1000} s`;
        this.#failure = this.isLate ? new SilentServerError(why) : new Error(why);
        socket.destroy();
      });
    this.#timer = giveUpAfter(connectMaxMs);
    socket.once("connect", () => {
      this.#connectedAtMs = clock.monotonicMs();
      // That was one round trip. TLS and HTTP/2 need up to three more.
      const isFar = owner.wasLate || 8 * (this.#connectedAtMs - beginMs) > connectMaxMs;
      if (!isFar || connectMaxMs >= handshakeMaxMs) return;
      this.#timer.cancel();
      this.#timer = giveUpAfter(handshakeMaxMs);
    });
    socket.on("error", (error) => {
      this.#failure ??= error;
      // Don't rely on the runtime to close the socket after an alert that follows the TLS handshake.
      socket.destroy();
    });
    socket.once(tls === undefined ? "connect" : "secureConnect", () => {
      this.#isHandshaking = false;
      if (tls?.connections !== undefined) this.#register(tls.connections, ownCertificate);
      socket.setNoDelay(true);
      this.http2 = new Http2Socket(socket, this.connection, {
        clock,
        coalescedMax: Number.POSITIVE_INFINITY,
        silentPingsMax,
        onReceived: () => owner.onCapacity(),
        onSilence: () => {
          this.#failure ??= new Error(`no answer to pings for ${(silentPingsMax * options.pingIntervalMs) / 1000} s`);
          socket.destroy();
        },
      });
    });
    // "finish" means that the client has closed its side. It reads nothing after that, so don't wait for the server,
    // which may never close its own side.
    socket.once("finish", () => socket.destroy());
    socket.once("close", () => {
      this.#timer.cancel();
      this.connection.disconnected();
      owner.onClose(this.isUsed ? undefined : this.#notReached());
    });
  }

  /** Whether the server's reply to the TLS handshake was not TLS. */
  get isWithoutTls(): boolean {
    return this.#isHandshaking && isNoTls(this.#failure);
  }

  destroy(): void {
    this.#socket.destroy();
  }

  /** The error for a call that ended early with this HTTP/2 error code. */
  errorOf(errorCode: number): Error {
    if (errorCode === ErrorCode.refusedStream) {
      return new NotAcceptedError(`${this.#authority} rejected the request without processing it`);
    }
    if (!this.connection.isClosed) {
      return new CallResetError(`the call to ${this.#authority} was reset with HTTP/2 error code ${errorCode}`);
    }
    const { goAwayMessage } = this.connection;
    const cause = this.#failure;
    const why = goAwayMessage || cause?.message;
    const message = `the connection to ${this.#authority} closed before the response was complete`;
    return new CallEndedError(why ? `${message}: ${why}` : message, { cause });
  }

  onSettings(): void {
    if (this.#isReady) return;
    this.#isReady = true;
    this.#timer.cancel();
    const { clock, pingIntervalMs } = this.#options;
    const handshakeMs = clock.monotonicMs() - (this.#connectedAtMs ?? clock.monotonicMs());
    this.#timer = every(clock, Math.max(pingIntervalMs, 2 * handshakeMs), () => this.http2?.ping());
  }

  onClose(error: ConnectionError | undefined): void {
    this.#failure ??= error;
    this.http2?.end();
  }

  #register(connections: Set<SecuredConnection>, ownCertificate: string | undefined): void {
    const socket = this.#socket;
    assert(socket instanceof tls.TLSSocket, "the connection has TLS");
    const drain = () => {
      this.connection.drain();
      this.http2?.flushSoon();
    };
    trackConnection(socket, { connections, ownCertificate, clock: this.#options.clock, drain });
  }

  #notReached(): NotReachedError {
    const { goAwayMessage, goAwayCode } = this.connection;
    const isTlsMissing = goAwayCode === ErrorCode.inadequateSecurity;
    let failure = isTlsMissing ? new TlsRequiredError(goAwayMessage) : this.#failure;
    // In TLS 1.3 a server rejects the client's certificate after the handshake, and its alert may be lost. So an
    // unexplained close right after the handshake is reported as a TLS problem.
    const hasTls = this.#options.tls !== undefined && !this.#isHandshaking;
    if (hasTls && !this.#isReady && isClosedByPeer(failure)) failure = new ClosedAfterTlsError();
    if (this.#isReady && !isTlsMissing) {
      return new NotReachedError(`${this.#authority} is not accepting requests`, false, failure);
    }
    // A `ConnectionError` means that the server doesn't speak HTTP/2.
    const socketFailure = failure instanceof ConnectionError ? undefined : failure;
    const { message, isRefused } = notConnected(this.#authority, socketFailure);
    return new NotReachedError(message, isRefused, failure);
  }
}

function connect(authority: string, { lookup, sockets }: Options): net.Socket {
  return sockets.connect({ ...endpointOf(authority, 80), lookup });
}

function connectTls(authority: string, { lookup }: Options, { files, checkServer }: ClientTls): net.Socket {
  const { cert, key } = files.keys;
  const endpoint = endpointOf(authority, 443);
  return tls.connect({
    ...endpoint,
    // A proxy chooses its certificate by this name.
    ...(net.isIP(endpoint.host) === 0 ? { servername: endpoint.host } : {}),
    lookup,
    cert,
    key,
    ALPNProtocols: ["h2"],
    minVersion: "TLSv1.2",
    checkServerIdentity: checkServer,
    ...authoritiesOf(files.keys).tlsOptions,
  });
}

function endpointOf(authority: string, defaultPort: number): { host: string; port: number } {
  const { hostname, port } = new URL(authority);
  return { host: hostname.replace(/^\[(.*)\]$/, "$1"), port: Number(port || defaultPort) };
}

function isClosedByPeer(failure: Error | undefined): boolean {
  return failure === undefined || errorCodeOf(failure) === "ECONNRESET" || errorCodeOf(failure) === "EPIPE";
}

/** Whether a failed handshake shows that the server doesn't use TLS, as opposed to rejecting a certificate. */
function isNoTls(failure: Error | undefined): boolean {
  const code = errorCodeOf(failure);
  return code === "EPROTO" || code.includes("WRONG_VERSION") || code === "ERR_SSL_PACKET_LENGTH_TOO_LONG";
}
