/**
 * Reads the values of the cluster's metrics from the node's state.
 * @module
 */

import { type Member, mayBeUp } from "../../model/member.ts";
import { streamLabels } from "../../model/stream-labels.ts";
import type { DormantSweep } from "../../placement/sweep.ts";
import { type Group, upstreamOf } from "../../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../../raft/types.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { metaGroup, metaName } from "../../stream/meta-log.ts";
import { behind, followersOf, lacksLeader, restingReplica } from "../common/group-status.ts";
import type { Census } from "../status/census.ts";
import type { ClusterFacts, GroupMetrics, GroupRole, NodeState } from "./metrics.ts";
import type { ReplicationWatch } from "./replication-watch.ts";

export interface MetricsDependencies extends Pick<ClusterFacts, "votersWanted" | "foreignSeeds"> {
  readonly driver: RaftDriver;
  readonly streams: Pick<LocalStreams, "catalogue">;
  readonly watch: ReplicationWatch;
  /** Used only for groups that may be dormant. */
  readonly sweep: Pick<DormantSweep, "nextLeader" | "queue">;
  readonly census: Pick<Census, "take">;
  /** Counts the streams that this node leads and that have too few replicas. */
  readonly underReplicated: ClusterFacts["underReplicated"];
  readonly members: () => readonly Member[];
}

export function metricsSource(dependencies: MetricsDependencies): ClusterFacts {
  const { driver, streams, watch, sweep, census, underReplicated, members, votersWanted, foreignSeeds } = dependencies;
  return {
    voters: () => new Set(driver.core.group(metaGroup)?.log.voters.map(nodeOf)).size,
    votersWanted,
    foreignSeeds,
    *groups() {
      const meta = metricsOf(driver, metaGroup, metaName);
      if (meta) yield meta;
      const labelOf = streamLabels(streams.catalogue.facts);
      for (const id of Array.from(driver.core.groups(), ({ group }) => group).sort((a, b) => a - b)) {
        const stored = streams.catalogue.peek(id);
        const found = stored && metricsOf(driver, id, labelOf(stored.name));
        if (!found) continue;
        const replica = restingReplica(driver, id);
        yield replica ? { ...found, hasLeader: sweep.nextLeader(replica.voters, stored.nodes) !== undefined } : found;
      }
    },
    unreachable() {
      const up = new Set(members().flatMap((member) => (mayBeUp(member) ? member.id : [])));
      const isDown = (nodes: readonly NodeId[], voters: readonly ReplicaId[] | undefined) =>
        voters ? !sweep.nextLeader(voters, nodes) : nodes.length > 0 && !nodes.some((node) => up.has(node));
      const { idle, others } = census.take();
      let count = 0;
      for (const { traits, ids } of idle) if (isDown(traits.nodes, traits.voters)) count += ids.size;
      for (const id of others)
        if (!driver.core.group(id) && isDown(streams.catalogue.nodesOf(id), restingReplica(driver, id)?.voters))
          count += 1;
      return count;
    },
    dormant() {
      if (!driver.dormancy.isAllowed) return 0;
      const placeholders = census.take().idle.filter(({ traits }) => traits.copy === "placeholder");
      const logs = driver.options.folder.groupCount - placeholders.reduce((count, { ids }) => count + ids.size, 0);
      return Math.max(logs - driver.core.groupCount, 0);
    },
    queued: () => (driver.dormancy.isAllowed ? sweep.queue.size : 0),
    underReplicated,
    counts: () => watch,
    self: driver.options.node,
    nodes() {
      const needed = new Set(driver.core.group(metaGroup)?.log.voters.map(nodeOf));
      const states = new Map<NodeId, NodeState>([...needed].map((id) => [id, "dead"]));
      for (const id of streams.catalogue.placement.loads.keys()) needed.add(id);
      for (const { id, state } of members()) {
        if (state !== "left") states.set(id, state);
        else if (needed.has(id)) states.set(id, "stopped");
      }
      return states;
    },
    members() {
      const counts = { alive: 0, suspect: 0, dead: 0, left: 0 };
      const known = members();
      for (const { state } of known) counts[state] += 1;
      // Gossip doesn't know a voter that has been down since the other nodes started. Count such a voter as dead.
      const voters = new Set(driver.core.group(metaGroup)?.log.voters.map(nodeOf));
      for (const { id } of known) voters.delete(id);
      counts.dead += voters.size;
      return counts;
    },
  };
}

/** Returns undefined if this node has no replica of the group, or a dormant one. */
function metricsOf(driver: RaftDriver, group: number, name: string): GroupMetrics | undefined {
  const g = driver.core.group(group);
  const replica = g && driver.group(group);
  if (!g || !replica) return undefined;
  const known = Math.max(g.log.commit, upstreamOf(g)?.reportedCommit ?? 0);
  return {
    name,
    term: g.term,
    role: roleOf(g),
    hasLeader: !lacksLeader(g, driver.options.clock.monotonicMs()),
    applyLag: Math.max(known - replica.log.commit.index, 0),
    followers: followersOf(g).map((follower) => ({
      node: follower.node,
      logLag: behind(follower, g.log.end),
      commitLag: behind(follower, g.log.commit),
    })),
  };
}

function roleOf(g: Group): GroupRole {
  switch (g.role.kind) {
    case "leader":
    case "stopped":
    case "candidate":
      return g.role.kind;
    case "prospective":
      return "candidate";
    case "follower":
      return g.log.voters.includes(g.self) ? "follower" : "observer";
  }
}
