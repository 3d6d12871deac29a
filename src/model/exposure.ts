/**
 * Ways in which a node is open to anyone who can reach its ports. An exposed node still starts, because flags from
 * earlier releases must keep working. It warns until the operator declares the exposure intentional.
 * @module
 */

export type Exposure =
  | "clients_without_tls"
  | "clients_tls_optional"
  | "clients_without_authentication"
  | "anonymous_administrators"
  | "anonymous_changes"
  | "peers_without_certificates"
  | "peer_certificates_optional";

/** Whether connections to a port must use TLS. */
export type TlsUse = "none" | "optional" | "required";

/** The configuration that determines a node's exposures. */
export interface Openness {
  readonly clients: OpenClientPort;
  /** Undefined for a standalone node. */
  readonly peers: { readonly isReachable: boolean; readonly tls: TlsUse } | undefined;
  readonly accepted: AcceptedExposure;
}

export interface OpenClientPort {
  /** Whether other machines can reach the port, directly or through a proxy. */
  readonly isReachable: boolean;
  readonly tls: TlsUse;
  /** Whether the node is configured to authenticate callers. */
  readonly knowsCallers: boolean;
  /** Operations that the access policy grants to callers without a credential. Undefined if there is no policy. */
  readonly anonymousMay: readonly string[] | undefined;
}

/**
 * Exposures that the operator declared intentional. A peer port without certificates counts as intentional only if
 * both fields are true.
 */
export interface AcceptedExposure {
  readonly noTls: boolean;
  readonly noAuthentication: boolean;
}

export function exposuresOf({ clients, peers, accepted }: Openness): readonly Exposure[] {
  const exposures: Exposure[] = [];
  if (clients.isReachable) {
    if (clients.tls === "none" && !accepted.noTls) exposures.push("clients_without_tls");
    if (clients.tls === "optional" && !accepted.noTls) exposures.push("clients_tls_optional");
  }
  if (!accepted.noAuthentication) exposures.push(...anonymousExposures(clients));
  if (peers?.isReachable && !(accepted.noTls && accepted.noAuthentication)) {
    if (peers.tls === "none") exposures.push("peers_without_certificates");
    if (peers.tls === "optional") exposures.push("peer_certificates_optional");
  }
  return exposures;
}

function anonymousExposures({ isReachable, knowsCallers, anonymousMay }: OpenClientPort): readonly Exposure[] {
  // Skip a loopback-only port, unless the node is configured to authenticate callers: then it isn't meant to be open.
  if (!isReachable && !knowsCallers) return [];
  if (anonymousMay === undefined) return knowsCallers ? [] : ["clients_without_authentication"];
  if (anonymousMay.includes("administer")) return ["anonymous_administrators"];
  return anonymousMay.includes("configure") || anonymousMay.includes("delete") ? ["anonymous_changes"] : [];
}

const secure = 'Run "tailrace certs init": it prints how to start a node with certificates';
const requireTls = "Remove --tls-mode optional once all clients and nodes have certificates";

/**
 * The text that operators see for each exposure. `what` describes it in a lower-case clause, and `todo` is the hint.
 */
export const exposureWords: Readonly<Record<Exposure, { readonly what: string; readonly todo: string }>> = {
  clients_without_tls: {
    what: "clients connect without TLS, so anyone on the network can read and change what they send",
    todo: `${secure}. If this is intended, add --insecure-no-tls`,
  },
  clients_tls_optional: {
    what: "clients may connect without TLS",
    todo: `${requireTls}. If this is intended, add --insecure-no-tls`,
  },
  clients_without_authentication: {
    what: "anyone who can reach the API port can read, write and delete all streams",
    todo: `${secure}. If this is intended, add --insecure-no-authentication`,
  },
  anonymous_administrators: {
    what: "callers without a credential can change the access policy",
    todo: 'Run "tailrace acl remove anonymous administer". If this is intended, add --insecure-no-authentication',
  },
  anonymous_changes: {
    what: "callers without a credential can delete streams, or change their settings",
    todo: 'Run "tailrace acl remove anonymous configure,delete". If this is intended, add --insecure-no-authentication',
  },
  peers_without_certificates: {
    what: "anyone who can reach the peer port can act as a node of the cluster",
    todo: `${secure}. If this is intended, add --insecure-no-tls and --insecure-no-authentication`,
  },
  peer_certificates_optional: {
    what: "anyone who can reach the peer port can act as a node of the cluster, because nodes may connect without TLS",
    todo: `${requireTls}. If this is intended, add --insecure-no-tls and --insecure-no-authentication`,
  },
};
