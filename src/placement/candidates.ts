/**
 * The nodes on which replicas can be placed, and the helpers that rank them.
 * @module
 */
import type { NodeId } from "../raft/types.ts";

/** The nodes that may hold the voters of streams. */
export interface Candidates {
  /** The voters of `_meta`. */
  readonly voters: readonly NodeId[];
  /** The region of each voter. All nodes without an entry count as one region. */
  readonly regions?: ReadonlyMap<NodeId, string>;
  /** Whether a node is up. By default all are. A dead node is chosen only if no live node is available. */
  readonly alive?: (node: NodeId) => boolean;
}

/** How many groups are placed on a node, and how many of them it should lead. */
export interface Load {
  /** The number of placements that include the node. */
  readonly replicas: number;
  /** The number of placements in which the node is the preferred leader. */
  readonly leaders: number;
}

/** The default replication factor. */
const factorDefault = 3;

/** The number of nodes that should hold a group. @param factor Its replication factor, or 0 for the default. */
export function replicaCount(factor: number, voters: number): number {
  return Math.min(factor === 0 ? factorDefault : factor, voters);
}

export function isAlive({ alive }: Candidates, node: NodeId): boolean {
  return alive?.(node) ?? true;
}

/** The number of `nodes` in the same region as `node`. */
export function countInRegion(
  { regions }: Pick<Candidates, "regions">,
  nodes: readonly NodeId[],
  node: NodeId,
): number {
  const region = regions?.get(node);
  return nodes.filter((other) => regions?.get(other) === region).length;
}

/**
 * The candidate with the lowest rank, compared element by element. Ties go to the lowest id, so that every node chooses
 * the same one.
 */
export function lowestRanked(
  candidates: readonly NodeId[],
  rank: (node: NodeId) => readonly number[],
): NodeId | undefined {
  const ranked = candidates.map((node) => ({ node, rank: rank(node) }));
  ranked.sort((a, b) => difference(a.rank, b.rank) || (a.node < b.node ? -1 : 1));
  return ranked[0]?.node;
}

function difference(a: readonly number[], b: readonly number[]): number {
  for (const [at, value] of a.entries()) {
    const other = b[at] ?? 0;
    if (value !== other) return value - other;
  }
  return 0;
}
