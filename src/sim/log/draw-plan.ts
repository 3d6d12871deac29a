/**
 * Draws the plan of a run of the log simulation from the run's seed, and lets a profile steer it.
 * @module
 */

import type { SimRandom } from "../common/random.ts";
import type { FaultKind, LogPlan } from "./plan.ts";
import { type Profile, profiles } from "./profiles.ts";

const kibibyte = 1 << 10;

const mebibyte = 1 << 20;

/** The parts of a plan that the caller chooses, instead of drawing them at random. */
export interface PlanChoice {
  readonly faultKind?: FaultKind | undefined;
  readonly profile?: Profile | undefined;
}

/** The plan of a run. */
export function planOf(random: SimRandom, { faultKind, profile }: PlanChoice = {}): LogPlan {
  if (!profile) return drawnPlan(random, faultKind);
  const plan = drawnPlan(random, faultKind ?? profiles[profile].faultKind);
  return { ...plan, ...profiles[profile].steer(random, plan) };
}

function drawnPlan(random: SimRandom, given?: FaultKind): LogPlan {
  const drawn = random.pick<FaultKind>(["none", "none", "none", "sync", "sync", "space", "space", "corruption"]);
  const faultKind = given ?? drawn;
  const fillsDisk = faultKind === "space";
  // A full journal keeps a sixteenth of a file free for startups and shutdowns, which write 4 KiB each. So runs that
  // fill the disk need larger journal files.
  const journalUnitBytes = (fillsDisk ? 512 : 64) * kibibyte;
  const journalFileBytes = random.pick(fillsDisk ? [1, 1, 1, 2] : [1, 1, 1, 1, 1, 1, 2, 4]) * journalUnitBytes;
  const journalFiles = random.between(2, 4);
  const ringBytes = journalFileBytes * journalFiles;
  return {
    faultKind,
    processes: random.between(2, fillsDisk ? 4 : 6),
    stepsMin: 1,
    stepsMax: random.pick([15, 15, 30, 30, 30, 60, 60, 120]),
    settings: {
      journalFileBytes,
      journalUnitBytes,
      journalFiles,
      unflushedMaxBytes: random.pick([2 * kibibyte, 20 * kibibyte, 2 * mebibyte]),
      arenaBytes: random.pick([0, 3 * journalFileBytes]),
      flushedPositionDelayMs: random.pick([1, 20, 100]),
      activeLogsMax: journalFiles % 2,
      segmentHandles: random.pick([1, 3, 100]),
      indexMemoryBytes: random.pick([0, 500, mebibyte]),
      appendQueueMaxBytes: random.pick([journalFileBytes / 2, 6 * journalFileBytes, 64 * mebibyte, 64 * mebibyte]),
      freeSpaceReserve: random.pick([0, 0, 0.01]),
    },
    // In runs that fill the disk, the volume is 16 times as large as the journal, or only 1 to 5 times.
    volumeBytes: fillsDisk
      ? Math.floor(ringBytes * (random.chance(0.7) ? 16 : 1 + 4 * random.fraction()))
      : 1024 * mebibyte,
    rolling: {
      maxBytes: random.pick([600, 3 * kibibyte, 10 * kibibyte, 100 * kibibyte, 64 * mebibyte]),
      maxAgeMicros: random.pick([20_000, 2_000_000, 1e12]),
    },
    groupsMax: random.pick([1, 3, 8]),
    syncFails: faultKind === "sync" ? random.pick([0.005, 0.03]) : 0,
    writeBackFails: faultKind === "sync" ? random.pick([0, 0.003]) : 0,
    changeSyncFails: undefined,
    copyOnWrite: fillsDisk && random.chance(0.2),
    fills: fillsDisk ? random.pick([0, 0.01, 0.03]) : 0,
    payloadMaxBytes: random.pick([300, 2 * kibibyte, Math.floor(journalFileBytes / (fillsDisk ? 68 : 17))]),
    large: random.pick([0, 0.03, 0.2, 0.6]),
    // Usually several large batches fit into one flush. Rarely, a batch is as large as a journal file.
    largeMaxBytes: Math.floor(journalFileBytes / random.pick([1, 4, 8, 8, 8, 8, 8, 8]) / (fillsDisk ? 4 : 1)),
    pauseMaxMs: random.pick([0, 5, 150]),
    changes: random.pick([0, 0.1, 0.3]),
    changeKinds: ["truncate suffix", "truncate suffix", "truncate suffix", "truncate prefix", "install"],
    followers: 0.6,
    creations: 0.1,
    endings: {
      kinds: ["close", "kill", "kill", "power cut", "power cut"],
      countedOnly: "segments",
      countsSome: 0.4,
      soon: 0.3,
      soonFrom: 1,
      soonMax: 60,
      lateFrom: 20,
      lateMax: 800,
      powerCuts: 0.3,
      idle: 0,
      afterWork: 0,
    },
    replicatedAppends: random.pick([0, 0, 0.3, 0.9]),
  };
}
