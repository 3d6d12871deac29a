/**
 * Profiles steer a run toward rare events. Values that a profile doesn't set are drawn as usual.
 * @module
 */

import type { SimRandom } from "../common/random.ts";
import type { FaultKind, LogPlan } from "./plan.ts";

/** Each profile is named after the event that it makes frequent. */
export type Profile = "cuts" | "ring" | "kept" | "full" | "packed";

interface Steering {
  /** By default it is drawn. */
  readonly faultKind?: FaultKind;
  /** Returns the values that override the random plan. */
  readonly steer: (random: SimRandom, plan: LogPlan) => Partial<LogPlan>;
}

const kibibyte = 1 << 10;
const mebibyte = 1 << 20;

export const profiles: Readonly<Record<Profile, Steering>> = {
  cuts: { faultKind: "sync", steer: cuts },
  ring: { faultKind: "none", steer: ring },
  kept: { faultKind: "sync", steer: kept },
  full: { faultKind: "space", steer: full },
  packed: { steer: packed },
};

export const profileNames: readonly Profile[] = ["cuts", "ring", "kept", "full", "packed"];

/** Many truncations of small segments, in many short processes, some with failing disks. */
function cuts(random: SimRandom, { settings, endings }: LogPlan): Partial<LogPlan> {
  return {
    processes: random.between(5, 9),
    stepsMin: 8,
    stepsMax: 40,
    settings: { ...settings, journalFileBytes: 64 * kibibyte, unflushedMaxBytes: random.pick([200, 2 * kibibyte]) },
    rolling: { maxBytes: random.pick([600, 3 * kibibyte, 20 * kibibyte]), maxAgeMicros: 1e12 },
    groupsMax: random.pick([1, 2]),
    syncFails: 0.01,
    changeSyncFails: random.pick([0.02, 0.25, 0.25]),
    writeBackFails: random.pick([0, 0.003]),
    // Tiny batches span only one or two sectors, so a power cut often keeps or loses a batch as a whole.
    payloadMaxBytes: random.pick([50, 50, 400]),
    large: random.pick([0.1, 0.5]),
    largeMaxBytes: 8 * kibibyte,
    changes: random.pick([0.3, 0.5]),
    changeKinds: ["truncate suffix"],
    followers: 1,
    pauseMaxMs: random.pick([5, 40]),
    endings: {
      ...endings,
      kinds: ["kill", "power cut", "power cut"],
      countsSome: 0.5,
      soon: 0.4,
      soonMax: 200,
      lateFrom: 100,
      lateMax: 500,
      // Idle processes end right after startup. A power cut at that point exposes data that recovery failed to sync.
      powerCuts: 0.1,
      idle: 0.4,
      afterWork: 0.1,
    },
  };
}

/**
 * A tiny journal that wraps around many times, and whose reclamation barely keeps up. Processes end while they write to
 * the journal.
 */
function ring(random: SimRandom, { settings, endings }: LogPlan): Partial<LogPlan> {
  return {
    processes: random.between(2, 4),
    stepsMin: 30,
    stepsMax: 90,
    settings: {
      ...settings,
      journalFileBytes: 64 * kibibyte,
      journalFiles: 2,
      unflushedMaxBytes: 2 * mebibyte,
      // With 0, reclamation can't relocate batches within the journal, and must flush them to segments. That is slow
      // for new logs, so the journal fills up.
      relocateMaxBytes: random.pick([0, 0, 4 * kibibyte]),
      flushedPositionDelayMs: random.pick([1, 20]),
    },
    rolling: { maxBytes: 64 * mebibyte, maxAgeMicros: 1e12 },
    groupsMax: random.pick([8, 16]),
    creations: 0.4,
    payloadMaxBytes: random.pick([300, 2000]),
    large: 0,
    changes: 0,
    pauseMaxMs: random.pick([2, 5]),
    endings: {
      ...endings,
      kinds: ["kill", "power cut", "power cut", "power cut", "power cut"],
      countedOnly: "rotations",
      countsSome: 0.9,
      soonFrom: 1,
      soonMax: 6,
      powerCuts: 0.5,
      afterWork: 0.1,
    },
  };
}

/** Large writes whose syncs fail, so that their data stays in the page cache until a power cut in a later process. */
function kept(random: SimRandom, { settings, endings }: LogPlan): Partial<LogPlan> {
  return {
    processes: random.between(4, 9),
    stepsMax: random.pick([8, 15, 30]),
    settings: { ...settings, journalFileBytes: 64 * kibibyte },
    rolling: { maxBytes: random.pick([20 * kibibyte, 64 * mebibyte]), maxAgeMicros: 1e12 },
    groupsMax: random.pick([1, 2]),
    syncFails: random.pick([0.01, 0.05]),
    writeBackFails: random.pick([0, 0.003, 0.01]),
    large: random.pick([0.6, 0.9]),
    largeMaxBytes: random.pick([8, 16]) * kibibyte,
    changes: 0,
    pauseMaxMs: random.pick([5, 40]),
    endings: {
      ...endings,
      kinds: ["kill", "kill", "power cut"],
      // These odds favor one sequence: the page cache outlives the process whose sync failed, and is lost in a power
      // cut when the next process ends.
      countsSome: 0.5,
      soon: 0.6,
      lateMax: 200,
      powerCuts: 0.1,
      idle: 0.3,
    },
  };
}

/** Truncations on a disk that is often full, and on which overwriting needs space. */
function full(random: SimRandom, { settings, endings }: LogPlan): Partial<LogPlan> {
  return {
    stepsMin: 20,
    stepsMax: 120,
    settings: { ...settings, unflushedMaxBytes: 200 },
    rolling: { maxBytes: random.pick([20 * kibibyte, 64 * mebibyte]), maxAgeMicros: 1e12 },
    groupsMax: random.pick([1, 2]),
    // Otherwise writes to the existing journal files would always find space.
    copyOnWrite: true,
    fills: random.pick([0.1, 0.4]),
    payloadMaxBytes: 300,
    large: random.pick([0.3, 0.8]),
    largeMaxBytes: 8 * kibibyte,
    changes: random.pick([0.2, 0.5]),
    changeKinds: ["truncate suffix"],
    followers: 1,
    pauseMaxMs: random.pick([0, 5]),
    endings: {
      ...endings,
      kinds: ["kill", "kill", "power cut"],
      countsSome: 0,
      soon: 0,
      lateFrom: 100,
      lateMax: 1000,
      powerCuts: 0.1,
      afterWork: 0.6,
    },
  };
}

/** Many logs with little room in the journal's snapshots. Some processes end while they write a table. */
function packed(random: SimRandom, { settings, endings, faultKind }: LogPlan): Partial<LogPlan> {
  return {
    stepsMin: 15,
    stepsMax: random.pick([30, 60, 120]),
    settings: {
      ...settings,
      snapshotMaxBytes: random.pick([2500, 4000, 16_000]),
      packAtLogs: random.pick([1, 1, 3, 100]),
      unusedLogsMax: random.pick([0, 0, 2]),
    },
    releases: random.pick([0.1, 0.4]),
    groupsMax: random.pick([3, 8, 16]),
    creations: 0.3,
    fills: faultKind === "space" ? random.pick([0.02, 0.1]) : 0,
    pauseMaxMs: random.pick([5, 40, 400, 2000]),
    endings: { ...endings, countedOnly: random.pick(["tables", "tables", "segments"]), lateMax: 2500, afterWork: 0.2 },
  };
}
