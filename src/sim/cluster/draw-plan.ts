/**
 * Draws the plan of a cluster run from its seed, and lets a profile steer it.
 * @module
 */
import type { LogOptions } from "../../log/state/settings.ts";
import { lanSettings } from "../../raft/types.ts";
import { SimRandom } from "../common/random.ts";
import {
  type ClusterPlan,
  type Fault,
  type FaultWeights,
  faultKinds,
  type RetentionPlan,
  usualWeights,
} from "./plan.ts";
import { type ClusterProfile, profiles } from "./profiles.ts";

/** Parts of a plan that the caller sets, instead of having them drawn at random. */
export interface PlanOptions {
  readonly nodes?: number | undefined;
  readonly profile?: ClusterProfile | undefined;
}

/** Draws the plan of a run. */
export function planOf(seed: number, { nodes: requested, profile }: PlanOptions = {}): ClusterPlan {
  const random = SimRandom.of(seed, 1);
  const nodes = requested ?? random.pick([3, 3, 3, 4, 5]);
  const isSlow = random.chance(0.2);
  const drawn: Omit<ClusterPlan, "faults"> = {
    nodes,
    voters: random.chance(0.3) ? Math.max(nodes - 1, Math.min(nodes, 3)) : nodes,
    groups: random.between(1, 3),
    clients: random.between(1, 4),
    busyMs: random.between(1500, 5000),
    progressMs: 30_000,
    network: {
      delayMinMs: 0.1,
      delayMaxMs: isSlow ? 300 : random.pick([2, 10, 40]),
      lost: random.pick([0, 0, 0.02, 0.2]),
      doubled: random.pick([0, 0.05]),
      late: random.pick([0, 0.3]),
    },
    raft: crowded(random.pick([1, 500, 1 << 20]), SimRandom.of(seed, 9).pick([1, 2, lanSettings.campaigningMaxGroups])),
    log: { ...logOptions, unflushedMaxBytes: random.pick([500, 4000, 1 << 20]) },
    segmentBytes: random.pick([2000, 8000, 1 << 20]),
    clockRates: random.pick([
      [1, 1],
      [0.95, 1.05],
      [0.8, 1.25],
    ]),
    learnLateMs: 3000,
    thinkMaxMs: random.pick([20, 100, 400]),
    strayAsks: random.pick([0, 0.1]),
    syncFails: random.chance(0.1) ? 0.002 : 0,
    retention: retentionOf(SimRandom.of(seed, 11)),
    votesUnasked: SimRandom.of(seed, 15).pick([1, 1, 0.5]),
  };
  const steering = profile === undefined ? undefined : profiles[profile];
  const steered = { ...drawn, ...steering?.steer(random, { ...drawn, faults: [] }) };
  const weights = steering?.weights ?? usualWeights;
  return { ...steered, faults: faultsOf(random, steered.busyMs, steering?.faultGapMs ?? 400, weights) };
}

/** Lets the replicas of a plan sleep. A run takes a few virtual seconds, so they do so soon. */
export function withDormancy(plan: ClusterPlan, random: SimRandom): ClusterPlan {
  const { delayMaxMs, slowLink } = plan.network;
  // An election must fit into the time for which a replica stays awake.
  const quietMs = delayMaxMs > 40 || slowLink ? lanSettings.quietMs : random.pick([300, 1000, 3000]);
  const raft = { ...plan.raft, quietMs, lingerMs: random.pick([0, 1000]) };
  const forcedGapMs = random.pick([10, 100, 1000, Number.POSITIVE_INFINITY]);
  return { ...plan, raft, dormancy: { forcedGapMs, sweepIntervalMs: random.pick([1000, 5000]) } };
}

/** Raft settings with limits so low that even the few groups of a run must wait for each other. */
function crowded(creditBytes: number, campaigningMaxGroups: number): ClusterPlan["raft"] {
  return {
    ...lanSettings,
    catchUpMaxBatches: 50,
    creditBytes,
    sessionCreditBytes: 2 * creditBytes,
    campaigningMaxGroups,
  };
}

/** A run takes a few virtual seconds, so records expire after one second. */
function retentionOf(random: SimRandom): RetentionPlan | undefined {
  if (random.chance(0.6)) return undefined;
  const [bytes, ageS] = random.pick([
    [1000, 0],
    [0, 1],
    [5000, 1],
  ]);
  return { bytes, ageS, intervalMs: random.between(50, 500) };
}

/** Small journals and buffers, because many data folders are open at the same time. */
export const logOptions: LogOptions = {
  journalFiles: 4,
  journalFileBytes: 256 * 1024,
  journalUnitBytes: 64 * 1024,
  arenaBytes: 256 * 1024,
};

function faultsOf(random: SimRandom, busyMs: number, gapMs: number, weights: FaultWeights): Fault[] {
  const kinds = faultKinds.flatMap((kind) => Array.from({ length: weights[kind] ?? 0 }, () => kind));
  const count = random.between(0, Math.ceil(busyMs / gapMs));
  const faults = Array.from({ length: count }, (_, number) => ({
    number,
    atMs: random.between(200, busyMs - 1),
    kind: kinds[random.between(0, kinds.length - 1)] ?? "kill",
  }));
  return faults.sort((a, b) => a.atMs - b.atMs);
}
