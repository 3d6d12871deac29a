/**
 * Chooses the nodes of a new group.
 * @module
 */
import type { NodeId } from "../raft/types.ts";
import { type Candidates, countInRegion, isAlive, type Load, lowestRanked, replicaCount } from "./candidates.ts";
import { ringMinReplicas, ringOf } from "./ring.ts";

/** A node that is one step further from the leader becomes its follower only if it holds this many replicas fewer. */
const replicasPerStep = 12;

export interface PlaceRequest extends Candidates {
  /** The replication factor, or 0 for the default. It is capped at the number of voters. */
  readonly factor: number;
  /** The current load of the nodes. A node without an entry has no load. */
  readonly load: ReadonlyMap<NodeId, Load>;
}

/**
 * Returns the nodes of a new group, with its preferred leader first: by default the live node that leads fewest. Each
 * further node comes from the region that has the fewest replicas of this group. Ties go to the leader's neighbours
 * (`ring.ts`), and to nodes with few replicas. Dead nodes are chosen last. They get their replica when they come back.
 */
export function place(request: PlaceRequest, chosenLeader?: NodeId): readonly NodeId[] {
  const { factor, voters, load } = request;
  const replicas = (node: NodeId) => load.get(node)?.replicas ?? 0;
  const leaders = (node: NodeId) => load.get(node)?.leaders ?? 0;
  const leader =
    chosenLeader ?? lowestRanked(voters, (node) => [isAlive(request, node) ? 0 : 1, leaders(node), replicas(node)]);
  if (leader === undefined) return [];
  const nodes = [leader];
  const distance = ringOf(request);
  // rule follow-neighbours: otherwise each node would replicate with all others, in small messages
  const stepCost = replicas(leader) < ringMinReplicas ? 0 : replicasPerStep;
  while (nodes.length < replicaCount(factor, voters.length)) {
    const next = nextReplica(request, nodes, (node) => [replicas(node) + stepCost * distance(leader, node)]);
    if (next === undefined) break;
    nodes.push(next);
  }
  return nodes;
}

/** Counts the replicas and the preferred leaders that these placements give to each node, on top of `before`. */
export function loadsOf(
  placements: Iterable<{ readonly nodes: readonly NodeId[] }>,
  before: ReadonlyMap<NodeId, Load> = new Map(),
): ReadonlyMap<NodeId, Load> {
  const loads = new Map(before);
  for (const { nodes } of placements) {
    for (const [at, node] of nodes.entries()) {
      const { replicas, leaders } = loads.get(node) ?? { replicas: 0, leaders: 0 };
      loads.set(node, { replicas: replicas + 1, leaders: leaders + (at === 0 ? 1 : 0) });
    }
  }
  return loads;
}

/**
 * The best node for one more replica of a group that is placed on `nodes`. Undefined if every voter already has a
 * replica.
 * @param rank Decides between nodes that are equally safe.
 */
export function nextReplica(
  cluster: Candidates,
  nodes: readonly NodeId[],
  rank: (node: NodeId) => readonly number[],
): NodeId | undefined {
  const others = cluster.voters.filter((node) => !nodes.includes(node));
  return lowestRanked(others, (node) => [
    isAlive(cluster, node) ? 0 : 1,
    countInRegion(cluster, nodes, node),
    ...rank(node),
  ]);
}
