/**
 * Authenticates peers. A peer needs a certificate that contains a node id and was issued by an authority of the
 * cluster.
 * @module
 */

import { X509Certificate } from "node:crypto";
import type { PeerCertificate } from "node:tls";
import { nodeIdsIn, speaksFor, urisIn } from "../certs/identity.ts";
import { namesIn } from "../http/certificate-names.ts";
import type { ClientCertificate, Exchange } from "../http/exchange.ts";
import { forwardedHeader } from "../protocol/forwarded-headers.ts";
import type { NodeId } from "../raft/types.ts";

/** Whether the access policy blocks a certificate, by its serial number. */
export type IsBlocked = (serialNumber: string) => boolean;

/** The server that this node expects at an address. */
export interface ExpectedServer {
  readonly isBlocked: IsBlocked;
  /** Undefined if only the address is known: then any node is accepted. */
  readonly node?: NodeId | undefined;
  /** Called with the node id in the certificate, or the wildcard `anyNode`. */
  readonly reached?: ((certified: NodeId) => void) | undefined;
}

/** Returns an error if a server is not the expected node. TLS has already verified the issuer of its certificate. */
export function checkPeerServer(
  host: string,
  { raw }: Pick<PeerCertificate, "raw">,
  { isBlocked, node, reached }: ExpectedServer,
): Error | undefined {
  const wrong = (why: string, code = "ERR_TLS_CERT_NOT_PEER") =>
    Object.assign(new Error(`The certificate of ${host} ${why}`), { code });
  // Host names are not compared, because nodes change their addresses.
  const certified = nodeIdOf(namesIn(raw));
  if (certified === undefined) return wrong("is not a node certificate");
  if (isBlocked(new X509Certificate(raw).serialNumber)) return wrong("is blocked by the access policy");
  if (node !== undefined && !speaksFor(certified, node)) {
    return wrong(`belongs to node ${certified}, not to ${node}`, "ERR_TLS_CERT_OTHER_NODE");
  }
  reached?.(certified);
  return undefined;
}

/**
 * Explains why a PEM certificate is not valid for this node, or returns undefined if it is valid. With an invalid
 * certificate, other nodes would reject this node's messages.
 */
export function whyNotOwn(pem: string, node: NodeId): { why: string; todo: string } | undefined {
  const ids = nodeIdsIn(urisIn(namesIn(new X509Certificate(pem).raw).alternativeNames));
  const [id = ""] = ids;
  if (ids.length === 1 && speaksFor(id, node)) return undefined;
  const whose = ids.length === 0 ? "names no node" : `belongs to node ${ids.join(" and ")}`;
  return {
    why: `The certificate of --peer-cert ${whose}, but this is node ${node}`,
    todo: `Create one with "tailrace certs issue peer ${node}"`,
  };
}

/**
 * Explains why a request is not from a node of the cluster. Undefined if it is.
 * @param isRequired Whether each node must have a certificate. Otherwise nodes without TLS are trusted, too.
 */
export function whyNoPeer(exchange: Exchange, isRequired: boolean, isBlocked: IsBlocked): string | undefined {
  const { certificate } = exchange;
  if (certificate === undefined) return isRequired ? "it has no certificate" : undefined;
  if (certificate.problem !== undefined) {
    const hint = /ISSUER|LEAF/.test(certificate.problem)
      ? ". Append any intermediate certificates to the file of --peer-cert, or use a certificate signed by an authority in --peer-ca"
      : "";
    return `its certificate is not trusted (${certificate.problem})${hint}`;
  }
  if (isBlocked(certificate.serialNumber)) return "the access policy blocks its certificate";
  const id = nodeIdOf(certificate);
  if (id === undefined) return "its certificate is not a node certificate";
  const sender = exchange.header(forwardedHeader);
  return sender === undefined || speaksFor(id, sender)
    ? undefined
    : `the certificate of node ${id} is not valid for ${sender}`;
}

/** The node id in a certificate, or the wildcard `anyNode`. */
export function nodeIdOf({ alternativeNames }: Pick<ClientCertificate, "alternativeNames">): string | undefined {
  const ids = nodeIdsIn(urisIn(alternativeNames));
  return ids.length === 1 ? ids[0] : undefined;
}
