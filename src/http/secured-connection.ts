import type * as tls from "node:tls";
import type { Clock } from "../host/clock.ts";

/** A TLS connection, of a client or a server. */
export interface SecuredConnection {
  /** The certificate of the other end, with its issuers. */
  readonly certificate: tls.DetailedPeerCertificate;
  /** The certificate that this end presented, in PEM. */
  readonly ownCertificate: string | undefined;
  /** Further requests use a new connection. This connection closes after its last call, or after `graceMs`. */
  close(graceMs: number): void;
}

interface Tracking {
  readonly connections: Set<SecuredConnection>;
  readonly ownCertificate: string | undefined;
  readonly clock: Clock;
  /** Closes the connection after its open calls have ended. */
  drain(): void;
}

/** Keeps a connection in `connections` for as long as it is open. */
export function trackConnection(socket: tls.TLSSocket, { connections, ownCertificate, clock, drain }: Tracking): void {
  let closesAtMs = Number.POSITIVE_INFINITY;
  const connection: SecuredConnection = {
    certificate: socket.getPeerCertificate(true),
    ownCertificate,
    close(graceMs) {
      if (clock.monotonicMs() + graceMs >= closesAtMs) return;
      closesAtMs = clock.monotonicMs() + graceMs;
      drain();
      const timer = clock.after(graceMs, () => socket.destroy());
      socket.once("close", () => timer.cancel());
    },
  };
  connections.add(connection);
  socket.once("close", () => connections.delete(connection));
}
