/**
 * Profiles steer cluster runs toward rare events. Values that a profile doesn't set are drawn as usual.
 * @module
 */
import { lanSettings } from "../../raft/types.ts";
import type { SimRandom } from "../common/random.ts";
import type { ClusterPlan, FaultWeights } from "./plan.ts";

/** Each profile is named after the events that it makes frequent. */
export const profileNames = [
  "partitions",
  "disks",
  "voters",
  "crashes",
  "slow",
  "copies",
  "streams",
  "creations",
  "calm",
  "long",
] as const;

export type ClusterProfile = (typeof profileNames)[number];

interface Steering {
  /** Replaces the usual weights. */
  readonly weights?: FaultWeights;
  /** Average time between two faults in the runs with the most faults, in milliseconds. */
  readonly faultGapMs: number;
  /** Returns overrides for the random plan. */
  readonly steer: (random: SimRandom, plan: ClusterPlan) => Partial<ClusterPlan>;
}

export const profiles: Readonly<Record<ClusterProfile, Steering>> = {
  // Provokes two leaders at a time, diverging logs and stale reads. These need links that fail during writes, and fail
  // again before the logs have converged.
  partitions: {
    weights: {
      "cut off": 10,
      "cut one way": 10,
      "cut a link": 10,
      "flapping link": 6,
      "break sessions": 6,
      transfer: 4,
      pause: 3,
      kill: 1,
      "power cut": 1,
    },
    faultGapMs: 250,
    steer: (random, { network }) => ({
      network: { ...network, lost: random.pick([0, 0.05, 0.3]), doubled: random.pick([0, 0.2]) },
      thinkMaxMs: random.pick([10, 40]),
      strayAsks: random.pick([0, 0.5]),
    }),
  },
  // Durability: failed syncs, and disks that are full, slow, lost or restored from an old copy. Small segments, so that
  // a follower's log is often replaced by a checkpoint.
  disks: {
    weights: {
      "power cut": 8,
      "full disk": 8,
      "slow disk": 6,
      wipe: 4,
      "restore old disk": 6,
      "crash loop": 3,
      kill: 2,
      "bit flip": 16,
      "change voters": 4,
    },
    faultGapMs: 350,
    steer: (random) => ({ syncFails: random.pick([0, 0.001, 0.003]), segmentBytes: random.pick([1200, 2000, 8000]) }),
  },
  // Changes of voters: overlapping sets, new members without data, and leaders that leave, with elections and
  // partitions in between.
  voters: {
    weights: {
      "change voters": 16,
      transfer: 6,
      wipe: 6,
      create: 2,
      delete: 2,
      "cut off": 4,
      kill: 3,
      "power cut": 2,
      "clean stop": 2,
    },
    faultGapMs: 250,
    steer: (random) => ({ segmentBytes: random.pick([1200, 8000, 1 << 20]) }),
  },
  // Nodes crash and restart while only some votes, terms and batches are synced. They also crash during startup.
  crashes: {
    weights: {
      kill: 8,
      "power cut": 8,
      "power cut of all": 5,
      "crash loop": 8,
      "clean stop": 3,
      "cut off": 2,
      transfer: 2,
    },
    faultGapMs: 250,
    steer: (random) => ({ thinkMaxMs: random.pick([5, 20]) }),
  },
  // Late responses: slow messages and disks, and processes that pause for seconds. In half of the runs, the nodes are
  // near each other, except for one behind a slow link.
  slow: {
    weights: { pause: 12, "slow disk": 6, "clock jump": 4, "break sessions": 4, "cut a link": 4, kill: 1, transfer: 2 },
    faultGapMs: 400,
    steer: (random, plan) => ({
      network: { ...plan.network, delayMaxMs: random.pick([150, 400, 900]), late: 0.5 },
      // A round trip may take longer than an election timeout. Then it takes many elections until one succeeds.
      progressMs: 120_000,
      clockRates: [0.8, 1.25],
      ...(plan.nodes >= 3 && random.chance(0.5) && behindSlowLink(random, plan)),
    }),
  },
  // Restores old copies of a node's data folder. A copy is restored only while the leader is unchanged, so this profile
  // keeps other faults rare.
  copies: {
    weights: { "restore old disk": 8, "change voters": 1, "slow disk": 1 },
    faultGapMs: 700,
    steer: (random, { nodes, network }) => ({
      groups: random.between(1, 2),
      voters: nodes,
      busyMs: random.between(5000, 9000),
      network: { ...network, delayMaxMs: 10, lost: 0 },
      syncFails: 0,
    }),
  },
  // Streams are created and deleted while retention drops records and leaders change.
  streams: {
    weights: { create: 10, delete: 10, transfer: 4, "cut off": 3, kill: 3, "power cut": 2, "restore old disk": 2 },
    faultGapMs: 250,
    steer: (random) => ({
      groups: 3,
      segmentBytes: random.pick([1200, 2000]),
      thinkMaxMs: 20,
      retention: { bytes: random.pick([0, 1000]), ageS: 1, intervalMs: random.between(20, 200) },
    }),
  },
  // Short runs in which faults hit the first elections and first records of new streams. Timeouts are short, so that
  // later elections overtake the first ones.
  creations: {
    weights: {
      create: 16,
      kill: 3,
      "power cut": 4,
      "cut a link": 3,
      "cut one way": 1,
      "break sessions": 3,
      pause: 2,
      "slow disk": 1,
      "full disk": 1,
      wipe: 1,
      delete: 1,
    },
    faultGapMs: 30,
    steer: (random, { network, raft }) => ({
      groups: 1,
      clients: 1,
      placesAtRandom: true,
      busyMs: random.between(300, 700),
      learnLateMs: random.pick([5, 30, 450]),
      thinkMaxMs: 40,
      network: { ...network, delayMaxMs: random.pick([2, 10]) },
      raft: {
        ...raft,
        heartbeatMs: 50,
        electionMinMs: 250,
        electionMaxMs: 400,
        earlyElectionMinMs: 10,
        earlyElectionMaxMs: 50,
        rankMs: 30,
      },
      retention: undefined,
    }),
  },
  // No faults: leaders must not change, and slow or wasteful behavior becomes visible.
  calm: { faultGapMs: Number.POSITIVE_INFINITY, steer: () => ({ syncFails: 0 }) },
  // The usual faults, but runs are longer, so that segments fill up and checkpoints grow old.
  long: { faultGapMs: 500, steer: (random) => ({ busyMs: random.between(8000, 30_000) }) },
};

function behindSlowLink(random: SimRandom, { nodes, network, raft }: ClusterPlan): Partial<ClusterPlan> {
  const kbitPerSecond = random.pick([256, 2000]);
  const slowLink = { node: `n${nodes}`, kbitPerSecond, roundTripMs: random.pick([20, 600, 1500]) };
  const { creditBytes, sessionCreditBytes } = lanSettings;
  return {
    network: { ...network, delayMaxMs: 10, late: 0.5, slowLink },
    // With tiny windows, each batch would take a round trip.
    raft: { ...raft, creditBytes, sessionCreditBytes },
    thinkMaxMs: random.pick([100, 400]),
  };
}
