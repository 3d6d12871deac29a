/**
 * Finds streams with fewer voters than their replication factor asks for. A new replica gets its vote when it has
 * caught up, so until then the stream tolerates fewer disk failures than it should.
 * @module
 */
import { waitAtMost } from "../../base/sleep.ts";
import type { Clock } from "../../host/clock.ts";
import { replicaCount } from "../../placement/candidates.ts";
import type { Group } from "../../raft/group.ts";
import { nodeOf } from "../../raft/types.ts";
import { leaderOf } from "../common/group-status.ts";

/** A stream with a replica on this node. */
export interface HeldStream {
  readonly name: string;
  readonly group: Group;
  /** Number of nodes in its placement. */
  readonly placed: number;
  /** The stream's replication factor. Until `load` has resolved, it is the value at creation. */
  readonly replicationFactor: () => number;
  /** Loads the stream's settings from its log, unless they are loaded already. */
  readonly load: () => Promise<void>;
}

/**
 * A status request waits this long for the streams' settings to load. Loading continues afterwards, so a later request
 * gets an exact result.
 */
const loadMaxMs = 500;

/** Returns the names of under-replicated streams. Only a stream's leader reports it, so no stream is reported twice. */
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
  await waitAtMost(clock, Promise.allSettled(suspects.map(({ load }) => load())), loadMaxMs);
  return suspects.filter(lacksReplicas).map(({ name }) => name);
}
