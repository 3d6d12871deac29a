/**
 * Chooses the nodes of a new group.
 * @module
 */
import type { NodeId } from "../raft/types.ts";
import { type Candidates, countInRegion, isAlive, type Load, lowestRanked, replicaCount } from "./candidates.ts";

export interface PlaceRequest extends Candidates {
  /** The replication factor, or 0 for the default. It is capped at the number of voters. */
  readonly factor: number;
  /** The current load of the nodes. A node without an entry has none. */
  readonly load: ReadonlyMap<NodeId, Load>;
}

/**
 * Returns the nodes of a new group, with its preferred leader first: the live node that leads the fewest groups.
 * Further nodes come from the regions with the fewest of its replicas, and among those, from the nodes that hold the
 * fewest. Dead nodes are chosen last. They get their replica when they come back.
 */
export function place(request: PlaceRequest): readonly NodeId[] {
  const { factor, voters, load } = request;
  const replicas = (node: NodeId) => load.get(node)?.replicas ?? 0;
  const leaders = (node: NodeId) => load.get(node)?.leaders ?? 0;
  const leader = lowestRanked(voters, (node) => [isAlive(request, node) ? 0 : 1, leaders(node), replicas(node)]);
  if (leader === undefined) return [];
  const nodes = [leader];
  while (nodes.length < replicaCount(factor, voters.length)) {
    const next = nextReplica(request, nodes, replicas);
    if (next === undefined) break;
    nodes.push(next);
  }
  return nodes;
}

/** The best node for another replica of a group on `nodes`. Undefined if every voter has one. */
export function nextReplica(
  cluster: Candidates,
  nodes: readonly NodeId[],
  replicas: (node: NodeId) => number,
): NodeId | undefined {
  const others = cluster.voters.filter((node) => !nodes.includes(node));
  return lowestRanked(others, (node) => [
    isAlive(cluster, node) ? 0 : 1,
    countInRegion(cluster, nodes, node),
    replicas(node),
  ]);
}
