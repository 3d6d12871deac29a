/**
 * Finds streams with fewer voters than their replication factor asks for. A new replica gets its vote when it has caught up, so until
 * then the stream survives fewer lost disks than it should.
 * @module
 */
import type { Clock, Timer } from "../host/clock.ts";
import { replicaCount } from "../placement/cluster.ts";
import type { Group } from "../raft/group.ts";
import { nodeOf } from "../raft/types.ts";
import { leaderOf } from "./group-facts.ts";

/** A stream with a replica on this node. */
export interface HeldStream {
  readonly name: string;
  readonly group: Group;
  /** Number of nodes in its placement. */
  readonly placed: number;
  /** Until `load` has resolved, that of the stream's creation. */
  readonly replicationFactor: () => number;
  /** Reads the settings from the log, unless that was done since the start. */
  readonly load: () => Promise<void>;
}

/** A request for the status waits so long for settings. Loading goes on, so a later request is exact. */
const loadMaxMs = 500;

/** Names of such streams among those that this node leads. So no stream is reported by two nodes. */
export async function underReplicated(
  streams: readonly HeldStream[],
  clusterVoters: number,
  clock: Clock,
): Promise<string[]> {
  const lacksReplicas = ({ group, placed, replicationFactor }: HeldStream) => {
    const wanted = Math.max(replicaCount(replicationFactor(), clusterVoters), Math.min(placed, clusterVoters));
    return new Set(group.log.voters.map(nodeOf)).size < wanted;
  };
  const suspects = streams.filter(({ group }) => leaderOf(group) === nodeOf(group.self)).filter(lacksReplicas);
  if (suspects.length === 0) return [];
  let timer: Timer | undefined;
  const late = new Promise<void>((resolve) => {
    timer = clock.after(loadMaxMs, resolve);
  });
  await Promise.race([Promise.allSettled(suspects.map(({ load }) => load())), late]);
  timer?.cancel();
  return suspects.filter(lacksReplicas).map(({ name }) => name);
}
