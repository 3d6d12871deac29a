/**
 * Reads the status of a Raft group from its local replica: the leader, and the progress of the followers.
 * @module
 */

import { type Group, isCampaigning, isOnlyVoter, type PendingFetch, upstreamOf } from "../../raft/group.ts";
import { durableEndOf } from "../../raft/quorum.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../../raft/types.ts";
import type { ReplicaFacts } from "../../replica/idle-replicas.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";

/** A leadership transfer takes a few round trips. */
const betweenLeadersMs = 1_000;
/** Enough for an election timeout and a second term, which follow if the first voter is slow or far away. */
const firstElectionMs = 5_000;

/** A follower of a group that this node leads: a voter, or a non-voter that fetches from this node. */
export interface FollowerStatus {
  readonly replica: ReplicaId;
  readonly node: NodeId;
  /** The end of the follower's durable log. Undefined if the follower hasn't reported it to this leader. */
  readonly durableEnd: number | undefined;
  /** The follower's open fetch request. Undefined if it doesn't follow this leader. */
  readonly fetch: PendingFetch | undefined;
}

/** The leader of a group, as far as the local replica knows. Undefined if the replica knows of no leader. */
export function leaderOf(g: Group): NodeId | undefined {
  // A sole voter counts as the leader, because the next append makes it the leader.
  if (g.role.kind === "leader" || (g.role.kind !== "stopped" && isOnlyVoter(g))) return nodeOf(g.self);
  const upstream = upstreamOf(g);
  if (!upstream?.isAccepted) return undefined;
  if (upstream.requiresLeader) return upstream.node;
  return g.leaderHint === null ? undefined : nodeOf(g.leaderHint);
}

/**
 * Like `leaderOf`, but also believes an upstream that led when it accepted the fetch: a non-voter gets no announcement
 * from a new leader. This is enough for a description of a stream, but not for readiness.
 */
export function likelyLeaderOf(g: Group): NodeId | undefined {
  const upstream = upstreamOf(g);
  return upstream?.isAccepted && upstream.leads ? upstream.node : leaderOf(g);
}

/**
 * Whether the group has a leader. This can be true while `leaderOf` is undefined, because a non-voter may follow
 * another follower without knowing which node leads.
 */
export function isLed(g: Group): boolean {
  return leaderOf(g) !== undefined || upstreamOf(g)?.isAccepted === true;
}

/** Whether the lack of a leader is worth a report. A busy cluster always has some streams in their first election. */
export function lacksLeader(g: Group, nowMs: number): boolean {
  return !isLed(g) && (g.wasLed || !isNew(g, nowMs));
}

/** Whether the group's other voters may still be creating their logs, or electing the first leader. */
export function isNew({ createdAtMs }: Group, nowMs: number): boolean {
  return nowMs < createdAtMs + firstElectionMs;
}

/** Whether the leader has only just left, as it does in many groups when leaders move back after a node's restart. */
export function isBetweenLeaders({ wasLed, leaderlessSinceMs }: Group, nowMs: number): boolean {
  return wasLed && leaderlessSinceMs !== undefined && nowMs < leaderlessSinceMs + betweenLeadersMs;
}

/**
 * The replica of a group that has no leader because it needs none, or is only just waking. Its next leader
 * (`replica/next-leader.ts`) stands in, so it counts as leaderless only if an election would fail.
 */
export function restingReplica(driver: RaftDriver, group: number): ReplicaFacts | undefined {
  const replica = driver.peek(group);
  if (!replica?.isOnDemand) return undefined;
  const { state } = replica;
  if (state === undefined) return replica;
  const isWaking = hasJustWoken(driver, group) && isCampaigning(state);
  return !isLed(state) && (state.role.kind === "follower" || isWaking) ? replica : undefined;
}

export function hasJustWoken(driver: RaftDriver, group: number): boolean {
  const replica = driver.resident(group);
  return replica !== undefined && driver.dormancy.hasJustWoken(replica);
}

/** The followers of a group. Empty unless this node leads it. */
export function followersOf(g: Group): readonly FollowerStatus[] {
  const { role, self, log, pendingFetches } = g;
  if (role.kind !== "leader") return [];
  const replicas = new Set([...log.voters, ...pendingFetches.keys()]);
  replicas.delete(self);
  return [...replicas].map((replica) => {
    const fetch = pendingFetches.get(replica);
    return {
      replica,
      node: nodeOf(replica),
      durableEnd: role.progress.has(replica) ? durableEndOf(g, role, replica) : undefined,
      fetch,
    };
  });
}

/** The non-voters that fetch from a replica that doesn't lead. The leader doesn't know of them. */
export function observersOf({ pendingFetches }: Group): readonly FollowerStatus[] {
  return [...pendingFetches.values()].map((fetch) => {
    const { replica, node, durable: durableEnd } = fetch;
    return { replica, node, durableEnd, fetch };
  });
}

/** The number of batches below `end` that a follower lacks. Undefined if it hasn't reported its position. */
export function behind({ durableEnd }: FollowerStatus, end: number): number | undefined {
  return durableEnd === undefined ? undefined : Math.max(end - durableEnd, 0);
}

/** The nodes that hold these replicas, ordered by id. */
export function nodesOf(replicas: readonly ReplicaId[]): NodeId[] {
  return [...new Set(replicas.map(nodeOf))].sort();
}
