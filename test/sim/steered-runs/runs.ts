/**
 * Steered cluster runs. Some make rare faults frequent, and others have a `Director` that drives a scenario step by
 * step. Elections are ten times as fast as in a real cluster, so that many fit into a short run.
 * @module
 */

import { planOf } from "../../../src/sim/cluster/draw-plan.ts";
import type { ClusterPlan, Fault, FaultKind } from "../../../src/sim/cluster/plan.ts";
import type { ClusterRunOptions } from "../../../src/sim/cluster/run.ts";
import { SimRandom } from "../../../src/sim/common/random.ts";
import {
  brokenSessions,
  changeBeforeCommit,
  cutOffLeader,
  lackingTerm,
  leaderWithFullDisk,
  leavingReplica,
  newLeader,
  olderTerms,
  rejectedByOldLeader,
  removedVoter,
  restartedLeader,
  staleLeader,
  stalledMachine,
  startingVoter,
  twoCandidates,
  twoChanges,
  uncommittedBase,
  uncommittedDuplicate,
  unsavedTerm,
  wipedVoter,
} from "./executions.ts";

/** A way to run a seed. */
export interface SteeredRun {
  /** The purpose of the run. */
  readonly why: string;
  readonly plan: (seed: number) => ClusterPlan;
  readonly direct?: ClusterRunOptions["direct"];
}

const quickRaft = { electionMinMs: 150, electionMaxMs: 300, earlyElectionMinMs: 5, earlyElectionMaxMs: 30, rankMs: 20 };

/** The frequency and kinds of faults. A kind that is listed twice is twice as frequent. */
interface Steering
  extends Partial<Pick<ClusterPlan, "nodes" | "voters" | "clients" | "groups" | "segmentBytes" | "network">> {
  readonly busyMs?: number;
  readonly faultEveryMs?: number;
  readonly faults: readonly FaultKind[];
  readonly creditBytes?: number;
  /** A write to a full disk is retried at each heartbeat, which is too often if heartbeats are fast. */
  readonly heartbeatMs?: number;
  readonly thinkMaxMs?: number;
}

function steered(seed: number, options: Steering): ClusterPlan {
  const random = SimRandom.of(seed, 7);
  const {
    faults,
    faultEveryMs = 150,
    creditBytes = random.pick([1, 500, 1 << 20]),
    heartbeatMs = 20,
    ...rest
  } = options;
  const usual = planOf(seed, { nodes: options.nodes ?? 3 });
  const busyMs = options.busyMs ?? 1500;
  return {
    ...usual,
    ...{ voters: usual.nodes, groups: 1, clients: 2, progressMs: 8000, thinkMaxMs: 20, learnLateMs: 1, syncFails: 0 },
    retention: undefined,
    // Any node may be the first leader.
    votesUnasked: undefined,
    ...{
      network: { delayMinMs: 0.1, delayMaxMs: random.pick([2, 10]), lost: 0, doubled: 0, late: 0 },
      clockRates: [1, 1],
    },
    ...rest,
    raft: { ...usual.raft, ...quickRaft, heartbeatMs, creditBytes },
    busyMs,
    faults: faultsOf(random, busyMs, faultEveryMs, faults),
  };
}

/** A plan without faults, other than those of the director. */
export function quiet(seed: number, options: Partial<Steering> = {}): ClusterPlan {
  return steered(seed, { busyMs: 2500, faults: [], ...options });
}

function faultsOf(random: SimRandom, busyMs: number, everyMs: number, kinds: readonly FaultKind[]): Fault[] {
  const [first, ...others] = kinds;
  if (first === undefined) return [];
  return Array.from({ length: Math.floor(busyMs / everyMs) }, (_, number) => ({
    number,
    atMs: Math.floor((number + random.fraction()) * everyMs) + 100,
    kind: random.pick([first, ...others]),
  }));
}

export const allRuns: Readonly<Record<string, SteeredRun>> = {
  elections: {
    why: "leaders die and links fail constantly, so terms rise fast and logs diverge",
    plan: (seed) =>
      steered(seed, { faults: ["kill", "power cut", "cut off", "cut a link", "cut one way", "transfer"] }),
  },
  creations: {
    why: "faults hit the first elections of new groups",
    plan: (seed) => planOf(seed, { profile: "creations" }),
  },
  "four voters": {
    why: "a majority of four is three, which reveals miscounts that three voters would hide",
    plan: (seed) => steered(seed, { nodes: 4, voters: 4, faults: ["kill", "cut off", "cut a link", "power cut"] }),
  },
  voters: {
    why: "voters change constantly, starting from an even set, while links fail",
    plan: (seed) =>
      steered(seed, {
        ...{ nodes: 4, voters: 2, faultEveryMs: 60 },
        faults: ["change voters", "change voters", "change voters", "cut a link", "cut off", "kill", "transfer"],
      }),
  },
  observers: {
    why: "an observer fetches from any replica that it finds, while leaders change",
    plan: (seed) => steered(seed, { nodes: 4, voters: 3, faults: ["kill", "cut off", "cut a link", "transfer"] }),
  },
  "full disks": {
    why: "a leader without disk space steps down, but keeps leading other groups",
    plan: (seed) =>
      steered(seed, { groups: 3, heartbeatMs: 50, faults: ["full disk", "full disk", "slow disk", "cut a link"] }),
  },
  trims: {
    why: "segments are small, and files are trimmed constantly",
    plan: (seed) => steered(seed, { segmentBytes: 600, faults: ["kill", "cut off", "transfer"] }),
  },
  "wiped voter": { why: "why/01-forgetful-voter", plan: quiet, direct: wipedVoter },
  "removed voter": {
    why: "an observer doesn't count toward a majority",
    plan: (seed) => quiet(seed, { nodes: 4 }),
    direct: removedVoter,
  },
  "leaving replica": {
    why: "a node removes a replica that is about to become a voter",
    plan: (seed) => quiet(seed, { nodes: 2, voters: 1 }),
    direct: leavingReplica,
  },
  "two changes": {
    why: "two sets of voters that differ by more than one member",
    plan: (seed) => quiet(seed, { nodes: 5, voters: 3 }),
    direct: twoChanges,
  },
  "change before a commit": {
    why: "Ongaro's correction of 2015, which starts from an even set",
    plan: (seed) => quiet(seed, { nodes: 5, voters: 4, clients: 0 }),
    direct: changeBeforeCommit,
  },
  "older terms": { why: "Raft, figure 8", plan: (seed) => quiet(seed, { creditBytes: 1 }), direct: olderTerms },
  "two candidates": { why: "one vote per term", plan: quiet, direct: twoCandidates },
  "unsaved term": {
    why: "a term that was never durable may be reused",
    plan: (seed) => quiet(seed, { voters: 1 }),
    direct: unsavedTerm,
  },
  "starting voter": {
    why: "a voter's acknowledgements count while it restarts",
    plan: (seed) => quiet(seed, { clients: 4 }),
    direct: startingVoter,
  },
  "stale leader": { why: "why/02-unfetch-own-candidacy", plan: quiet, direct: staleLeader },
  "broken sessions": {
    why: "why/11-session-is-one-object",
    plan: (seed) => quiet(seed, { groups: 2 }),
    direct: brokenSessions,
  },
  "cut-off leader": { why: "for a while there are two leaders, in different terms", plan: quiet, direct: cutOffLeader },
  "stalled machine": { why: "all nodes stall together, and the leader must stay", plan: quiet, direct: stalledMachine },
  "leader with a full disk": {
    why: "why/17-heartbeats-of-a-node",
    plan: (seed) => quiet(seed, { groups: 2, busyMs: 1500 }),
    direct: leaderWithFullDisk,
  },
  "rejected by an old leader": {
    why: "a rejection that reports state must be as fresh as a linearizable read",
    plan: (seed) => quiet(seed, { clients: 0 }),
    direct: rejectedByOldLeader,
  },
  "new leader": { why: "why/30-watermark-of-a-new-leader", plan: quiet, direct: newLeader },
  "restarted leader": { why: "why/10-leads-on-in-its-term", plan: quiet, direct: restartedLeader },
  "uncommitted duplicate": {
    why: "a retry is answered only when its first copy is committed",
    plan: (seed) => quiet(seed, { clients: 0, busyMs: 7000 }),
    direct: uncommittedDuplicate,
  },
  "uncommitted base": {
    why: "why/05-base-is-committed",
    plan: (seed) => quiet(seed, { clients: 0, segmentBytes: 600 }),
    direct: uncommittedBase,
  },
  "lacking term": {
    why: "why/18-terms-that-one-lacks",
    plan: (seed) => quiet(seed, { clients: 0 }),
    direct: lackingTerm,
  },
};

/** @throws {RangeError} if there is no run with this name. */
export function runNamed(name: string): SteeredRun {
  const run = allRuns[name];
  if (!run) throw new RangeError(`There is no steered run "${name}". Choose from: ${Object.keys(allRuns).join(", ")}.`);
  return run;
}
