/**
 * The plan of a cluster run, drawn from its seed: nodes and groups, the behavior of network, disks and clients, and the
 * faults.
 * @module
 */
import type { LogOptions } from "../../log/state/settings.ts";
import type { RaftSettings } from "../../raft/types.ts";
import type { NetworkPlan } from "./network.ts";

/** The kinds of faults, with their relative frequencies in runs without a profile. */
export const usualWeights = {
  kill: 4,
  /** The node is killed repeatedly, often during startup. */
  "crash loop": 2,
  "clean stop": 1,
  "power cut": 3,
  "power cut of all": 1,
  pause: 3,
  "clock jump": 1,
  "cut off": 4,
  "cut one way": 3,
  "cut a link": 3,
  "flapping link": 1,
  "break sessions": 4,
  wipe: 1,
  /** An old copy of the disk is restored. */
  "restore old disk": 1,
  "slow disk": 1,
  "full disk": 1,
  "bit flip": 1,
  "change voters": 3,
  transfer: 2,
  create: 1,
  delete: 1,
};

export type FaultKind = keyof typeof usualWeights;

export const faultKinds = Object.keys(usualWeights) as readonly FaultKind[];

/** A scheduled fault. The run's seed and the fault's number determine the affected node or link. */
export interface Fault {
  readonly number: number;
  readonly atMs: number;
  readonly kind: FaultKind;
}

/** Relative frequency of each fault. Faults that aren't listed don't occur. */
export type FaultWeights = Readonly<Partial<Record<FaultKind, number>>>;

/** The plan of a run. Times are virtual milliseconds. */
export interface ClusterPlan {
  readonly nodes: number;
  /** Number of initial voters. The other nodes begin as observers. */
  readonly voters: number;
  readonly groups: number;
  readonly clients: number;
  /** How long faults are injected and clients run. After that, all faults end. */
  readonly busyMs: number;
  /** Time within which an append must succeed after all faults have ended. */
  readonly progressMs: number;
  readonly network: NetworkPlan;
  readonly raft: RaftSettings;
  readonly log: LogOptions;
  /** Size at which a segment is sealed. */
  readonly segmentBytes: number;
  /** Rates of the slowest and the fastest clock. */
  readonly clockRates: readonly [number, number];
  /** Longest pause between two requests of a client. */
  readonly thinkMaxMs: number;
  /** Longest delay until a node learns of a created or deleted group. */
  readonly learnLateMs: number;
  /** Probability that a client asks a random node instead of its known leader, and so may reach a deposed leader. */
  readonly strayAsks: number;
  /** Probability that a sync fails. */
  readonly syncFails: number;
  /** Retention of the streams. If undefined, only clients trim the streams. */
  readonly retention?: RetentionPlan | undefined;
  /**
   * Probability that a running node votes unasked for a new group. Otherwise it waits to be asked, or creates its log in
   * term 0, as older nodes do. If undefined, all logs are created in term 0.
   */
  readonly votesUnasked?: number | undefined;
  /** Each new group gets a random list of voters, which may be down. Default: the first `voters` nodes. */
  readonly placesAtRandom?: boolean;
  /** If undefined, no replica is ever dormant. */
  readonly dormancy?: DormancyPlan | undefined;
  readonly faults: readonly Fault[];
}

/** Idle replicas sleep by themselves, as `raft` says. */
export interface DormancyPlan {
  /** Longest pause between two attempts to put any replica to sleep, idle or not. Infinity for none. */
  readonly forcedGapMs: number;
  readonly sweepIntervalMs: number;
}

/** Retention settings of all streams, and how often each node applies them. A limit of 0 means no limit. */
export interface RetentionPlan {
  readonly bytes: number;
  readonly ageS: number;
  readonly intervalMs: number;
}
