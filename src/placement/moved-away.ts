/**
 * When a node deletes the log of a stream that was moved away from it: once the move is over, according to the group's own log.
 * - No current set of voters has a replica of this node, so its promises as a voter are no longer needed. To a node with an older
 *   set, the replica is down for good: it never comes back under that name.
 * - Every node of the placement has a voter, so no new replica depends on this copy.
 * - It follows, and has all that was committed some seconds ago: what it knows of the voters is what was so then, and since.
 * - The leader agrees, and doesn't make this replica a voter again. It may know already that the placement was reversed. With a
 *   voter that is deleted at that moment, the group might never have a majority again. Leaders of version 0.1 always agree.
 * Elsewhere: how the log goes (`replica/cluster-replicas.ts`).
 * @module
 */
import { type Group, upstreamOf } from "../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";

/** Whether a group is to be on the nodes of `placement`, and is, and this one is none of them. */
export function hasMovedAway({ self, log }: Group, placement: readonly NodeId[]): boolean {
  const { voters, votersAreCommitted } = log;
  if (placement.length === 0 || placement.includes(nodeOf(self))) return false;
  const isLeft = votersAreCommitted && !voters.some((voter) => isOfNode(voter, self));
  return isLeft && placement.every((node) => voters.some((voter) => nodeOf(voter) === node));
}

/** The commit index of a group according to the followed node. Undefined if there is none. */
export function saidCommit(g: Group): number | undefined {
  const source = upstreamOf(g);
  return source?.isAccepted === true ? Math.max(source.reportedCommit, g.log.commit) : undefined;
}

/** Whether the replica has asked the leader for permission to go. If `mayGo` holds, too, the leader has agreed. */
export function isLeaving(g: Group): boolean {
  return upstreamOf(g)?.isLeaving === true;
}

/** Whether a replica here follows, has all below `commit`, and promises nothing just now. */
export function mayGo(g: Group, commit: number): boolean {
  const { log, role, pendingSaves, repairing } = g;
  const source = upstreamOf(g);
  const isFollowing = role.kind === "follower" && source?.isAccepted === true && source.restartAt === undefined;
  return isFollowing && log.commit >= commit && pendingSaves === 0 && !repairing;
}

/** Whether a voter is a replica of the node that `self` is on; a node that was alone named its replica by the disk only. */
function isOfNode(voter: ReplicaId, self: ReplicaId): boolean {
  return nodeOf(voter) === nodeOf(self) || diskIdOf(voter) === diskIdOf(self);
}

function diskIdOf(replica: ReplicaId): string | undefined {
  return replica.split("/").at(-2);
}
