/**
 * A certificate identifies its holder by URIs in its subject alternative names. A URI names either a role or a node id.
 * A certificate with a node id belongs to a peer. This module loads no X.509 library, so that servers can use it
 * cheaply.
 * @module
 */

/** The holder of this role may do everything, without any rule in the policy. */
export const administratorRole = "admin";

/** A wildcard node id: the certificate is valid for every node of the cluster, including future ones. */
export const anyNode = "*";

const nodePrefix = "tailrace://node/";
const rolePrefix = "tailrace://role/";

export function nodeUri(nodeId: string): string {
  return nodePrefix + nodeId;
}

export function roleUri(role: string): string {
  return rolePrefix + role;
}

/** The node ids that the URIs name, which may include `anyNode`. A peer certificate has exactly one node id. */
export function nodeIdsIn(uris: readonly string[]): readonly string[] {
  return namesAfter(nodePrefix, uris).filter((name) => name === anyNode || isRoleName(name));
}

/** Whether a certificate issued for the node id `certified` is valid for `node`. */
export function speaksFor(certified: string, node: string): boolean {
  return certified === anyNode || certified === node;
}

/** The names in a certificate, as `namesIn()` returns them. */
interface Names {
  readonly commonName: string;
  readonly whyUnclear?: string;
  readonly alternativeNames: readonly string[];
}

/** The subject under which the access policy knows the holder of a client certificate. */
export function subjectNameOf(names: Names): string {
  return `cert:${nameOf(names)}`;
}

/** Why a certificate can't identify a client. Undefined if it can. */
export function whyNoClient(names: Names): string | undefined {
  const uris = urisIn(names.alternativeNames);
  if (nodeIdsIn(uris).length > 0) return "the certificate is a peer certificate, which is valid only between nodes";
  if (names.whyUnclear !== undefined) return `the certificate ${names.whyUnclear}`;
  if (nameOf(names) !== "" || rolesIn(uris).length > 0) return undefined;
  if (names.commonName !== "") {
    return `the certificate's common name begins with one of the reserved prefixes ${namingKinds.join(" ")}`;
  }
  return "the certificate has neither a name nor a role: it needs a common name, a URI, a host name or an email address";
}

/** Kinds of alternative names that can identify a caller, in order of preference. */
const namingKinds = ["URI:", "DNS:", "email:"];

/**
 * Returns the common name, or else the first alternative name with its prefix, such as
 * `URI:spiffe://example.org/billing`. A common name that begins with such a prefix is ignored: not all authorities
 * validate common names, so an attacker could use one to impersonate the holder of that alternative name.
 */
function nameOf({ commonName, alternativeNames }: Names): string {
  if (commonName !== "" && !namingKinds.some((kind) => commonName.startsWith(kind))) return commonName;
  const names = alternativeNames.filter((name) => !name.startsWith("URI:tailrace:"));
  return namingKinds.flatMap((kind) => names.find((name) => name.startsWith(kind)) ?? [])[0] ?? "";
}

export function urisIn(alternativeNames: readonly string[]): readonly string[] {
  return namesAfter("URI:", alternativeNames);
}

export function rolesIn(uris: readonly string[]): readonly string[] {
  return namesAfter(rolePrefix, uris).filter(isRoleName);
}

/** Whether a name is valid for a role. Valid names need no escaping in a URI. */
export function isRoleName(name: string): boolean {
  return /^[a-zA-Z0-9._-]{1,63}$/.test(name);
}

/** The results are not validated: another authority may put anything after the prefix, such as a longer path. */
function namesAfter(prefix: string, uris: readonly string[]): readonly string[] {
  return uris.filter((uri) => uri.startsWith(prefix)).map((uri) => uri.slice(prefix.length));
}
