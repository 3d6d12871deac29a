/**
 * An HTTP/2 connection of `node:http2` to a node, with or without TLS, which reconnects. connect-node's own manager
 * hides its session, so the windows can't be widened, and it stays on a dead connection.
 * - A request is sent only after the server has shown that it speaks HTTP/2, so a request that fails earlier had
 *   no effect.
 * - The windows are 8 MiB: with the usual 64 KiB a link of 40 ms carries 1 MB/s.
 * - A connection that answers no ping is destroyed, and all calls on it fail.
 * @module
 */
import http2 from "node:http2";
import type { Socket } from "node:net";
import type { SecureContextOptions } from "node:tls";
import { ClosedAfterTlsError, NotReachedError, notConnected, TlsRequiredError } from "../../src/base/http2-errors.ts";
import { codeOf } from "../../src/host/system-errors.ts";

/** Makes the error for a request that could not be sent. */
export type NotReached = (message: string, isRefused: boolean, cause: unknown) => Error;

/** Time limit for the server's first HTTP/2 settings. */
const connectMaxMs = 10_000;
/** Interval between pings. */
const pingIntervalMs = 5_000;
const windowBytes = 8 << 20;
/** The HTTP/2 error code INADEQUATE_SECURITY. */
const inadequateSecurity = 0xc;
/** Node cancels further pings while 10 are unacknowledged. */
const openPingsMax = 2;

/** A session manager for connect-node. */
export class Http2Session {
  readonly authority: string;
  readonly #notReached: NotReached;
  readonly #readTls: () => Promise<SecureContextOptions>;
  readonly #silenceMaxMs: number;
  /** The TLS options of the last connection. */
  #tls: SecureContextOptions | undefined;
  #session: Promise<http2.ClientHttp2Session> | undefined;

  /**
   * @param authority Scheme, host and port.
   * @param tls The client's certificate, and the authorities that it trusts; or a function that reads them for each
   * connection.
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
    // A session that got GOAWAY meanwhile accepts no more requests.
    if (session.closed || session.destroyed) {
      if (this.#session === opened) this.#session = undefined;
      opened = this.#open();
      session = await opened;
    }
    // Set explicitly, because Deno omits the brackets of an IPv6 address.
    const { host } = new URL(this.authority);
    return session.request({ ...headers, ":method": method, ":path": path, ":authority": host }, options);
  }

  notifyResponseByteRead(): void {}

  /** Makes the next request open a new connection. Open calls finish on the old one. */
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
      // Keep the previous options: a certificate and its key don't match for a moment while they are being replaced.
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
    // This listener stays for the lifetime of the session: an error without a listener would end the process.
    session.on("error", (error) => {
      failure ??= error;
    });
    session.once("connect", (_, socket: Socket | undefined) => {
      hasConnected = true;
      // A server rejects a client's certificate after the handshake. A runtime may report that only on the socket.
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

/** Whether the server has closed the connection without an error. */
function isClosing(failure: unknown): boolean {
  return failure === undefined || codeOf(failure) === "ECONNRESET";
}

function keepAlive(session: http2.ClientHttp2Session, silenceMaxMs: number): void {
  let missed = 0;
  const timer = setInterval(() => {
    // A ping would throw between the end of the session and its `close` event.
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
      // On Deno, a session that is being torn down throws. That is harmless.
      session.destroy();
    }
  }, pingIntervalMs);
  timer.unref();
  session.once("close", () => clearInterval(timer));
}

const isDeno = "Deno" in globalThis;

/**
 * Ends a session and all its calls at once. On Deno (2.9), destroying a session with requests in flight corrupts memory
 * and eventually crashes the process. So there the socket is destroyed, and the session follows.
 * @param why The error for the open calls. Without one, Node doesn't fail calls that await their response.
 */
function drop(session: http2.ClientHttp2Session, why?: Error): void {
  if (session.destroyed) return;
  if (isDeno) session.socket.destroy();
  else session.destroy("Bun" in globalThis ? undefined : why);
}
