import type { ReplicaId } from "./types.ts";

/**
 * Returns a hash that ranks the replicas of a group, the lowest first. All nodes compute the same ranks, and each node
 * ranks first in about the same number of groups. FNV-1a, 32 bits (Fowler, Noll and Vo).
 */
export function rankHash(group: number, replica: ReplicaId): number {
  const text = `${group}/${replica}`;
  let value = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) value = Math.imul(value ^ text.charCodeAt(i), 0x01000193);
  return value >>> 0;
}
