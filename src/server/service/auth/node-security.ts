/**
 * Reports the node's security problems to the operator: in the log, in `tailrace cluster status` and in metrics.
 * @module
 */
import type { Logger } from "pino";
import type { Registry } from "prom-client";
import type { JwtVerifier } from "../../../access/jwt.ts";
import { serialNumberOf } from "../../../access/serial-number.ts";
import { isLoopback } from "../../../base/loopback.ts";
import type { Clock } from "../../../host/clock.ts";
import type { TlsFiles } from "../../../host/tls-files.ts";
import { type Exposure, exposuresOf, exposureWords, type Openness, type TlsUse } from "../../../model/exposure.ts";
import type { Notice } from "../../../model/notice.ts";
import type { ClusterView, SecurityReport } from "../../../routing/cluster-view.ts";
import {
  registerCertificateMetric,
  registerExposureMetric,
  registerKeySetMetrics,
} from "../metrics/process-metrics.ts";
import { NoticeWatch } from "./notice-watch.ts";
import type { Permissions } from "./permissions.ts";
import {
  callersUnknown,
  certificateNotice,
  certificatesOf,
  exposedKeyNotices,
  keySetNotices,
  type UsedCertificate,
} from "./security-notices.ts";

export interface OpenPort {
  /** The IP addresses that the port listens on. For the peer port, the configured host, which may be a name. */
  readonly addresses: readonly string[];
  /** Undefined without a certificate. */
  readonly tls: { readonly files: TlsFiles; readonly isRequired: boolean } | undefined;
}

export interface NodeSecurityOptions {
  readonly clients: OpenPort;
  /** Undefined for a standalone node. */
  readonly peers: OpenPort | undefined;
  /** Whether proxies terminate TLS. */
  readonly hasProxies: boolean;
  /** Whether proxies forward TCP, so that other machines can reach even a port on loopback. */
  readonly hasTcpProxies: boolean;
  readonly tokens: JwtVerifier | undefined;
  readonly permissions: Permissions;
  readonly accepted: Openness["accepted"];
  readonly clock: Clock;
  readonly logger: Logger;
}

export class NodeSecurity {
  readonly #options: NodeSecurityOptions;
  readonly #watch: NoticeWatch;
  #isPolicyKnown = false;

  constructor(options: NodeSecurityOptions, registry: Registry) {
    this.#options = options;
    const { tokens, clock, logger } = options;
    registerExposureMetric(registry, () => this.#exposures.length);
    registerCertificateMetric(registry, () => this.#certificates);
    if (tokens !== undefined) registerKeySetMetrics(registry, () => tokens.keySetStatuses);
    const notices = () => [...(this.#isPolicyKnown ? this.#exposures.map(noticeOf) : []), ...this.#notices];
    this.#watch = new NoticeWatch({ clock, logger, notices });
  }

  get report(): SecurityReport {
    const { clients, peers } = this.#options;
    return {
      exposures: this.#exposures,
      notices: this.#notices,
      peerSerialNumber: peers?.tls && serialNumberOf(peers.tls.files.serialNumber),
      takesClientCertificates: clients.tls?.files.keys.ca !== undefined,
    };
  }

  /**
   * Warns if nobody can administer the cluster: no node accepts client certificates, and no rule of the policy lets a
   * caller with a token administer.
   */
  async checkAdministrators(cluster: Pick<ClusterView, "describe">): Promise<void> {
    const { tokens, permissions, logger } = this.#options;
    if (tokens === undefined || permissions.namesAdministrators) return;
    // This can fail while the node is stopping.
    const servers = (await cluster.describe(0, { isDiscovery: true }).catch(() => undefined))?.servers ?? [];
    // Don't warn if any node fails to respond, because that node might accept client certificates.
    if (!servers.every(({ health }) => health?.takesClientCertificates === false)) return;
    logger.warn(
      "Nobody can administer the cluster: the access policy names no administrators, and no node accepts client " +
        "certificates. Restart at least one node with --tls-cert, --tls-key and --client-ca",
    );
  }

  /**
   * Called once the node knows whether an access policy exists. Until then, the node can't tell what anonymous callers
   * may do, so it logs no exposures (ways in which the node is open to anyone who can reach its ports).
   */
  policyKnown(): void {
    this.#isPolicyKnown = true;
    this.#watch.check();
  }

  close(): void {
    this.#watch.stop();
  }

  get #knowsCallers(): boolean {
    const { clients, tokens } = this.#options;
    return tokens !== undefined || clients.tls?.files.keys.ca !== undefined;
  }

  get #exposures(): readonly Exposure[] {
    const { clients, peers, permissions, hasProxies, accepted } = this.#options;
    return exposuresOf({
      clients: {
        isReachable: isReachable(clients) || hasProxies || this.#options.hasTcpProxies,
        // If the node has no certificate, its proxies terminate TLS.
        tls: clients.tls === undefined && hasProxies ? "required" : tlsUseOf(clients),
        knowsCallers: this.#knowsCallers,
        anonymousMay: permissions.anonymousMay,
      },
      peers: peers && { isReachable: isReachable(peers), tls: tlsUseOf(peers) },
      accepted,
    });
  }

  get #notices(): readonly Notice[] {
    const { clients, peers, tokens, permissions, clock } = this.#options;
    const nowMs = clock.nowMicros() / 1_000;
    const { anonymousMay } = permissions;
    const isLockedOut = anonymousMay !== undefined && !this.#knowsCallers && !anonymousMay.includes("administer");
    return [
      ...this.#certificates.map((certificate) => certificateNotice(certificate, nowMs)),
      ...exposedKeyNotices({ clients: clients.tls?.files, peers: peers?.tls?.files }),
      ...keySetNotices(tokens?.keySetStatuses ?? []),
      isLockedOut ? callersUnknown : undefined,
      // Anonymous callers that may also configure streams have a warning of their own.
      anonymousMay?.includes("read") && !anonymousMay.includes("configure") ? anonymousRead : undefined,
    ].filter((notice) => notice !== undefined);
  }

  get #certificates(): readonly UsedCertificate[] {
    const { clients, peers, clock } = this.#options;
    return certificatesOf({ clients: clients.tls?.files, peers: peers?.tls?.files }, clock.nowMicros() / 1_000);
  }
}

const anonymousRead: Notice = {
  kind: "anonymous_read",
  severity: "warning",
  what: 'the access policy grants "read" to anonymous, so anyone may move cursors and take the records of groups',
  todo: 'Grant "view" instead, which only reads records',
};

function noticeOf(exposure: Exposure): Notice {
  return { kind: exposure, severity: "warning", ...exposureWords[exposure] };
}

function isReachable({ addresses }: OpenPort): boolean {
  return !addresses.every(isLoopback);
}

function tlsUseOf({ tls }: OpenPort): TlsUse {
  if (tls === undefined) return "none";
  return tls.isRequired ? "required" : "optional";
}
