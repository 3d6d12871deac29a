/**
 * Applies blocks, expiry, renewals and changes of authorities to the open connections between nodes, in both
 * directions. A handshake checks certificates only once, and these connections can stay open for years.
 * @module
 */

import { X509Certificate } from "node:crypto";
import { every } from "../base/every.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { TlsFiles } from "../host/tls-files.ts";
import { authoritiesOf, type Chain } from "../http/authorities.ts";
import { namesIn } from "../http/certificate-names.ts";
import type { SecuredConnection } from "../http/secured-connection.ts";
import type { NodeId } from "../raft/types.ts";
import { type IsBlocked, nodeIdOf } from "./peer-certificate.ts";

const checkIntervalMs = 1_000;
/**
 * Grace period for open calls on a connection that is no longer trusted. One of these calls may carry the very policy
 * change that blocks the node.
 */
const untrustedCallsMaxMs = 500;
/** Grace period for open calls on a connection that was made before this node's certificate was renewed. */
const renewedCallsMaxMs = 10_000;

export interface CertificateWatchOptions {
  readonly files: Pick<TlsFiles, "keys" | "onChange">;
  readonly isBlocked: IsBlocked;
  readonly clock: Clock;
}

export class CertificateWatch {
  /** The port and the clients add their connections to this set. */
  readonly connections = new Set<SecuredConnection>();
  readonly #options: CertificateWatchOptions;
  readonly #chains = new WeakMap<SecuredConnection, Chain>();
  #own: X509Certificate;
  #timer: Timer | undefined;

  constructor(options: CertificateWatchOptions) {
    const { files } = options;
    this.#options = options;
    this.#own = new X509Certificate(files.keys.cert);
    files.onChange(() => {
      this.#own = new X509Certificate(files.keys.cert);
      this.check();
    });
  }

  /** Checks all connections periodically, until `stop`. */
  start(): void {
    this.#timer = every(this.#options.clock, checkIntervalMs, () => this.check());
  }

  stop(): void {
    this.#timer?.cancel();
  }

  check(): void {
    const { files, isBlocked, clock } = this.#options;
    const nowMs = clock.nowMicros() / 1_000;
    // The other nodes can't enforce this on connections that were made with an earlier certificate.
    const isOwnValid = !isBlocked(this.#own.serialNumber) && nowMs < Date.parse(this.#own.validTo);
    const authorities = authoritiesOf(files.keys);
    for (const connection of [...this.connections]) {
      const { certificate, ownCertificate } = connection;
      const chain = this.#chains.get(connection) ?? authorities.chainOf(certificate);
      this.#chains.set(connection, chain);
      const isTrusted =
        nowMs < chain.expiresMs && authorities.hasAny(chain.signers) && !isBlocked(certificate.serialNumber);
      if (!isOwnValid || !isTrusted) connection.close(untrustedCallsMaxMs);
      else if (ownCertificate !== files.keys.cert) connection.close(renewedCallsMaxMs);
    }
  }

  /** Closes the connections with a node, whichever of its certificates they were made with. */
  closeAllWith(node: NodeId): void {
    for (const { certificate, close } of [...this.connections]) {
      if (nodeIdOf(namesIn(certificate.raw)) === node) close(untrustedCallsMaxMs);
    }
  }
}
