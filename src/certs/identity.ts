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
