/**
 * Builds the notices that tell an operator about problems with certificates, keys and authentication.
 * @module
 */
import type { IssuerKeys } from "../../../access/jwt.ts";
import type { KeySetStatus } from "../../../access/key-set.ts";
import type { TlsFiles, Validity } from "../../../host/tls-files.ts";
import type { Notice } from "../../../model/notice.ts";

/** The command-line flag that names a certificate's file, written as a metric label value. */
export type CertificateName = "tls_cert" | "client_ca" | "peer_cert" | "peer_ca";

/** A certificate in use. For a file with several authorities, this is the authority that expires next. */
export interface UsedCertificate extends Validity {
  readonly name: CertificateName;
  readonly path: string;
}

/** How long before a certificate expires the warning begins. */
const expiryWarningMs = 21 * 86_400_000;
/**
 * Short-lived certificates are renewed late, so their warning begins when only this share of their lifetime is left.
 */
const expiryWarningShare = 0.2;
/** Limit on the ignored keys that a notice names. */
const ignoredKeysMax = 3;

type Files = Pick<TlsFiles, "paths" | "validity" | "authorities">;
type KeyFiles = Pick<TlsFiles, "paths" | "exposedKeys">;

export function certificatesOf(
  ports: { readonly clients: Files | undefined; readonly peers: Files | undefined },
  nowMs: number,
): readonly UsedCertificate[] {
  const of = (files: Files | undefined, cert: CertificateName, ca: CertificateName): UsedCertificate[] => {
    if (files === undefined) return [];
    const { paths, validity, authorities } = files;
    const own = { name: cert, path: paths.cert, ...validity };
    const next = nextToExpire(authorities, nowMs);
    return next === undefined ? [own] : [own, { name: ca, path: paths.ca ?? "", ...next }];
  };
  return [...of(ports.clients, "tls_cert", "client_ca"), ...of(ports.peers, "peer_cert", "peer_ca")];
}

/** Notices about private keys that may have leaked. */
export function exposedKeyNotices(ports: {
  readonly clients: KeyFiles | undefined;
  readonly peers: KeyFiles | undefined;
}): readonly Notice[] {
  const notices: Notice[] = [];
  const check = (files: KeyFiles | undefined, key: string, ca: string) => {
    if (files?.exposedKeys.isReadable) {
      notices.push({
        kind: `${key}_readable`,
        severity: "warning",
        what: `every user of this machine can read the private key in ${files.paths.key} (--${key.replace("_", "-")})`,
        todo: `Run "chmod 600 ${files.paths.key}". The file must belong to the user that runs the node`,
      });
    }
    if (files?.exposedKeys.isInCa) {
      notices.push({
        kind: `${ca}_has_key`,
        severity: "warning",
        what:
          `${files.paths.ca} (--${ca.replace("_", "-")}) has a private key. ` +
          "If it is the authority's key, anyone who reads it can issue certificates",
        todo: "Leave only certificates in the file, and replace the authority if others could have read its key",
      });
    }
  };
  check(ports.clients, "tls_key", "client_ca");
  check(ports.peers, "peer_key", "peer_ca");
  return notices;
}

/** Skips expired authorities unless all have expired: an expired authority is harmless if its successor is present. */
function nextToExpire(authorities: readonly Validity[], nowMs: number): Validity | undefined {
  const inOrder = authorities.toSorted((a, b) => a.endMs - b.endMs);
  return inOrder.find(({ endMs }) => endMs > nowMs) ?? inOrder.at(-1);
}

export function certificateNotice(certificate: UsedCertificate, nowMs: number): Notice | undefined {
  const { name, path, beginMs, endMs } = certificate;
  const isAuthority = name === "client_ca" || name === "peer_ca";
  const which = `the ${isAuthority ? "authority" : "certificate"} in ${path} (--${name.replace("_", "-")})`;
  const effect = isAuthority ? "certificates that it issued are rejected" : "clients or peers reject it";
  const todo = isAuthority
    ? 'Replace the authority: see "Move to another authority" in docs/reference/certificates.md'
    : `Renew it, for example with "tailrace certs renew ${path}"`;
  if (beginMs > nowMs) {
    const what = `${which} is not valid before ${timeOf(beginMs)}: ${effect}`;
    return { kind: `${name}_not_yet_valid`, severity: "problem", what, todo: "Check the clock of this machine" };
  }
  if (endMs <= nowMs) {
    const what = `${which} expired at ${timeOf(endMs)}: ${effect}`;
    return { kind: `${name}_expired`, severity: "problem", what, todo };
  }
  const warningMs = Math.min(expiryWarningMs, (endMs - beginMs) * expiryWarningShare);
  if (endMs - nowMs > warningMs) return undefined;
  return { kind: `${name}_expires`, severity: "warning", what: `${which} expires at ${timeOf(endMs)}`, todo };
}

type IssuersKeySet = KeySetStatus & Pick<IssuerKeys, "issuers">;

/** Notices are told apart by their kind, so those of further key sets are numbered. */
export function keySetNotices(statuses: readonly IssuersKeySet[]): readonly Notice[] {
  return statuses.flatMap((status, at) =>
    [keySetNotice(status), sharedKeysNotice(status)]
      .filter((notice) => notice !== undefined)
      .map((notice) => (at === 0 ? notice : { ...notice, kind: `${notice.kind}_${at + 1}` })),
  );
}

export function keySetNotice(status: KeySetStatus): Notice | undefined {
  const { source, keys, hasPrivateKeys, failure, isUsable } = status;
  if (failure !== undefined) {
    const effect = isUsable ? "the earlier keys stay in use" : "all tokens are rejected";
    return {
      kind: "jwt_keys_unreadable",
      severity: isUsable ? "warning" : "problem",
      what: `the key set ${source} (--jwt-keys) can't be used: ${failure}. Until this is fixed, ${effect}`,
      todo: "Check that this machine can read it, and that it is a valid key set",
    };
  }
  if (!isUsable) return undefined;
  if (keys > 0) {
    if (!hasPrivateKeys) return undefined;
    return {
      kind: "jwt_keys_private",
      severity: "warning",
      what: `the key set ${source} (--jwt-keys) has private keys, so anyone who reads it can sign tokens`,
      todo: "Leave only public keys in it, and replace the private ones if others could read them",
    };
  }
  return {
    kind: "jwt_keys_missing",
    severity: "problem",
    what: `the key set ${source} (--jwt-keys) ${withoutKeys(status)}`,
    todo: "Set --jwt-keys to a file or URL with the issuer's public keys (JWKS)",
  };
}

function sharedKeysNotice(status: IssuersKeySet): Notice | undefined {
  const { size } = new Set(status.issuers);
  if (size === 1) return undefined;
  return {
    kind: "jwt_keys_shared",
    severity: "warning",
    what: `${size} issuers share the key set ${status.source} (--jwt-keys), so each of them can sign tokens for the others`,
    todo: "Give each issuer its own key set: --jwt-issuer-keys ISSUER=KEYS,ISSUER=KEYS",
  };
}

/** Completes a sentence about a key set without usable keys. */
export function withoutKeys({ ignored }: KeySetStatus): string {
  const why = ignored.slice(0, ignoredKeysMax).join("; ");
  return `has no key that can check tokens${why === "" ? "" : `: ${why}`}`;
}

/** For a node that enforces an access policy, but was started without any way to identify callers. */
export const callersUnknown: Notice = {
  kind: "callers_unknown",
  severity: "problem",
  what:
    "every caller counts as anonymous to the access policy, because the node was started without --client-ca and " +
    "--jwt-keys",
  todo:
    "Start the node with --tls-cert, --tls-key and --client-ca, or with --jwt-keys. Use the authorities and key " +
    "sets of the other nodes or, after a restore, of the cluster that was backed up",
};

function timeOf(ms: number): string {
  return `${new Date(ms).toISOString().slice(0, 16)}Z`;
}
