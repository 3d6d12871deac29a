/**
 * The command line's HTTP/2 connection to a node, with TLS or without, made again when it is gone. connect-node's own manager keeps
 * its session to itself, so the windows can't be widened, and it stays on a dead connection; both cost more than these lines.
 * - A request leaves only when the other side has shown that it speaks HTTP/2, so a failure before that is surely
 *   without effect.
 * - The windows are 8 MiB: with the usual 64 KiB a link of 40 ms carries 1 MB/s.
 * - A connection that answers no ping is destroyed, and all calls on it fail.
 * @module
 */
import http2 from "node:http2";
import type { Socket } from "node:net";
import type { SecureContextOptions } from "node:tls";
import { ClosedAfterTlsError, NotReachedError, notConnected, TlsRequiredError } from "../../src/base/http2-errors.ts";
import { codeOf } from "../../src/host/system-errors.ts";

/** Makes the error of a request that could not leave. */
export type NotReached = (message: string, isRefused: boolean, cause: unknown) => Error;

/** How long it may take until the other side speaks HTTP/2. */
const connectMaxMs = 10_000;
/** How often it is asked for a sign of life. */
const pingIntervalMs = 5_000;
const windowBytes = 8 << 20;
/** An error code of HTTP/2. */
const inadequateSecurity = 0xc;
/** Node cancels pings beyond 10 that have no answer. */
const openPingsMax = 2;

/** See the module's description. A session manager as connect-node takes it. */
export class Http2Session {
  readonly authority: string;
  readonly #notReached: NotReached;
  readonly #readTls: () => Promise<SecureContextOptions>;
  readonly #silenceMaxMs: number;
  /** Of the last connection. */
  #tls: SecureContextOptions | undefined;
  #session: Promise<http2.ClientHttp2Session> | undefined;

  /**
   * @param authority Scheme, host and port.
   * @param tls The client's certificate, and the authorities that it trusts; or a function that reads them for each connection.
   * @param silenceMaxMs How long pings may stay unanswered before the connection counts as dead.
   */
  constructor(
    authority: string,
    notReached: NotReached = (message, isRefused, cause) => new NotReachedError(message, isRefused, cause),
    tls: SecureContextOptions | (() => Promise<SecureContextOptions>) = {},
    silenceMaxMs = 2 * pingIntervalMs,
  ) {
    this.#silenceMaxMs = silenceMaxMs;
    this.authority = authority;
    this.#readTls = typeof tls === "function" ? tls : async () => tls;
    this.#notReached = notReached;
  }

  async request(method: string, path: string, headers: http2.OutgoingHttpHeaders, options: object) {
    let opened = this.#open();
    let session = await opened;
    // One that got GOAWAY meanwhile takes no more requests.
    if (session.closed || session.destroyed) {
      if (this.#session === opened) this.#session = undefined;
      opened = this.#open();
      session = await opened;
    }
    // Said by hand, since Deno leaves out the brackets of IPv6.
    const { host } = new URL(this.authority);
    return session.request({ ...headers, ":method": method, ":path": path, ":authority": host }, options);
  }

  notifyResponseByteRead(): void {}

  /** Has the next request open a new connection. Open calls end on the old one. */
  renew(): void {
    this.#session?.then((session) => session.close()).catch(() => {});
    this.#session = undefined;
  }

  /** Ends the connection at once, with all calls on it. */
  close(): void {
    this.#session?.then(drop).catch(() => {});
    this.#session = undefined;
  }

  #open(): Promise<http2.ClientHttp2Session> {
    this.#session ??= this.#connect().catch((error: unknown) => {
      this.#session = undefined;
      throw error;
    });
    return this.#session;
  }

  async #connect(): Promise<http2.ClientHttp2Session> {
    try {
      this.#tls = await this.#readTls();
    } catch (error) {
      // Files that are being replaced don't fit together for a moment.
      if (this.#tls === undefined) throw error;
    }
    return await connect(this.authority, this.#tls, this.#notReached, this.#silenceMaxMs);
  }
}

function connect(
  authority: string,
  tls: SecureContextOptions,
  notReached: NotReached,
  silenceMaxMs: number,
): Promise<http2.ClientHttp2Session> {
  return new Promise((resolve, reject) => {
    const session = http2.connect(authority, { ...tls, settings: { initialWindowSize: windowBytes } });
    let failure: unknown;
    let hasConnected = false;
    let isReady = false;
    const fail = () => {
      if (isReady) return;
      clearTimeout(timer);
      drop(session);
      const wasRejected = hasConnected && authority.startsWith("https:") && isClosing(failure);
      const why = wasRejected ? new ClosedAfterTlsError() : failure;
      const { message, isRefused } = notConnected(authority, why);
      reject(notReached(message, isRefused, why));
    };
    const timer = setTimeout(() => {
      failure ??= new Error(`no answer within ${connectMaxMs / 1000} s`);
      fail();
    }, connectMaxMs);
    // Stays for the whole life of the session: an error without a listener would end the process.
    session.on("error", (error) => {
      failure ??= error;
    });
    session.once("connect", (_, socket: Socket | undefined) => {
      hasConnected = true;
      // A server rejects a client's certificate after the handshake. On Node (20) the session then neither fails nor closes.
      socket?.once("error", (error) => {
        if (isReady) return;
        failure ??= error;
        socket.destroy();
        fail();
      });
      if (!session.destroyed) session.setLocalWindowSize(windowBytes);
    });
    session.on("goaway", (code, _, reason) => {
      if (code === inadequateSecurity && reason) failure = new TlsRequiredError(Buffer.from(reason).toString());
    });
    session.once("remoteSettings", () => {
      clearTimeout(timer);
      // A server that rejects the connection says so right after its settings.
      setImmediate(() => {
        if (failure !== undefined) return fail();
        isReady = true;
        keepAlive(session, silenceMaxMs);
        resolve(session);
      });
    });
    session.once("close", fail);
  });
}

/** Whether the other side has ended the connection without a word. */
function isClosing(failure: unknown): boolean {
  return failure === undefined || codeOf(failure) === "ECONNRESET";
}

function keepAlive(session: http2.ClientHttp2Session, silenceMaxMs: number): void {
  let missed = 0;
  const timer = setInterval(() => {
    // Between its end and the word of it a ping would throw.
    if (session.destroyed) return;
    if (missed * pingIntervalMs >= silenceMaxMs) {
      const message = `no answer to pings for ${silenceMaxMs / 1000} s`;
      return drop(session, Object.assign(new Error(message), { code: "ETIMEDOUT" }));
    }
    if (++missed > openPingsMax) return;
    try {
      session.ping((error) => {
        if (!error) missed = 0;
      });
    } catch {
      // On Deno one that is being torn down throws: nothing comes of it any more.
      session.destroy();
    }
  }, pingIntervalMs);
  timer.unref();
  session.once("close", () => clearInterval(timer));
}

const isDeno = "Deno" in globalThis;

/**
 * Ends a session at once, with all calls on it. On Deno (2.9) one that is destroyed while requests are on their way corrupts the
 * memory of the process, which ends by it sooner or later: there its socket is destroyed, and the session follows.
 * @param why Node ends calls that wait for their answer only if it is given an error.
 */
function drop(session: http2.ClientHttp2Session, why?: Error): void {
  if (session.destroyed) return;
  if (isDeno) session.socket.destroy();
  else session.destroy("Bun" in globalThis ? undefined : why);
}
