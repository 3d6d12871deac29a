/**
 * State that all parts of a simulated cluster share.
 * @module
 */
import type { Hash } from "../../host/hash.ts";
import type { NodeId, ReplicaId } from "../../raft/types.ts";
import type { Timeline } from "../common/timeline.ts";
import type { SimDisk, Tally } from "../storage/disk.ts";
import type { Archive } from "./archive.ts";
import type { Invariants } from "./invariants.ts";
import type { SimNetwork } from "./network.ts";
import type { ClusterPlan } from "./plan.ts";

/** A group's entry in the simulated catalogue. */
export interface GroupRecord {
  readonly group: number;
  readonly voters: readonly ReplicaId[];
  readonly appendTimeMicros: number;
  /** Deletion of the group was requested. The group rejects appends once its log is closed. */
  isDeleting: boolean;
  /** The group's log was closed, and the catalogue no longer has the group. */
  isDeleted: boolean;
}

export interface World {
  readonly seed: number;
  readonly plan: ClusterPlan;
  readonly timeline: Timeline;
  readonly network: SimNetwork;
  readonly invariants: Invariants;
  readonly hash: Hash;
  readonly groups: Map<number, GroupRecord>;
  /** Maps each group that has a corrupted replica to that replica's node, until the replica is repaired. */
  readonly corrupted: Map<number, NodeId>;
  /** All committed batches, including those whose files have been deleted. */
  readonly archive: Archive;
  /** Whether retention may begin to drop records. Turned off before the final comparison of the replicas. */
  retains: boolean;
  readonly tally: Tally;
  readonly trace: ((line: string) => void) | undefined;
  /** Fails the run. */
  readonly fail: (error: unknown) => void;
  readonly breakDisk: ((disk: SimDisk) => void) | undefined;
}

/** Counts an event. */
export function count({ tally }: Pick<World, "tally">, what: string): void {
  tally.set(what, (tally.get(what) ?? 0) + 1);
}

/** Waits in virtual time. */
export function sleep({ timeline }: World, ms: number): Promise<void> {
  return new Promise((resolve) => timeline.after(ms, resolve));
}
