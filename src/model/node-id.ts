/**
 * Whether a name is a valid node id. An id can't contain a slash, because replica names have the form
 * `NODE/DISK/GENERATION`.
 */
export function isNodeId(name: string): boolean {
  return /^[a-zA-Z0-9._-]{1,63}$/.test(name);
}
