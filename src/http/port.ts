/**
 * One port for HTTP/1.1 and HTTP/2, with or without TLS. The first bytes of a connection select the server that handles
 * it. This class counts, checks and closes the connections.
 * @module
 */
import * as dns from "node:dns/promises";
import * as http from "node:http";
import * as net from "node:net";
import type { Clock, Timer } from "../host/clock.ts";
import type { ClientCertificate, Exchange, ExchangeOptions } from "./exchange.ts";
import { headersTooLarge } from "./http2/errors.ts";
import { Http2ServerSocket } from "./http2-server-socket.ts";
import { NodeExchange } from "./node-exchange.ts";
import { rejectHttp1, rejectionBody } from "./rejections.ts";
import {
  isHandshake,
  type OnTlsFailure,
  rejectPlain,
  type SecuredConnection,
  TlsFront,
  type TlsFrontOptions,
} from "./tls-front.ts";

/** Limits of a port. */
export interface PortSettings {
  /** Maximum number of connections. Further connections are closed at once. */
  readonly connectionsMax: number;
  /** Maximum number of open calls on one HTTP/2 connection. */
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
  /** Largest flow-control window of an HTTP/2 call. It is reached if the call is read as fast as data arrives. */
  readonly windowBytes: number;
}

/** The port can't be opened. The message says what to do. */
export class ListenError extends Error {
  override readonly name = "ListenError";
  readonly todo: string;
  constructor(message: string, todo: string) {
    super(message);
    this.todo = todo;
  }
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
  readonly isExcess: boolean;
  /** Calls that are open; HTTP/1.1 only. */
  calls: number;
  /** The connection closes after the next response; HTTP/1.1 only. */
  isClosing: boolean;
  /** The client was asked to connect again: see `#leave`. */
  isLeaving: boolean;
  /** `bytesRead` of the socket when the last call ended; HTTP/1.1 only. */
  bytesRead: number;
  /** When the last call ended. For HTTP/2, the time of the last sweep that found the connection in use. */
  idleSinceMs: number;
  certificate: ClientCertificate | undefined;
  /** Lets calls end, then closes. */
  close(): void;
  /** Called after the idle timeout to close the connection. Called again if it is still open after another timeout. */
  closeIdle(why: string): void;
  destroy(): void;
  http2?: Http2ServerSocket;
}

/** The HTTP/2 preface begins with these letters, and no HTTP/1.1 method does. */
const http2Start = "PRI";
/** Initial flow-control window of an HTTP/2 call. It counts toward the memory for requests. */
const firstWindowBytes = 1 << 20;
/** How many free ports are tried until one is free on all addresses of a host name. */
const freePortAttemptsMax = 10;
/** How often connections are checked. */
const sweepIntervalMs = 5_000;
/**
 * How long before its certificate expires a client is asked to reconnect. At least two sweeps must fit into this time.
 */
const leaveBeforeExpiryMs = 3 * sweepIntervalMs;
/**
 * When a port stops, the request to reconnect normally goes with a response. A client that gets no response within this
 * time is notified anyway.
 */
const leaveMaxMs = 2_000;
/** Time for the last responses to be sent: on Deno, a closed session drops what was written just before. */
const flushMs = 100;
/** How many excess connections are kept open so that they can get an error response, and for how long. */
const excessMax = 100;
const excessMaxMs = 5_000;
/**
 * How long connections may take to close before they are destroyed. A distant or busy client sends requests until it
 * learns that the port is closing. If it were disconnected earlier, the outcome of those requests would be unknown.
 */
const closeMaxMs = 2_500;

const unlimited: ClientConnection = { isExcess: false, closed() {} };

/** On Deno a socket that was handed to node:http is closed after its first answer, so the client must be told. */
const closesAfterAnswer = "Deno" in globalThis;

/** Dependencies and settings of a port. */
export interface PortOptions extends ExchangeOptions {
  readonly settings: PortSettings;
  /** Serves each request. */
  readonly listener: (exchange: Exchange) => void;
  /** Whether HTTP/2 connections stay open while idle, once they have carried a call. */
  readonly keepsHttp2?: boolean;
  /** Whether connections close before the client's certificate expires, so that the client can show a renewed one. */
  readonly closesBeforeExpiry?: boolean;
  /** Called for each connection beyond the limit. */
  readonly onRejected: () => void;
  /** Counts a connection from this address. By default, clients are not limited. */
  readonly connected?: (address: string) => ClientConnection;
  /** If undefined, the port rejects TLS connections. */
  readonly tls?: TlsFrontOptions | undefined;
  /** Reports data that is not HTTP, with the sender's address. */
  readonly onGarbage?: (remote: string, why: string) => void;
  /** Reports clients that can't connect because of TLS. */
  readonly onTlsFailure?: OnTlsFailure;
}

export class Port {
  readonly #settings: PortSettings;
  readonly #clock: Clock;
  readonly #options: PortOptions;
  /** One server for each address. */
  #servers: readonly net.Server[] = [];
  readonly #http1: http.Server;
  readonly #tls: TlsFront | undefined;
  readonly #connections = new Set<Connection>();
  readonly #bySocket = new WeakMap<net.Socket, Connection>();
  #excess = 0;
  readonly #onRejected: () => void;
  readonly #onGarbage: NonNullable<PortOptions["onGarbage"]>;
  readonly #onTlsFailure: OnTlsFailure;
  #sweep: Timer | undefined;
  #reminder: Timer | undefined;
  #pingedMs: number;

  constructor(options: PortOptions) {
    const { settings, clock, onRejected, onGarbage = () => {}, onTlsFailure = () => {} } = options;
    this.#options = options;
    this.#settings = settings;
    this.#clock = clock;
    this.#onRejected = onRejected;
    this.#onGarbage = onGarbage;
    this.#onTlsFailure = onTlsFailure;
    this.#pingedMs = clock.monotonicMs();
    this.#http1 = this.#createHttp1();
    this.#tls = options.tls && new TlsFront(options.tls, (secured) => this.#takeSecured(secured), onTlsFailure);
  }

  /** Connections that are open. */
  get connections(): number {
    return this.#connections.size;
  }

  /** Opens the port on all addresses of the host; 0 picks a port that is free on each of them. */
  async listen(host: string, wantedPort: number): Promise<Address> {
    const { servers, port, addresses } = await openServers(host, wantedPort, (socket) => this.#accept(socket));
    this.#servers = servers;
    this.#scheduleSweep();
    const urlHost = host.includes(":") ? `[${host}]` : host;
    return { host, port, url: `${this.#tls ? "https" : "http"}://${urlHost}:${port}`, addresses };
  }

  /** Closes the connections whose client certificate matches, once their calls have ended. */
  closeThose(isUnwanted: (certificate: ClientCertificate) => boolean): void {
    for (const { certificate, close } of [...this.#connections]) {
      if (certificate !== undefined && isUnwanted(certificate)) close();
    }
  }

  /** Asks clients to reconnect, which may lead them to other nodes. */
  avoid(): void {
    for (const connection of this.#connections) this.#leave(connection);
    this.#reminder = this.#clock.after(leaveMaxMs, () => this.avoid());
  }

  /**
   * Stops accepting connections, closes the open ones, and destroys those that don't close in time.
   * @param readMaxMs How long HTTP/2 clients may take to read their last responses. Destroying their sockets would drop
   * megabytes that the system has yet to send.
   */
  async close(graceMs = closeMaxMs, readMaxMs = closeMaxMs): Promise<void> {
    this.#sweep?.cancel();
    this.#reminder?.cancel();
    if (this.#connections.size > 0) await this.#passed(flushMs);
    const closed = Promise.all(
      this.#servers.map((server) => new Promise<void>((resolve) => server.close(() => resolve()))),
    );
    for (const connection of this.#connections) connection.close();
    const timers = [closeMaxMs, readMaxMs].map((maxMs) =>
      this.#clock.after(Math.min(graceMs, maxMs), () => {
        for (const { http2, destroy } of this.#connections) if (maxMs === readMaxMs || !http2?.isBehind) destroy();
      }),
    );
    await closed;
    for (const timer of timers) timer.cancel();
  }

  #passed(delayMs: number): Promise<void> {
    return new Promise((resolve) => {
      this.#clock.after(delayMs, resolve);
    });
  }

  #accept(socket: net.Socket): void {
    // A client may disconnect at any time. Without a listener, the error would end the process.
    socket.on("error", () => socket.destroy());
    if (this.#connections.size >= this.#settings.connectionsMax) {
      this.#onRejected();
      socket.destroy();
      return;
    }
    const { isExcess, closed } = this.#options.connected?.(socket.remoteAddress ?? "") ?? unlimited;
    socket.on("close", closed);
    if (isExcess && !this.#answerExcess(socket)) return;
    const connection: Connection = {
      isExcess,
      calls: 0,
      bytesRead: 0,
      isClosing: false,
      isLeaving: false,
      idleSinceMs: this.#clock.monotonicMs(),
      certificate: undefined,
      close: () => socket.end(),
      closeIdle: () => socket.destroy(),
      destroy: () => socket.destroy(),
    };
    this.#connections.add(connection);
    this.#bySocket.set(socket, connection);
    socket.on("close", () => this.#connections.delete(connection));
    this.#sniff(socket, connection);
  }

  /**
   * Keeps an excess connection open briefly, so that the client gets an error. Returns false if it was closed instead.
   */
  #answerExcess(socket: net.Socket): boolean {
    this.#onRejected();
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

  /**
   * Checks the first bytes in a way that works on all runtimes: reads them when they are readable, and puts them back.
   */
  #sniff(socket: net.Socket, connection: Connection, before: Buffer = Buffer.alloc(0)): void {
    socket.once("readable", () => {
      const bytes: Buffer | null = socket.read();
      if (bytes === null) {
        if (!socket.readableEnded) this.#sniff(socket, connection, before);
        return;
      }
      const head = before.length === 0 ? bytes : Buffer.concat([before, bytes]);
      if (isHandshake(head)) {
        if (this.#tls === undefined) return this.#rejectHandshake(socket);
        socket.unshift(head);
        this.#tls.accept(socket);
        return;
      }
      if (head.length < http2Start.length) return this.#sniff(socket, connection, head);
      const isHttp2 = head.toString("latin1", 0, http2Start.length) === http2Start;
      const isProxy = this.#options.proxies?.has(socket.remoteAddress ?? "") ?? false;
      if (this.#tls?.isRequired && !isProxy) {
        this.#onTlsFailure("without_tls", socket.remoteAddress ?? "", "");
        return rejectPlain(socket, isHttp2);
      }
      socket.unshift(head);
      if (isHttp2) this.#takeHttp2(socket, connection);
      else this.#takeHttp1(socket, connection, 0);
    });
  }

  /** Responds like an HTTP server without TLS. Other nodes then retry without TLS. */
  #rejectHandshake(socket: net.Socket): void {
    this.#onTlsFailure("unexpected_tls", socket.remoteAddress ?? "", "");
    this.#onGarbage(socket.remoteAddress ?? "", "a TLS handshake, but the port has no certificate");
    const why = "This port has no TLS. Use http:// instead of https://";
    rejectHttp1(socket, "400 Bad Request", rejectionBody("invalid_argument", why));
  }

  #takeSecured({ socket, accepted, isHttp2, certificate }: SecuredConnection): void {
    const connection = this.#bySocket.get(accepted);
    if (connection === undefined) return;
    connection.certificate = certificate;
    this.#bySocket.set(socket, connection);
    const remote = accepted.remoteAddress ?? "";
    socket.once("close", () => {
      if (socket.bytesRead === 0) this.#onTlsFailure("disconnected", remote, "");
    });
    if (isHttp2) this.#takeHttp2(socket, connection);
    else this.#takeHttp1(socket, connection, socket.bytesRead);
  }

  /** @param bytesRead Bytes that were read from the socket before the first request. */
  #takeHttp1(socket: net.Socket, connection: Connection, bytesRead: number): void {
    connection.bytesRead = bytesRead;
    connection.destroy = () => socket.destroy();
    connection.closeIdle = (why) => {
      const isSlow = socket.bytesRead > connection.bytesRead && !socket.writableEnded;
      const message = `The headers of the request are not complete: ${why}`;
      if (isSlow) rejectHttp1(socket, "408 Request Timeout", rejectionBody("deadline_exceeded", message));
      else socket.destroy();
    };
    connection.close = () => {
      connection.isClosing = connection.calls > 0;
      if (!connection.isClosing) socket.end();
    };
    this.#http1.emit("connection", socket);
  }

  #takeHttp2(socket: net.Socket, connection: Connection): void {
    const remote = socket.remoteAddress ?? "";
    const { callsPerConnectionMax, headersMaxBytes, windowBytes } = this.#settings;
    const session = new Http2ServerSocket(socket, {
      ...this.#options,
      ...(connection.isExcess ? { listener: (exchange) => this.#serveExcess(exchange, connection) } : {}),
      certificate: connection.certificate,
      limits: {
        concurrentStreamsMax: callsPerConnectionMax,
        headersMaxBytes,
        streamWindowBytes: Math.min(windowBytes, firstWindowBytes),
        streamWindowMaxBytes: windowBytes,
        // A few unread calls must not block the others.
        connectionWindowBytes: 2 * windowBytes,
      },
      onGarbage: (why) => this.#onGarbage(remote, why),
    });
    connection.close = () => session.close();
    connection.closeIdle = (why) => session.closeIdle(why);
    connection.http2 = session;
  }

  #createHttp1(): http.Server {
    const { headersMaxBytes } = this.#settings;
    const options = {
      maxHeaderSize: headersMaxBytes,
      // Some load balancers send no Host header in their health checks.
      requireHostHeader: false,
      // The sweep enforces the timeouts. This server never listens itself, so it doesn't check them.
      ...{ requestTimeout: 0, headersTimeout: 0, keepAliveTimeout: 0 },
    };
    const server = http.createServer(options);
    const serve = (incoming: http.IncomingMessage, outgoing: http.ServerResponse) => {
      const connection = this.#begin(incoming, outgoing);
      const exchange = new NodeExchange(incoming, outgoing, {
        ...this.#options,
        certificate: connection?.certificate,
        isStopping: () =>
          connection?.isClosing === true || connection?.isLeaving === true || this.#options.isStopping?.() === true,
        closeConnection: () => connection?.close(),
      });
      if (connection?.isExcess) this.#serveExcess(exchange, connection);
      else this.#options.listener(exchange);
    };
    server.on("request", serve);
    // Unknown `Expect` headers are ignored, as over HTTP/2.
    server.on("checkExpectation", serve);
    server.on("connect", (_, socket: net.Socket) => {
      rejectHttp1(socket, "405 Method Not Allowed", rejectionBody("unimplemented", "This port is not a proxy"));
    });
    server.on("clientError", (error: NodeJS.ErrnoException, socket: net.Socket) => {
      if (!socket.writable) return;
      if (!isBroken(error)) this.#onGarbage(socket.remoteAddress ?? "", error.message);
      if (error.code === "HPE_HEADER_OVERFLOW") {
        rejectHttp1(socket, "431 Request Header Fields Too Large", headersTooLarge(headersMaxBytes));
      } else {
        const why = error.message.replace("Parse Error: ", "");
        const body = rejectionBody("invalid_argument", `The request is not valid HTTP/1.1: ${why}`);
        rejectHttp1(socket, "400 Bad Request", body);
      }
    });
    return server;
  }

  /** Counts a call of HTTP/1.1. Returns its connection. */
  #begin({ socket }: http.IncomingMessage, outgoing: http.ServerResponse): Connection | undefined {
    if (closesAfterAnswer) outgoing.setHeader("connection", "close");
    const connection = this.#bySocket.get(socket);
    if (connection === undefined) return undefined;
    connection.calls++;
    outgoing.once("close", () => {
      connection.calls--;
      connection.bytesRead = socket.bytesRead;
      connection.idleSinceMs = this.#clock.monotonicMs();
      if (connection.isClosing) connection.close();
    });
    return connection;
  }

  /**
   * Asks a client to reconnect, to reach another node or to present a renewed certificate. The notice goes with the
   * next response, because many clients lose calls if it arrives while they are sending a request, or while other calls
   * are open. If this method runs again for the same connection, the client is notified at once, and an idle HTTP/1.1
   * connection is destroyed.
   */
  #leave(connection: Connection): void {
    const isOverdue = connection.isLeaving;
    connection.isLeaving = true;
    if (connection.http2) connection.http2.leave(isOverdue);
    else if (isOverdue && connection.calls === 0) connection.destroy();
  }

  #scheduleSweep(): void {
    const { idleTimeoutMs, pingIntervalMs } = this.#settings;
    const intervalMs = Math.min(sweepIntervalMs, idleTimeoutMs, pingIntervalMs);
    this.#sweep = this.#clock.after(intervalMs, () => {
      const nowMs = this.#clock.monotonicMs();
      const isPingDue = nowMs - this.#pingedMs >= pingIntervalMs;
      if (isPingDue) this.#pingedMs = nowMs;
      const expiryMs = this.#clock.nowMicros() / 1_000 + leaveBeforeExpiryMs;
      for (const connection of this.#connections) {
        const { certificate } = connection;
        if (this.#options.closesBeforeExpiry && isExpiring(certificate, expiryMs)) this.#leave(connection);
        if (isPingDue) connection.http2?.ping();
        if (connection.http2?.wasUsed()) connection.idleSinceMs = nowMs;
        if (connection.calls > 0 || nowMs - connection.idleSinceMs < idleTimeoutMs) continue;
        if (this.#options.keepsHttp2 && connection.http2?.hadCall) continue;
        connection.idleSinceMs = nowMs;
        connection.closeIdle(`no call within ${idleTimeoutMs / 1000} s (idleTimeoutMs)`);
      }
      this.#scheduleSweep();
    });
  }
}

/** A certificate that was invalid from the start doesn't count: the client may be using a token. */
function isExpiring(certificate: ClientCertificate | undefined, beforeMs: number): boolean {
  return certificate !== undefined && certificate.problem === undefined && certificate.expiresMs < beforeMs;
}

/** Another program uses the port. */
class PortInUseError extends ListenError {}

/** The machine has no such address. */
class NoSuchAddressError extends ListenError {}

/** The listening sockets of a port: one for each address. */
export interface OpenServers {
  readonly servers: readonly net.Server[];
  readonly port: number;
  readonly addresses: readonly string[];
}

/** Listens on all addresses of the host; 0 picks a port that is free on each of them. @throws {ListenError} */
export async function openServers(
  host: string,
  port: number,
  accept: (socket: net.Socket) => void,
): Promise<OpenServers> {
  const addresses = await addressesOf(host, port);
  for (let attempt = 1; ; attempt++) {
    try {
      return await listenOn(addresses, host, port, accept);
    } catch (error) {
      const isTaken = error instanceof PortInUseError;
      if (!isTaken || port !== 0 || attempt === freePortAttemptsMax) throw error;
    }
  }
}

async function listenOn(
  addresses: readonly string[],
  host: string,
  wantedPort: number,
  accept: (socket: net.Socket) => void,
): Promise<OpenServers> {
  const servers: net.Server[] = [];
  const opened: string[] = [];
  let port = wantedPort;
  let missing: ListenError | undefined;
  for (const address of addresses) {
    const server = net.createServer({ noDelay: true, keepAlive: true, keepAliveInitialDelay: 30_000 }, accept);
    try {
      port = await open(server, address, port, host);
      servers.push(server);
      opened.push(address);
    } catch (error) {
      // Without IPv6, a host name may still resolve to an IPv6 address.
      if (!(error instanceof NoSuchAddressError)) {
        for (const other of servers) other.close();
        throw error;
      }
      missing = error;
    }
  }
  if (missing !== undefined && servers.length === 0) throw missing;
  return { servers, port, addresses: opened };
}

/** All addresses of a host, of both families. */
async function addressesOf(host: string, port: number): Promise<readonly string[]> {
  if (net.isIP(host) !== 0 || host.includes("%")) return [host];
  try {
    const found = await dns.lookup(host, { all: true });
    return [...new Set(found.map(({ address }) => address))];
  } catch (error) {
    throw listenError(error, host, host, port);
  }
}

/** Opens a port on one address; resolves with its number. */
function open(server: net.Server, address: string, port: number, host: string): Promise<number> {
  return new Promise((resolve, reject) => {
    server.once("error", (error) => reject(listenError(error, address, host, port)));
    server.listen({ host: address, port }, () => {
      server.removeAllListeners("error");
      server.on("error", () => {});
      const actual = server.address();
      resolve(typeof actual === "object" && actual !== null ? actual.port : port);
    });
  });
}

function listenError(error: unknown, address: string, host: string, port: number): ListenError {
  const what = `Cannot listen on ${host.includes(":") ? `[${host}]` : host}:${port}`;
  const of = address === host ? "" : ` on its address ${address}`;
  const code = error instanceof Error && "code" in error ? error.code : undefined;
  switch (code) {
    case "EADDRINUSE":
      return new PortInUseError(
        `${what}: the port is in use${of}`,
        "Stop the program that uses it, or choose another port",
      );
    case "EACCES":
      return new ListenError(`${what}: permission denied`, "Choose a port of 1024 or more");
    case "EADDRNOTAVAIL":
    case "EAFNOSUPPORT":
    case "ENOTFOUND":
    case "EAI_AGAIN":
      return new NoSuchAddressError(
        `${what}: this machine has no such address${of === "" ? "" : `: ${address}`}`,
        "Use 127.0.0.1 for this machine only, or 0.0.0.0 for all its IPv4 addresses",
      );
    default: {
      const why = error instanceof Error ? error.message : String(error);
      return new ListenError(`${what}: ${why}`, "Choose another host or port");
    }
  }
}

/** Whether the connection was lost, which says nothing about the data that was sent on it. */
function isBroken(error: Error): boolean {
  const codes = ["ECONNRESET", "EPIPE", "ETIMEDOUT", "ECONNABORTED"];
  return "code" in error && codes.includes(String(error.code));
}
