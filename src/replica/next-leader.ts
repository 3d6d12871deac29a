/**
 * Stands in for the leader of a dormant group, which has none. The status names this node, clients send their requests
 * there, and it applies retention. So it is usually the node that wakes the group, and wins the election.
 * @module
 */
import { isMajority } from "../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";

/** The node of the live voter that is first in the placement. Undefined unless a majority of the voters is live. */
export type NextLeader = (voters: readonly ReplicaId[], placement: readonly NodeId[]) => NodeId | undefined;

/** Most streams share their voters and placements, so results are cached: `isLive` must not change its answers. */
export function nextLeaders(isLive: (replica: ReplicaId) => boolean): NextLeader {
  const known = new Map<readonly ReplicaId[], Map<readonly NodeId[], NodeId | undefined>>();
  const find: NextLeader = (voters, placement) => {
    if (!isMajority(voters, isLive)) return undefined;
    const live = voters.filter(isLive).map(nodeOf);
    return placement.find((node) => live.includes(node)) ?? live[0];
  };
  return (voters, placement) => {
    const byPlacement = known.get(voters) ?? new Map<readonly NodeId[], NodeId | undefined>();
    if (!byPlacement.has(placement)) known.set(voters, byPlacement.set(placement, find(voters, placement)));
    return byPlacement.get(placement);
  };
}
