/**
 * One port for HTTP/1.1 and HTTP/2, with or without TLS. The first bytes of a connection select the server that handles
 * it. `Port` counts, checks and closes the connections.
 * @module
 */

import * as http from "node:http";
import type * as net from "node:net";
import { assert } from "../base/assert.ts";
import { every } from "../base/every.ts";
import { writeHostPort } from "../base/host-port.ts";
import { sleep } from "../base/sleep.ts";
import { errorCodeOf } from "../base/thrown.ts";
import type { EventLoop, Timer } from "../host/clock.ts";
import type { Sockets } from "../host/host.ts";
import type { TrustedProxies } from "../host/trusted-proxies.ts";
import { stalledAfterMs } from "../model/client-share.ts";
import { type Authorities, authoritiesOf } from "./authorities.ts";
import { ConnectionBuffers } from "./connection-buffers.ts";
import { ConnectionShares } from "./connection-shares.ts";
import { dismiss } from "./dismissal.ts";
import type { ClientCertificate, Exchange, ExchangeOptions } from "./exchange.ts";
import { HeldRequest } from "./held-request.ts";
import { restartParser, startParser, unreadWithoutUpgrade } from "./http1-upgrade.ts";
import { headersTooLarge } from "./http2/errors.ts";
import { Http2ServerSocket } from "./http2-server-socket.ts";
import { afterPendingAccepts, openServers } from "./listen.ts";
import { NodeExchange, type NodeExchangeOptions } from "./node-exchange.ts";
import { type Http1Request, PipelinedRequests } from "./pipelined-requests.ts";
import { parseProxyHeader } from "./proxy-header.ts";
import { rejectHttp1, rejectPlain } from "./rejections.ts";
import { RequestPace } from "./request-pace.ts";
import { trackConnection } from "./secured-connection.ts";
import { type AcceptedTls, isHandshake, type OnTlsFailure, TlsFront, type TlsFrontOptions } from "./tls-front.ts";

/** Limits of a port. */
export interface PortSettings {
  /** Maximum number of connections. A further one is closed at once, unless a client with many gives way. */
  readonly connectionsMax: number;
  /** Maximum number of open calls on one connection. An HTTP/1.1 connection that pipelines more is closed. */
  readonly callsPerConnectionMax: number;
  /** Maximum size of the headers of one request. */
  readonly headersMaxBytes: number;
  /**
   * A connection is closed after this time without a call. A request whose headers are incomplete doesn't count as a
   * call.
   */
  readonly idleTimeoutMs: number;
  /**
   * Interval between pings to an HTTP/2 client. A client that neither sends nor reads for several intervals is
   * disconnected.
   */
  readonly pingIntervalMs: number;
  /**
   * Largest flow-control window of an HTTP/2 call. The window grows to this size if data is read as fast as it arrives.
   */
  readonly windowBytes: number;
}

/** The address of a port. */
export interface Address {
  readonly host: string;
  readonly port: number;
  readonly url: string;
  /** The IP addresses that it listens on: a host name may have several. */
  readonly addresses: readonly string[];
}

/** How a connection counts towards the limits of its client. */
export interface ClientConnection {
  /**
   * The client has too many connections: requests on this connection are marked as excess, and the connection closes
   * after the first response.
   */
  readonly isExcess: boolean;
  closed(): void;
}

/** One connection of a client. */
interface Connection {
  readonly remoteAddress: string;
  /** Whether a request has named its client. */
  wasUsed: boolean;
  isExcess: boolean;
  /** The client's address from the PROXY header, if there was one. */
  proxiedAddress: string | undefined;
  /** Calls that are open, of which only the first runs; HTTP/1.1 only. */
  calls: number;
  /** The open calls behind the first. Undefined until the client pipelines. */
  pipelined?: PipelinedRequests;
  /** The connection closes after the next response; HTTP/1.1 only. */
  isClosing: boolean;
  /** Runs when the open calls have ended; HTTP/1.1 only. */
  onIdle?: (() => void) | undefined;
  /** The client is asked to reconnect with its next response. */
  isLeaving: boolean;
  /** `bytesRead` of the socket when the last call ended; HTTP/1.1 only. */
  bytesRead: number;
  /** When the last call ended. For HTTP/2, the time of the last sweep that found the connection in use. */
  idleSinceMs: number;
  readonly pace: RequestPace;
  certificate: ClientCertificate | undefined;
  isEncrypted: boolean;
  /** Closes the connection after its open calls have ended. */
  close(): void;
  /** Called after the idle timeout to close the connection. Called again if it is still open after another timeout. */
  closeIdle(): void;
  destroy(): void;
  http1?: net.Socket;
  /** Shared by the calls of the connection; HTTP/1.1 only. */
  shared?: { readonly options: NodeExchangeOptions; readonly callEnded: () => void };
  http2?: Http2ServerSocket;
}

/** The HTTP/2 preface begins with these letters, and no HTTP/1.1 method does. */
const http2Start = "PRI";
/** Initial flow-control window of an HTTP/2 call. Unprocessed data counts toward `request_bodies_max_bytes`. */
const firstWindowBytes = 1 << 20;
/** Interval of the sweep, which checks all connections for idleness and expiring certificates, and sends pings. */
const sweepIntervalMs = 5_000;
/**
 * A client is asked to reconnect this long before its certificate expires. The period must span at least two sweeps:
 * the first sweep may defer the notice until the next response, and the second sends it regardless.
 */
const leaveBeforeExpiryMs = 3 * sweepIntervalMs;
/**
 * Interval at which HTTP/2 clients are asked to leave. One that comes back keeps its connection until the next round,
 * and one whose calls always overlap gets its GOAWAY then.
 */
const leaveIntervalMs = 1_000;
/**
 * Delay before connections are closed, so that the last responses can be sent. On Deno, closing a connection drops data
 * that was written just before.
 */
const flushMs = 100;
/**
 * A connection over its client's limit is kept open briefly, so that the client gets an error response. These constants
 * limit the number of such connections, and how long each stays open.
 */
const excessMax = 100;
const excessMaxMs = 5_000;
/**
 * How long connections may take to close before they are destroyed. A distant or busy client sends requests until it
 * learns that the port is closing. If it were disconnected earlier, the outcome of those requests would be unknown.
 */
const closeMaxMs = 2_500;

/** For the incomplete headers and the pipelined requests of all connections. */
const waitingHeadsLimits = { maxBytes: 16 << 20, patienceMs: 0 };
/** The runtime's parser doesn't report incomplete HTTP/1.1 headers, so the port polls for them. */
const headsCheckMs = 200;
/** For the HTTP/2 frames that sockets don't accept. */
const blockedOutputLimits = { maxBytes: 64 << 20, patienceMs: stalledAfterMs };

const unlimited: ClientConnection = { isExcess: false, closed() {} };

/** Error codes for a lost connection. They don't mean that the client sent invalid data. */
const lostConnectionCodes = ["ECONNRESET", "EPIPE", "ETIMEDOUT", "ECONNABORTED"];

/** Dependencies and settings of a port. */
export interface PortOptions extends Omit<ExchangeOptions, "isStopping"> {
  readonly clock: EventLoop;
  /** Default: those of the runtime. */
  readonly sockets?: Sockets | undefined;
  readonly settings: PortSettings;
  /** Serves each request. */
  readonly listener: (exchange: Exchange) => void;
  /** Whether HTTP/2 connections stay open while idle, once they have carried a call. */
  readonly keepsHttp2?: boolean;
  /** Whether a client is asked to reconnect before its certificate expires, to present a renewed one. */
  readonly closesBeforeExpiry?: boolean;
  /** Called for each connection that exceeds `connectionsMax` or its client's limit. */
  readonly onRejected: () => void;
  /** Counts a connection from this address. By default, clients are not limited. */
  readonly connected?: (address: string) => ClientConnection;
  /** Proxies that may begin a connection with a header of the PROXY protocol. By default, none may. */
  readonly proxyProtocolFrom?: TrustedProxies | undefined;
  /** If undefined, the port rejects TLS connections. */
  readonly tls?: TlsFrontOptions | undefined;
  /** Reports data that is not HTTP, with the sender's address. */
  readonly onGarbage?: (remote: string, why: string) => void;
  /** Reports clients that can't connect because of TLS. */
  readonly onTlsFailure?: OnTlsFailure;
}

/** Limit on the connections from proxies that wait, unread, to enter a full port. */
const enteringMax = 512;

export class Port {
  readonly #settings: PortSettings;
  readonly #clock: EventLoop;
  readonly #options: PortOptions;
  /** One server for each address. */
  #servers: readonly net.Server[] = [];
  readonly #http1: http.Server;
  readonly #tls: TlsFront | undefined;
  readonly #connections = new Set<Connection>();
  readonly #entering: net.Socket[] = [];
  readonly #shares = new ConnectionShares<Connection>();
  readonly #bySocket = new WeakMap<net.Socket, Connection>();
  readonly #waitingHeads: ConnectionBuffers;
  readonly #blockedOutput: ConnectionBuffers;
  #excess = 0;
  /** Set once the port has stopped listening. Resolves when its last connection has closed. */
  #closed: Promise<unknown> | undefined;
  #sweep: Timer | undefined;
  #reminder: Timer | undefined;
  #headsCheck: Timer | undefined;
  #pingedMs: number;

  constructor(options: PortOptions) {
    const { settings, clock, tls, onTlsFailure = () => {} } = options;
    this.#options = options;
    this.#settings = settings;
    this.#clock = clock;
    this.#pingedMs = clock.monotonicMs();
    this.#waitingHeads = new ConnectionBuffers(clock, waitingHeadsLimits);
    this.#blockedOutput = new ConnectionBuffers(clock, blockedOutputLimits);
    this.#http1 = this.#createHttp1();
    this.#tls = tls && new TlsFront(tls, (secured) => this.#startSecured(secured), onTlsFailure, clock);
    tls?.files.onChange(() => this.#closeUntrusted(authoritiesOf(tls.files.keys)));
  }

  get connections(): number {
    return this.#connections.size;
  }

  /** Opens the port on all addresses of the host. Port 0 picks a port that is free on each of them. */
  async listen(host: string, wantedPort: number): Promise<Address> {
    const accept = (socket: net.Socket) => this.#accept(socket);
    const { servers, port, addresses } = await openServers(host, wantedPort, accept, this.#options.sockets);
    this.#servers = servers;
    this.#startSweeps();
    return { host, port, url: `${this.#tls ? "https" : "http"}://${writeHostPort({ host, port })}`, addresses };
  }

  /** A client whose authority was removed can present another certificate only on a new connection. */
  #closeUntrusted(authorities: Authorities): void {
    for (const { certificate, close } of [...this.#connections]) {
      if (certificate === undefined || certificate.problem !== undefined) continue;
      if (!authorities.hasAny(certificate.signers)) close();
    }
  }

  /**
   * From now on, asks all clients to reconnect, so that they can move to other nodes. An idle connection is left alone:
   * its client may be sending a request, and is told with the response.
   */
  askAllToReconnect(): void {
    const ask = () => {
      for (const connection of this.#connections) {
        const { http2, isLeaving } = connection;
        http2?.leave({ closes: false, isOverdue: isLeaving && http2.hasCalls });
        connection.isLeaving = true;
      }
    };
    this.#reminder ??= every(this.#clock, leaveIntervalMs, ask, { startsNow: true });
  }

  /** New connections are refused from now on, so a load balancer can safely take them to another node. */
  async stopListening(): Promise<void> {
    if (this.#closed === undefined) await afterPendingAccepts(this.#servers, this.#clock);
    void this.#closeServers();
  }

  /**
   * Serves the remaining clients until they have left, but for at most `maxMs` and `closeMaxMs`.
   * @param awaitsRequests Whether a connection in regular use stays open for its next request.
   */
  async dismissClients(maxMs: number, awaitsRequests: boolean): Promise<void> {
    const closed = this.#closeServers();
    this.askAllToReconnect();
    await dismiss(this.#connections, {
      clock: this.#clock,
      closed,
      maxMs: Math.min(maxMs, closeMaxMs),
      patienceMs: awaitsRequests ? closeMaxMs : flushMs,
      checkIntervalMs: flushMs,
    });
  }

  #closeServers(): Promise<unknown> {
    this.#closed ??= Promise.all(this.#servers.map((server) => new Promise((resolve) => server.close(resolve))));
    return this.#closed;
  }

  /**
   * Stops accepting connections, closes the open ones, and destroys those that don't close in time.
   * @param readMaxMs How long HTTP/2 clients may take to read their last responses. Destroying their sockets would drop
   * megabytes that the kernel has yet to send.
   */
  async close(graceMs = closeMaxMs, readMaxMs = closeMaxMs): Promise<void> {
    this.#sweep?.cancel();
    this.#reminder?.cancel();
    this.#headsCheck?.cancel();
    if (this.#connections.size > 0) await sleep(this.#clock, flushMs);
    const closed = this.#closeServers();
    for (const connection of this.#connections) connection.close();
    const timers = [
      this.#clock.after(Math.min(graceMs, closeMaxMs), () => {
        for (const { http2, destroy } of this.#connections) if (!http2?.isBehind) destroy();
      }),
      this.#clock.after(Math.min(graceMs, readMaxMs), () => {
        for (const { destroy } of this.#connections) destroy();
      }),
    ];
    await closed;
    for (const timer of timers) timer.cancel();
  }

  #accept(socket: net.Socket): void {
    // A client may disconnect at any time. Without a listener, the error would end the process.
    socket.on("error", () => socket.destroy());
    const isFull = this.#connections.size >= this.#settings.connectionsMax;
    const mayWait = this.#entering.length < Math.min(enteringMax, this.#settings.connectionsMax);
    if (!isFull || !mayWait || !this.#isProxy(socket.remoteAddress ?? "")) this.#enter(socket);
    else if (this.#entering.push(socket) === 1) this.#clock.nextIteration(this.#enterNext);
  }

  /**
   * A client that loses a connection may reconnect at once, and so close its next one. Such a storm must not fill the
   * iterations of the event loop.
   */
  readonly #enterNext = (): void => {
    const socket = this.#entering.shift();
    if (this.#entering.length > 0) this.#clock.nextIteration(this.#enterNext);
    if (this.#closed !== undefined) socket?.destroy();
    else if (socket?.destroyed === false) this.#enter(socket);
  };

  #isProxy(address: string): boolean {
    const { proxies, proxyProtocolFrom } = this.#options;
    return proxies?.has(address) === true || proxyProtocolFrom?.has(address) === true;
  }

  #enter(socket: net.Socket): void {
    const { remoteAddress = "" } = socket;
    if (this.#connections.size >= this.#settings.connectionsMax) {
      this.#options.onRejected();
      if (!this.#makeRoom(remoteAddress)) {
        socket.destroy();
        return;
      }
    }
    const connection: Connection = {
      remoteAddress,
      wasUsed: false,
      isExcess: false,
      proxiedAddress: undefined,
      calls: 0,
      bytesRead: 0,
      isClosing: false,
      isLeaving: false,
      idleSinceMs: this.#clock.monotonicMs(),
      pace: new RequestPace(this.#clock.monotonicMs()),
      certificate: undefined,
      isEncrypted: false,
      close: () => socket.end(),
      closeIdle: () => socket.destroy(),
      destroy: () => socket.destroy(),
    };
    this.#connections.add(connection);
    this.#bySocket.set(socket, connection);
    socket.on("close", () => this.#forget(connection));
    if (this.#options.proxyProtocolFrom?.has(remoteAddress)) this.#readProxyHeader(socket, connection);
    else this.#admit(socket, connection);
  }

  /** Closes a connection of the client that has the most, unless the new one is known to come from there too. */
  #makeRoom(address: string): boolean {
    const other = this.#shares.dispensable(({ calls, http2 }) => calls === 0 && !http2?.hasCalls);
    if (other === undefined || (other.remoteAddress === address && !this.#isProxy(address))) return false;
    this.#forget(other);
    other.destroy();
    return true;
  }

  #forget(connection: Connection): void {
    this.#connections.delete(connection);
    this.#shares.remove(connection);
  }

  /** A connection with the calls of several clients counts for its address: it must not close because of one of them. */
  #usedBy(connection: Connection, client: string): void {
    const holder = this.#shares.holderOf(connection);
    if (holder === undefined) return;
    const isShared = holder !== client && connection.wasUsed && (connection.http2?.callCount ?? 0) > 1;
    const next = isShared ? (connection.proxiedAddress ?? connection.remoteAddress) : client;
    connection.wasUsed = true;
    if (next !== holder) this.#shares.assign(connection, next);
  }

  /**
   * Takes the client's address from the PROXY header. The header is optional, because the health checks of many proxies
   * come from the same addresses without one.
   */
  #readProxyHeader(socket: net.Socket, connection: Connection, head: Buffer = Buffer.alloc(0)): void {
    const header = parseProxyHeader(head);
    switch (header.kind) {
      case "incomplete":
        readMore(socket, head, (longer) => this.#readProxyHeader(socket, connection, longer));
        break;
      case "invalid":
        this.#rejectProxyHeader(socket, connection, header.why);
        break;
      case "absent":
        this.#admit(socket, connection, head);
        break;
      case "complete":
        connection.proxiedAddress = header.clientAddress;
        this.#admit(socket, connection, head.subarray(header.lengthBytes));
    }
  }

  #rejectProxyHeader(socket: net.Socket, connection: Connection, why: string): void {
    this.#options.onTlsFailure?.("proxy_header", remoteOf(socket, connection), why);
    this.#options.onGarbage?.(remoteOf(socket, connection), `a PROXY header, but ${why}`);
    rejectHttp1(socket, 400, `Cannot accept the PROXY header: ${why}`);
  }

  /** Counts a connection toward its client's limit, and serves it. */
  #admit(socket: net.Socket, connection: Connection, head: Buffer = Buffer.alloc(0)): void {
    // "close" may have been emitted already, and the connection would then be counted for ever.
    if (socket.destroyed) return;
    const { isExcess, closed } = this.#options.connected?.(remoteOf(socket, connection)) ?? unlimited;
    socket.on("close", closed);
    if (this.#options.connected) this.#shares.assign(connection, remoteOf(socket, connection));
    connection.isExcess = isExcess;
    if (!isExcess || this.#admitExcess(socket)) this.#sniff(socket, connection, head);
  }

  /** Keeps an excess connection open briefly, so that the client gets an error. Returns false if it was closed. */
  #admitExcess(socket: net.Socket): boolean {
    this.#options.onRejected();
    if (this.#excess === excessMax) {
      socket.destroy();
      return false;
    }
    this.#excess++;
    const timer = this.#clock.after(excessMaxMs, () => socket.destroy());
    socket.on("close", () => {
      this.#excess--;
      timer.cancel();
    });
    return true;
  }

  /** Serves a request of a client that has too many connections. */
  #serveExcess(exchange: Exchange, connection: Connection): void {
    exchange.isExcess = true;
    exchange.whenClosed(() => connection.close());
    this.#options.listener(exchange);
  }

  /** Detects the protocol from the first bytes, and puts them back for its server. */
  #sniff(socket: net.Socket, connection: Connection, head: Buffer): void {
    const header = parseProxyHeader(head);
    if (isHandshake(head)) this.#startTls(socket, remoteOf(socket, connection), head);
    else if (head.length < http2Start.length || header.kind === "incomplete") {
      readMore(socket, head, (longer) => this.#sniff(socket, connection, longer));
    } else if (header.kind === "absent") this.#startPlain(socket, connection, head);
    else this.#rejectProxyHeader(socket, connection, "its sender is not trusted");
  }

  #startTls(socket: net.Socket, remote: string, head: Buffer): void {
    if (this.#tls === undefined) {
      this.#rejectHandshake(socket, remote);
      return;
    }
    socket.unshift(head);
    this.#tls.accept(socket, remote);
  }

  #startPlain(socket: net.Socket, connection: Connection, head: Buffer): void {
    const isHttp2 = head.toString("latin1", 0, http2Start.length) === http2Start;
    const isProxy = this.#options.proxies?.has(socket.remoteAddress ?? "") ?? false;
    if (this.#tls?.isRequired && !isProxy) {
      this.#options.onTlsFailure?.("without_tls", remoteOf(socket, connection), "");
      rejectPlain(socket, isHttp2);
      return;
    }
    socket.unshift(head);
    if (isHttp2) this.#startHttp2(socket, connection);
    else this.#startHttp1(socket, connection, 0);
  }

  /** Answers a TLS handshake with a plain HTTP error. A peer node with optional TLS then retries without TLS. */
  #rejectHandshake(socket: net.Socket, remote: string): void {
    this.#options.onTlsFailure?.("unexpected_tls", remote, "");
    this.#options.onGarbage?.(remote, "a TLS handshake, but the port has no certificate");
    rejectHttp1(socket, 400, "This port has no TLS. Use http:// instead of https://");
  }

  #startSecured({ socket, accepted, isHttp2, certificate, ownCertificate }: AcceptedTls): void {
    const connection = this.#bySocket.get(accepted);
    if (connection === undefined) return;
    connection.certificate = certificate;
    connection.isEncrypted = true;
    this.#bySocket.set(socket, connection);
    const remote = remoteOf(accepted, connection);
    socket.once("close", () => {
      if (socket.bytesRead === 0) this.#options.onTlsFailure?.("disconnected", remote, "");
    });
    if (isHttp2) this.#startHttp2(socket, connection);
    else this.#startHttp1(socket, connection, socket.bytesRead);
    const connections = this.#options.tls?.connections;
    if (connections === undefined || certificate === undefined || certificate.problem !== undefined) return;
    trackConnection(socket, { connections, ownCertificate, clock: this.#clock, drain: connection.close });
  }

  /** @param bytesRead Bytes that were read from the socket before the first request. */
  #startHttp1(socket: net.Socket, connection: Connection, bytesRead: number): void {
    connection.bytesRead = bytesRead;
    connection.destroy = () => socket.destroy();
    connection.closeIdle = () => {
      const isSlow = socket.bytesRead > connection.bytesRead && !socket.writableEnded;
      if (isSlow) rejectHttp1(socket, 408, `The request headers did not arrive within ${this.#idleLimit}`);
      else socket.destroy();
    };
    connection.close = () => {
      connection.isClosing = connection.calls > 0;
      if (!connection.isClosing) socket.end();
    };
    socket.on("close", () => this.#waitingHeads.count(socket, 0));
    connection.http1 = socket;
    const { clock, answerStallMaxMs, proxies } = this.#options;
    const options = {
      clock,
      answerStallMaxMs,
      proxies,
      socket,
      certificate: connection.certificate,
      isEncrypted: connection.isEncrypted,
      proxiedAddress: connection.proxiedAddress,
      isStopping: () => connection.isClosing || connection.isLeaving || this.#reminder !== undefined,
      closeConnection: connection.close,
      usesConnection: (client: string) => this.#usedBy(connection, client),
    };
    connection.shared = { options, callEnded: () => this.#callEnded(socket, connection) };
    this.#watchHeads();
    startParser(this.#http1, socket);
  }

  /** Counts incomplete headers, for as long as there are enough connections to exceed their limit. */
  #watchHeads(): void {
    const { headersMaxBytes } = this.#settings;
    if (this.#connections.size * headersMaxBytes <= waitingHeadsLimits.maxBytes) return;
    this.#headsCheck ??= this.#clock.after(headsCheckMs, () => {
      this.#headsCheck = undefined;
      for (const { http1, calls, bytesRead } of this.#connections) {
        if (http1?.writable && calls === 0)
          this.#waitingHeads.count(http1, Math.min(http1.bytesRead - bytesRead, headersMaxBytes));
      }
      this.#watchHeads();
    });
  }

  #startHttp2(socket: net.Socket, connection: Connection): void {
    const remote = remoteOf(socket, connection);
    const { callsPerConnectionMax, headersMaxBytes, windowBytes } = this.#settings;
    const session = new Http2ServerSocket(socket, {
      ...this.#options,
      ...(connection.isExcess ? { listener: (exchange) => this.#serveExcess(exchange, connection) } : {}),
      certificate: connection.certificate,
      proxiedAddress: connection.proxiedAddress,
      isStopping: () => this.#closed !== undefined,
      usesConnection: (client) => this.#usedBy(connection, client),
      pace: connection.pace,
      waitingHeads: this.#waitingHeads,
      blockedOutput: this.#blockedOutput,
      limits: {
        concurrentStreamsMax: callsPerConnectionMax,
        headersMaxBytes,
        streamWindowBytes: Math.min(windowBytes, firstWindowBytes),
        streamWindowMaxBytes: windowBytes,
        // A few unread calls must not block the others.
        connectionWindowBytes: 2 * windowBytes,
      },
      onGarbage: (why) => this.#options.onGarbage?.(remote, why),
    });
    connection.close = () => session.close();
    connection.closeIdle = () => session.closeIdle(`the connection was idle for ${this.#idleLimit}`);
    connection.http2 = session;
  }

  /** The idle timeout, as messages quote it. */
  get #idleLimit(): string {
    return `${this.#settings.idleTimeoutMs / 1000} s (idleTimeoutMs)`;
  }

  #createHttp1(): http.Server {
    const { headersMaxBytes } = this.#settings;
    const options = {
      IncomingMessage: "Bun" in globalThis ? HeldRequest : http.IncomingMessage,
      maxHeaderSize: headersMaxBytes,
      // Some load balancers send no Host header in their health checks.
      requireHostHeader: false,
      // The sweep enforces the timeouts. `node:http` checks them only after `listen`, and this server never listens.
      requestTimeout: 0,
      headersTimeout: 0,
      keepAliveTimeout: 0,
    };
    const server = http.createServer(options);
    // Deno destroys a connection after each response unless its server is listening.
    if ("Deno" in globalThis) Object.defineProperty(server, "listening", { value: true });
    server.on("upgrade", (incoming, socket: net.Socket, rest) => this.#declineUpgrade(incoming, socket, rest));
    server.on("request", (incoming, outgoing) => this.#serveHttp1(incoming, outgoing));
    // Unknown `Expect` headers are ignored, as over HTTP/2.
    server.on("checkExpectation", (incoming, outgoing) => this.#serveHttp1(incoming, outgoing));
    server.on("connect", (_, socket: net.Socket) => rejectHttp1(socket, 405, "This port is not a proxy"));
    server.on("clientError", (error, socket: net.Socket) => {
      if (!socket.writable) return;
      const code = errorCodeOf(error);
      if (!lostConnectionCodes.includes(code)) this.#options.onGarbage?.(socket.remoteAddress ?? "", error.message);
      if (code === "HPE_HEADER_OVERFLOW") rejectHttp1(socket, 431, headersTooLarge(headersMaxBytes));
      else rejectHttp1(socket, 400, `The request is not valid HTTP/1.1: ${error.message.replace("Parse Error: ", "")}`);
    });
    return server;
  }

  #declineUpgrade(incoming: http.IncomingMessage, socket: net.Socket, rest: Uint8Array): void {
    unreadWithoutUpgrade(incoming, socket, rest);
    const connection = this.#bySocket.get(socket);
    // The new parser doesn't know the responses that are still open, so it starts after them.
    const parseAgain = () => restartParser(this.#http1, socket);
    if (connection === undefined || connection.calls === 0) parseAgain();
    else {
      connection.onIdle = () => {
        connection.onIdle = undefined;
        parseAgain();
      };
    }
  }

  #serveHttp1(incoming: http.IncomingMessage, outgoing: http.ServerResponse): void {
    const { socket } = incoming;
    const connection = this.#bySocket.get(socket);
    assert(connection?.shared !== undefined, "the server gets its sockets from the port");
    if (connection.calls >= this.#settings.callsPerConnectionMax) socket.destroy();
    if (!socket.writable) {
      stopParser(socket);
      return;
    }
    const request = { incoming, outgoing, exchange: new NodeExchange(incoming, outgoing, connection.shared.options) };
    if (++connection.calls === 1) this.#startCall(request, connection);
    else {
      connection.pipelined ??= new PipelinedRequests(socket);
      connection.pipelined.push(request);
    }
    this.#waitingHeads.count(socket, connection.pipelined?.bytes ?? 0);
  }

  #startCall({ outgoing, exchange }: Http1Request, connection: Connection): void {
    assert(connection.shared !== undefined, "the connection speaks HTTP/1.1");
    outgoing.on("close", connection.shared.callEnded);
    // The parser may still be at the end of the head. A short body that came with it is then ready for the listener.
    queueMicrotask(() => {
      if (connection.isExcess) this.#serveExcess(exchange, connection);
      else this.#options.listener(exchange);
      exchange.pauseUntilRead();
    });
  }

  #callEnded(socket: net.Socket, connection: Connection): void {
    if (--connection.calls > 0) this.#startPipelined(socket, connection);
    connection.bytesRead = socket.bytesRead;
    connection.idleSinceMs = this.#clock.monotonicMs();
    connection.pace.count(connection.idleSinceMs);
    if (connection.isClosing) connection.close();
    else if (connection.calls === 0) connection.onIdle?.();
  }

  /** Starts the next request, or drops all of them if they can't be answered. */
  #startPipelined(socket: net.Socket, connection: Connection): void {
    const { pipelined } = connection;
    assert(pipelined !== undefined, "the other open calls are waiting");
    const next = socket.writable ? pipelined.shift() : undefined;
    if (next === undefined) connection.calls -= pipelined.clear();
    else this.#startCall(next, connection);
    this.#waitingHeads.count(socket, pipelined.bytes);
  }

  /**
   * Asks a client to reconnect, so that it can present a renewed certificate. The notice (GOAWAY or
   * `connection: close`) is sent with the next response, because many clients lose calls if the notice arrives while
   * they are sending a request, or while other calls are open. If this method runs again for the same connection, the
   * client is notified at once, and an idle HTTP/1.1 connection is destroyed.
   */
  #askToReconnect(connection: Connection): void {
    const isOverdue = connection.isLeaving;
    connection.isLeaving = true;
    if (connection.http2) connection.http2.leave({ closes: true, isOverdue });
    else if (isOverdue && connection.calls === 0) connection.destroy();
  }

  #startSweeps(): void {
    const { idleTimeoutMs, pingIntervalMs } = this.#settings;
    const intervalMs = Math.min(sweepIntervalMs, idleTimeoutMs, pingIntervalMs);
    this.#sweep = every(this.#clock, intervalMs, () => {
      const nowMs = this.#clock.monotonicMs();
      const isPingDue = nowMs - this.#pingedMs >= pingIntervalMs;
      if (isPingDue) this.#pingedMs = nowMs;
      const expiryMs = this.#clock.nowMicros() / 1_000 + leaveBeforeExpiryMs;
      for (const connection of this.#connections) {
        const { certificate } = connection;
        if (this.#options.closesBeforeExpiry && isExpiring(certificate, expiryMs)) this.#askToReconnect(connection);
        if (isPingDue) connection.http2?.ping();
        else connection.http2?.confirmProgress();
        if (connection.http2?.wasUsed()) connection.idleSinceMs = nowMs;
        if (connection.calls > 0 || nowMs - connection.idleSinceMs < idleTimeoutMs) continue;
        if (this.#options.keepsHttp2 && connection.http2?.hadCall) continue;
        connection.idleSinceMs = nowMs;
        connection.closeIdle();
      }
    });
  }
}

/** Calls `next` with `head` and the next bytes. Reading on "readable" lets them be put back, on all runtimes. */
function readMore(socket: net.Socket, head: Buffer, next: (longer: Buffer) => void): void {
  socket.once("readable", () => {
    const bytes: Buffer | null = socket.read();
    if (bytes !== null) next(head.length === 0 ? bytes : Buffer.concat([head, bytes]));
    else if (!socket.readableEnded) readMore(socket, head, next);
  });
}

/** The parser would go on to the end of its input, which may be 10,000 requests. `node:http` has no API to stop it. */
function stopParser(socket: net.Socket): void {
  if ("parser" in socket && socket.parser instanceof Object) Object.assign(socket.parser, { onIncoming: () => -1 });
}

function remoteOf(socket: net.Socket, { proxiedAddress }: Connection): string {
  return proxiedAddress ?? socket.remoteAddress ?? "";
}

/**
 * Whether a trusted certificate expires before `beforeMs`. A certificate that was already invalid at the handshake is
 * ignored, because its client may be authenticating with a token instead.
 */
function isExpiring(certificate: ClientCertificate | undefined, beforeMs: number): boolean {
  return certificate !== undefined && certificate.problem === undefined && certificate.expiresMs < beforeMs;
}
