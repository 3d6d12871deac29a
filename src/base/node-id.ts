/** Whether a name is a valid node id. The id is part of replica names, `NODE/DISK/GENERATION`. */
export function isNodeId(name: string): boolean {
  return /^[a-zA-Z0-9._-]{1,63}$/.test(name);
}
