/**
 * The plan that a seed draws before its run: the cluster's shape, the workloads, and the steps.
 * @module
 */
import { crc32 } from "node:zlib";
import { SimRandom } from "../common/random.ts";
import type { Shape } from "./cluster.ts";
import { type FaultKind, faults } from "./faults.ts";
import type { IncidentKind } from "./incidents.ts";

export type Step = { readonly pauseMs: number } & (
  | { readonly kind: "fault"; readonly fault: FaultKind; readonly minMs?: number }
  | { readonly kind: "incident"; readonly incident: IncidentKind }
);

export interface Plan {
  readonly shape: Shape;
  readonly hasFewReplicas: boolean;
  readonly workloads: readonly string[];
  readonly steps: readonly Step[];
  /** The faults that may coincide with the operator's steps. */
  readonly provoked: readonly FaultKind[];
}

/** Damage is the most frequent, because its cure has the most branches. */
const incidentKinds = [
  ...["corrupt", "corrupt", "corrupt", "corrupt", "wipe", "wipe", "wipe"],
  ...["grow", "shrink", "shrink", "swap", "copy", "snapshot", "oldDisk", "foundAgain", "foundAgain"],
] as [IncidentKind, ...IncidentKind[]];

type Threat = { readonly fault: FaultKind; readonly minMs?: number } | { readonly incident: IncidentKind };

const outages: readonly Threat[] = [{ fault: "longOutage" }, { fault: "kill", minMs: 30_000 }];

/** Some promises are at stake only in certain steps. Such a workload is drawn more often, and brings those steps. */
const threats: Readonly<Record<string, readonly Threat[]>> = {
  backlogs: outages,
  backups: [{ incident: "disaster" }],
  closes: [{ fault: "partition", minMs: 6_000 }],
  joined: [{ fault: "lateRequests", minMs: 3_000 }],
  lifetimes: outages,
  names: [{ fault: "lateRequests", minMs: 8_000 }],
  reads: [{ fault: "bridgeThenOutage", minMs: 8_000 }],
  settings: [{ fault: "lateRequests", minMs: 5_000 }],
  staleness: [
    { fault: "cutLink", minMs: 35_000 },
    { fault: "bridge", minMs: 35_000 },
  ],
};

/** These faults are aimed at readers, so only `threats` brings them into a plan. */
const aimedFaults: readonly FaultKind[] = ["bridge", "bridgeThenOutage"];
const commonFaults = (Object.keys(faults) as FaultKind[]).filter((kind) => !aimedFaults.includes(kind));

/** The mutants are found by the seeds before these, whose plans should stay as they are. */
const firstSeeds: Readonly<Record<string, number>> = { pulls: 2_001, idle: Number.POSITIVE_INFINITY };

/** A new workload changes only the plans that pick it. */
export function drawPlan(seed: number, known: readonly string[], nodes?: number): Plan {
  const random = SimRandom.of(seed, 0);
  const size = nodes ?? random.pick([1, 1, 2, 2, 3, 3, 3, 3, 4, 4, 5, 6]);
  const observers = size > 1 && random.chance(size === 3 ? 0.15 : 0.6) ? 1 : 0;
  const isStandalone = size === 1 && random.chance(0.5);
  const shape = {
    voters: size - observers,
    observers,
    spares: size < 3 ? 2 : Math.min(2, Math.max(6 - size, 0)),
    isStandalone,
  };
  const rankOf = (name: string) => SimRandom.of(seed, crc32(name)).word() / (name in threats ? 1.5 : 1);
  const eligible = known.filter((name) => seed >= (firstSeeds[name] ?? 0));
  const workloads = eligible.toSorted((a, b) => rankOf(a) - rankOf(b)).slice(0, random.pick([1, 2, 2, 4]));
  // Each run has only some kinds of fault, so that those meet each other often.
  const [first = "kill", ...others] = random.shuffled(commonFaults).slice(0, random.between(2, 6));
  const hasFewReplicas = random.chance(0.5);
  const hasOnlyVoters = size > 1 && (hasFewReplicas || shape.voters === 1);
  const incidentShare = random.pick([0, 0.4, 0.6, 0.8, 1]);
  const steps = Array.from({ length: random.between(2, 6) }, (_, number): Step => {
    const pauseMs = random.skewed(100, 6_000);
    const [threat] = random.shuffled(workloads.flatMap((name) => threats[name] ?? []));
    if (threat && random.chance(0.4))
      return "fault" in threat ? { kind: "fault", ...threat, pauseMs } : { kind: "incident", ...threat, pauseMs };
    if (!random.chance(incidentShare)) return { kind: "fault", fault: random.pick([first, ...others]), pauseMs };
    if (hasOnlyVoters && random.chance(0.35)) return { kind: "incident", incident: "corruptOnlyVoter", pauseMs };
    const isOfSoleVoter = size === 1 && number === 0 && random.chance(0.6);
    return {
      kind: "incident",
      incident: random.pick(isOfSoleVoter ? ["snapshot", "grow", "migrate"] : incidentKinds),
      pauseMs,
    };
  });
  return { shape, hasFewReplicas, workloads, steps, provoked: [first, ...others] };
}

/** The plan of the profile `idle`: a random plan, whose nodes get the tiny thresholds of that workload. */
export function drawIdlePlan(seed: number, known: readonly string[], nodes?: number): Plan {
  const plan = drawPlan(seed, known, nodes);
  return { ...plan, workloads: [...plan.workloads, "idle"] };
}

/** The plan of any other profile: one workload, the faults that threaten it, and others that last long enough for an election. */
export function drawFaultPlan(seed: number, workload: string, nodes = 3 + (seed % 3)): Plan {
  const plan = drawPlan(seed, [workload], nodes);
  const random = SimRandom.of(seed, 1);
  const kinds = ["kill", "powerCut", "partition", "partition", "cutLink", ...plan.provoked] as const;
  const own = (threats[workload] ?? []).filter((threat) => "fault" in threat);
  const steps = Array.from({ length: 6 }, (_, number): Step => {
    const [threat] = number % 2 === 0 ? random.shuffled(own) : [];
    const fault = threat ?? { fault: random.pick(kinds), minMs: 3_000 };
    return { kind: "fault", ...fault, pauseMs: random.between(2_000, 8_000) };
  });
  return { ...plan, hasFewReplicas: false, workloads: [workload], steps };
}
