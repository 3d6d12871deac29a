/**
 * The HTTP/2 connection of `grpc()` to one address. It replaces the session manager of `@connectrpc/connect-node`, which
 * can't tell a request that was never sent from a lost response, reads certificates only once, and
 * keeps the connection's flow-control window at 64 KiB.
 * @module
 */

import * as http2 from "node:http2";
import { every } from "../../base/every.ts";
import { notConnected, TlsRequiredError } from "../../base/http2-errors.ts";
import { systemClock } from "../../host/clock.ts";
import { NotConnectedError } from "../common/errors.ts";
import { silenceMaxMs } from "../common/retry.ts";
import type { Keys } from "./certificates.ts";
import { notConnectedError } from "./not-connected.ts";

const handshakeMaxMs = 10_000;
const checkIntervalMs = 1_000;
/** Longer than the interval of heartbeats, because some gRPC proxies limit pings. */
const pingAfterMs = 6_000;
/** With the default of 64 KiB, a link with 40 ms of latency would carry less than 2 MB/s. */
const callWindowBytes = 8 << 20;
const connectionWindowBytes = 1 << 30;
/** The runtime rejects new calls while a connection buffers more than this. Its default is one busy call's worth. */
const sessionMemoryMaxMegabytes = 1_024;

interface Session {
  readonly http2: http2.ClientHttp2Session;
  /** Resolves when the server's settings have arrived. No request is sent earlier. */
  readonly ready: Promise<void>;
  readonly calls: Set<http2.ClientHttp2Stream>;
  /** For how long calls have been open without a sign of the server. */
  silentMs: number;
}

export class GrpcConnection {
  readonly authority: string;
  readonly #files: { readonly keys: Keys };
  #session: Session | undefined;

  constructor(address: string, files: { readonly keys: Keys }) {
    this.authority = new URL(address).origin;
    this.#files = files;
  }

  /** @throws {NotConnectedError} The request was not sent. */
  async request(method: string, path: string, headers: http2.OutgoingHttpHeaders): Promise<http2.ClientHttp2Stream> {
    if (this.#session === undefined || isClosed(this.#session.http2)) this.#session = this.#connect();
    const session = this.#session;
    await session.ready;
    if (isClosed(session.http2)) throw new NotConnectedError(`${this.authority} has closed the connection`);
    const stream = session.http2.request({ ...headers, ":method": method, ":path": path });
    session.calls.add(stream);
    stream.once("close", () => session.calls.delete(stream));
    return stream;
  }

  /** Connect calls this to postpone pings. */
  notifyResponseByteRead(): void {
    if (this.#session) this.#session.silentMs = 0;
  }

  /** Closes the connection. The next request opens a new one. */
  close(): void {
    this.#session?.http2.destroy();
  }

  #connect(): Session {
    const session = http2.connect(this.authority, {
      ...this.#files.keys,
      settings: { initialWindowSize: callWindowBytes },
      maxSessionMemory: sessionMemoryMaxMegabytes,
    });
    session.unref();
    const ready = new Promise<void>((resolve, reject) => {
      const timeout = () => fail(new Error(`no handshake within ${handshakeMaxMs / 1_000} s`));
      const timer = systemClock.after(handshakeMaxMs, timeout);
      const rejectWith = (cause: unknown) =>
        reject(notConnectedError(notConnected(this.authority, cause).message, cause));
      // Stays attached: after the handshake, it only disposes of the session, whose calls get the error themselves.
      const fail = (cause?: unknown) => {
        timer.cancel();
        session.destroy();
        rejectWith(cause);
      };
      session.on("error", fail).once("close", fail);
      session.once("goaway", (code) => {
        // The runtime destroys the session itself, and may crash if this listener does.
        if (code === http2.constants.NGHTTP2_INADEQUATE_SECURITY) rejectWith(new TlsRequiredError());
      });
      session.once("remoteSettings", () => {
        timer.cancel();
        if (!isClosed(session)) session.setLocalWindowSize(connectionWindowBytes);
        // A port that requires TLS sends GOAWAY together with its settings.
        setImmediate(resolve);
      });
    });
    const created: Session = { http2: session, ready, calls: new Set(), silentMs: 0 };
    this.#watch(created);
    return created;
  }

  /** Pings a silent server, and fails the calls if it stays silent. A stall of this process counts as one check. */
  #watch(session: Session): void {
    const onHeard = () => {
      session.silentMs = 0;
    };
    const timer = every(systemClock, checkIntervalMs, () => {
      // After GOAWAY, the runtime sends no pings.
      if (session.calls.size === 0 || isClosed(session.http2)) return onHeard();
      session.silentMs += checkIntervalMs;
      if (session.silentMs === pingAfterMs) session.http2.ping((error) => error || onHeard());
      if (session.silentMs < silenceMaxMs) return;
      const error = new Error(`nothing arrived from ${this.authority} for ${silenceMaxMs / 1_000} s`);
      for (const call of session.calls) call.destroy(error);
      session.http2.destroy();
    });
    session.http2.on("ping", onHeard).once("close", () => timer.cancel());
  }
}

/** A session is also closed after the server's GOAWAY, while its open calls continue. */
function isClosed(session: http2.ClientHttp2Session): boolean {
  return session.closed || session.destroyed;
}
