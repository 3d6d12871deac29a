/**
 * The TLS side of a port: performs the handshake on accepted connections, and reports which HTTP version the client
 * chose.
 * @module
 */
import { constants, X509Certificate } from "node:crypto";
import type * as net from "node:net";
import * as tls from "node:tls";
import { Semaphore } from "../base/semaphore.ts";
import type { EventLoop } from "../host/clock.ts";
import type { TlsFiles } from "../host/tls-files.ts";
import { type Authorities, authoritiesOf } from "./authorities.ts";
import { namesIn } from "./certificate-names.ts";
import type { ClientCertificate } from "./exchange.ts";
import type { SecuredConnection } from "./secured-connection.ts";

export interface TlsFrontOptions {
  /** If the files include a CA, clients are asked for a certificate. Clients without a certificate are still served. */
  readonly files: Pick<TlsFiles, "keys" | "onChange">;
  /** Whether connections without TLS are rejected. */
  readonly isRequired: boolean;
  /** If given, the port tracks its open connections with a trusted client certificate in this set. */
  readonly connections?: Set<SecuredConnection> | undefined;
}

/** A connection after its handshake. */
export interface AcceptedTls {
  readonly socket: tls.TLSSocket;
  /** The TCP socket underneath `socket`. */
  readonly accepted: net.Socket;
  readonly isHttp2: boolean;
  readonly certificate: ClientCertificate | undefined;
  /** The port's certificate when the handshake began, in PEM. */
  readonly ownCertificate: string;
}

/** TLS-related reasons why a connection carried no request. */
export type TlsFailure =
  /** The client used no TLS, although the port requires it. */
  | "without_tls"
  /** The client used TLS, but the port has no certificate. */
  | "unexpected_tls"
  /** The client sent an alert that rejects the port's certificate. */
  | "certificate_rejected"
  /**
   * The connection ended in the handshake, or after it without a request. Many clients disconnect like this when they
   * reject the port's certificate. curl does so if the certificate lacks the host name, and Node.js clients do so for
   * any certificate problem.
   */
  | "disconnected"
  | "handshake_failed"
  /** In place of a handshake came a PROXY header that is invalid, or whose sender isn't trusted. */
  | "proxy_header";

/** @param detail The runtime's error message; may be empty. */
export type OnTlsFailure = (reason: TlsFailure, remote: string, detail: string) => void;

const handshakeMaxMs = 30_000;
/**
 * Bun reads five handshake messages in each iteration of the event loop. More handshakes would wait in its queue, where they
 * time out on a busy node, and where one client's burst delays all others.
 */
const handshakesPerIteration = 2;
/** The first byte of a TLS handshake. No version of HTTP begins with it. */
const handshakeByte = 0x16;

/** Whether a client that sent these first bytes wants TLS. */
export function isHandshake(head: Uint8Array): boolean {
  return head[0] === handshakeByte;
}

export class TlsFront {
  readonly isRequired: boolean;
  readonly #files: TlsFrontOptions["files"];
  readonly #server: tls.Server;
  readonly #loop: EventLoop;
  readonly #handshakes = new Semaphore(handshakesPerIteration);
  /** Accepted TCP sockets, by the client's address and port. */
  readonly #accepted = new Map<string, Pick<AcceptedTls, "accepted" | "ownCertificate">>();
  /** Client addresses by accepted socket: after a failed handshake, the runtimes may no longer report them. */
  readonly #remotes = new WeakMap<object, string>();

  /** @param onSecured Called after each successful handshake. */
  constructor(
    { files, isRequired }: TlsFrontOptions,
    onSecured: (connection: AcceptedTls) => void,
    onFailure: OnTlsFailure,
    loop: EventLoop,
  ) {
    this.#loop = loop;
    this.isRequired = isRequired;
    this.#files = files;
    const hasAuthority = files.keys.ca !== undefined;
    // The server only does handshakes: it never listens.
    this.#server = tls.createServer(
      {
        ...contextOf(files),
        ALPNProtocols: ["h2", "http/1.1"],
        handshakeTimeout: handshakeMaxMs,
        requestCert: hasAuthority,
        // Accept clients without a valid certificate: browsers may use a token instead, and health probes need no
        // credential.
        rejectUnauthorized: false,
      },
      (socket) => {
        socket.on("error", () => socket.destroy());
        const begun = this.#accepted.get(addressOf(socket));
        if (begun === undefined) {
          socket.destroy();
          return;
        }
        const certificate = hasAuthority ? certificateOf(socket, authoritiesOf(files.keys)) : undefined;
        onSecured({ socket, ...begun, isHttp2: socket.alpnProtocol === "h2", certificate });
      },
    );
    this.#server.on("tlsClientError", (error, socket) => {
      // `_parent` is the underlying TCP socket. Node.js doesn't document it, but all runtimes have it.
      const accepted: unknown = "_parent" in socket ? socket._parent : undefined;
      const remote = this.#remotes.get(accepted instanceof Object ? accepted : socket) ?? "";
      onFailure(failureOf(error), remote, error.message.split("\n", 1)[0] ?? "");
      socket.destroy();
    });
    files.onChange(() => this.#server.setSecureContext(contextOf(files)));
  }

  /**
   * Performs the handshake. The client's first bytes must still be unread.
   * @param remote The client's address. Addresses are served round robin.
   */
  accept(socket: net.Socket, remote: string): void {
    const address = addressOf(socket);
    this.#accepted.set(address, { accepted: socket, ownCertificate: this.#files.keys.cert });
    this.#remotes.set(socket, remote);
    socket.once("close", () => this.#accepted.delete(address));
    void this.#handshakes.acquire(remote).then(() => {
      if (socket.destroyed) return this.#handshakes.release();
      this.#loop.nextIteration(() => this.#handshakes.release());
      this.#server.emit("connection", socket);
    });
  }
}

function failureOf(error: NodeJS.ErrnoException): TlsFailure {
  const code = error.code ?? "";
  if (code === "ECONNRESET") return "disconnected";
  // Bun can't read the TLS 1.3 alerts of some clients, such as curl, and reports a bad packet length instead.
  const isAlert = /ALERT_(UNKNOWN_CA|(BAD|UNSUPPORTED)_CERTIFICATE|CERTIFICATE_)|BAD_PACKET_LENGTH/.test(code);
  return isAlert ? "certificate_rejected" : "handshake_failed";
}

function contextOf({ keys }: TlsFrontOptions["files"]): tls.SecureContextOptions {
  const { cert, key, ca } = keys;
  const context = { cert, key, minVersion: "TLSv1.2" } as const;
  // No session tickets: a client that resumes a session presents no certificate, so its old certificate would stay in
  // use after a renewal.
  const secureOptions = constants.SSL_OP_NO_TICKET;
  return ca === undefined ? context : { ...context, ...authoritiesOf(keys).tlsOptions, secureOptions };
}

function addressOf({ remoteAddress, remotePort }: net.Socket): string {
  return `${remoteAddress} ${remotePort}`;
}

function certificateOf(socket: tls.TLSSocket, authorities: Authorities): ClientCertificate | undefined {
  const presented = socket.getPeerCertificate(true);
  const { raw } = presented;
  if (raw === undefined) return undefined;
  const { serialNumber, validTo } = new X509Certificate(raw);
  const facts = { ...namesIn(raw), serialNumber };
  if (socket.authorized) return { ...facts, ...authorities.chainOf(presented), problem: undefined };
  return { ...facts, signers: [], expiresMs: Date.parse(validTo), problem: String(socket.authorizationError) };
}
