/**
 * Stands in for the leader of a dormant group, which has none. The status names this node, clients send their requests
 * there, and it applies retention. So it is usually the node that wakes the group, and wins the election.
 * @module
 */
import { isMajority } from "../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";

/** Whether a replica's node is up, and is not known to have another disk now. */
export type IsLive = (replica: ReplicaId) => boolean;

/** The node of the live voter that is first in the placement. Undefined unless a majority of the voters is live. */
export function nextLeaderOf(
  voters: readonly ReplicaId[],
  placement: readonly NodeId[],
  isLive: IsLive,
): NodeId | undefined {
  if (!isMajority(voters, isLive)) return undefined;
  const live = voters.filter(isLive).map(nodeOf);
  return placement.find((node) => live.includes(node)) ?? live[0];
}
