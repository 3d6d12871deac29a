/**
 * A certificate identifies its holder by URIs in its subject alternative names. The URIs name roles, or a node id,
 * which makes the holder a peer. This module loads no X.509 library, so that servers can use it cheaply.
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

/** Whether a certificate with the id `certified` is valid for a node. */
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
