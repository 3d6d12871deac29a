/**
 * Decides when a node may delete its log of a stream that has moved to other nodes. The group's own log must show that
 * the move is complete:
 * - No current set of voters includes a replica on this node, so the replica's votes and acknowledgements are no longer
 *   needed. A node with an outdated set of voters just sees the replica as permanently down, because the replica never
 *   returns under the same id.
 * - Every node in the placement hosts a voter, so no new replica depends on this copy.
 * - The replica is following, and has everything that was committed a few seconds ago. So its set of voters is at least
 *   that recent.
 * - The leader agrees to the deletion, and so won't make this replica a voter again. Otherwise, if the move were
 *   reversed, the leader could add the replica just as it is being deleted, and the group could lose its majority
 *   forever. Leaders of version 0.1 always agree.
 * `replica/cluster-replicas.ts` deletes the log.
 * @module
 */
import { type Group, upstreamOf } from "../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";

/** Whether `placement` excludes this node, and the group's committed voters already reflect that placement. */
export function hasMovedAway({ self, log }: Group, placement: readonly NodeId[]): boolean {
  const { voters, votersAreCommitted } = log;
  if (placement.length === 0 || placement.includes(nodeOf(self))) return false;
  const isRemoved = votersAreCommitted && !voters.some((voter) => isOfNode(voter, self));
  return isRemoved && placement.every((node) => voters.some((voter) => nodeOf(voter) === node));
}

/**
 * The group's commit index according to the upstream node. Undefined until an upstream has accepted the replica's
 * fetch.
 */
export function upstreamCommit(g: Group): number | undefined {
  const upstream = upstreamOf(g);
  return upstream?.isAccepted === true ? Math.max(upstream.reportedCommit, g.log.commit) : undefined;
}

/** Whether the replica has asked the leader for permission to leave. If `mayLeave` holds too, the leader has agreed. */
export function isLeaving(g: Group): boolean {
  return upstreamOf(g)?.isLeaving === true;
}

/** Whether the local replica is following, has committed up to `commit`, and has no save or repair under way. */
export function mayLeave(g: Group, commit: number): boolean {
  const { log, role, pendingSaves, repairing } = g;
  const upstream = upstreamOf(g);
  const isFollowing = role.kind === "follower" && upstream?.isAccepted === true && upstream.restartAt === undefined;
  return isFollowing && log.commit >= commit && pendingSaves === 0 && !repairing;
}

/**
 * Whether a voter is on the same node as `self`. Disk ids are compared too, because a voter that a standalone node
 * created has no node id.
 */
function isOfNode(voter: ReplicaId, self: ReplicaId): boolean {
  return nodeOf(voter) === nodeOf(self) || diskIdOf(voter) === diskIdOf(self);
}

/** The disk id in a replica's name, without the node. */
export function diskIdOf(replica: ReplicaId): string | undefined {
  return replica.split("/").at(-2);
}
