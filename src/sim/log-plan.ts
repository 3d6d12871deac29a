/**
 * The plan of one run of the log simulation, drawn from the run's seed: sizes, load and faults.
 * @module
 */
import type { LogOptions } from "../log/settings.ts";
import type { SegmentLimits } from "../log/types.ts";
import type { Change } from "./log-model.ts";
import { type Profile, profiles } from "./log-profiles.ts";
import type { SimRandom } from "./random.ts";

/** The kind of faults in a run, besides kills and power cuts. */
export type FaultKind = "none" | "sync" | "space" | "corruption";

/** The plan of a run. A field described as "Per step", "Per append" and so on is a probability. */
export interface LogPlan {
  readonly faultKind: FaultKind;
  readonly processes: number;
  /** Minimum number of steps of a process. */
  readonly stepsMin: number;
  /** Maximum number of steps of a process. Most processes have far fewer. */
  readonly stepsMax: number;
  readonly settings: LogOptions & { readonly journalFileBytes: number; readonly journalFiles: number };
  readonly volumeBytes: number;
  readonly rolling: SegmentLimits;
  readonly groupsMax: number;
  /** Per sync: the sync fails. */
  readonly syncFails: number;
  /** Per disk call: a write-back from the page cache fails. */
  readonly writeBackFails: number;
  /** Replaces `syncFails` while a log is truncated, trimmed or replaced. */
  readonly changeSyncFails: number | undefined;
  readonly copyOnWrite: boolean;
  /** Per step: the volume fills up. */
  readonly fills: number;
  /** Largest payload. Most are smaller. */
  readonly payloadMaxBytes: number;
  /** Per append: the batch is large enough to be written directly to its segment. */
  readonly large: number;
  readonly largeMaxBytes: number;
  /** Per step: a log is truncated, trimmed or replaced. */
  readonly changes: number;
  /** Which of these changes occur. */
  readonly changeKinds: readonly [Change["kind"], ...Change["kind"][]];
  /** Per new log: it belongs to a follower, and may be truncated and replaced. */
  readonly followers: number;
  /** Per step: another log is created, up to `groupsMax`. */
  readonly creations: number;
  /** Longest pause between two steps, in milliseconds. */
  readonly pauseMaxMs: number;
  readonly endings: EndingPlan;
  /** Per append: the batches come from a leader on another node. */
  readonly replicatedAppends: number;
}

/** How processes end. Most are stopped by a kill or a power cut after a random number of disk calls. */
export interface EndingPlan {
  readonly kinds: readonly [Ending["kind"], ...Ending["kind"][]];
  /**
   * With the probability `countsSome`, only disk calls of the kind `countedOnly` count toward the end of a process.
   * Otherwise all calls count.
   */
  readonly countedOnly: Exclude<Counted, "all">;
  readonly countsSome: number;
  /** The probability that a process ends early if all its disk calls count. If only some count, it always does. */
  readonly soon: number;
  /** A process that ends early does so after `soonFrom` to `soonMax` counted disk calls. */
  readonly soonFrom: number;
  readonly soonMax: number;
  /** A process that doesn't end early ends after `lateFrom` to `lateMax` disk calls. */
  readonly lateFrom: number;
  readonly lateMax: number;
  /** The probability that a power cut follows the end of a process. */
  readonly powerCuts: number;
  /** The probability that a process has no steps, and ends right after startup. */
  readonly idle: number;
  /** The probability that a process ends only after all its steps. */
  readonly afterWork: number;
}

/**
 * The disk calls that count toward the end of a process: all calls, calls on segments and their folders, or
 * `rotations`: the writes with which the journal switches to another file.
 */
export type Counted = "all" | "segments" | "rotations";

/** How a process ends. */
export interface Ending {
  readonly kind: "close" | "kill" | "power cut";
  /**
   * The process ends after this many counted disk calls. If it completes its steps earlier, it closes the data folder
   * normally. If infinite, the process ends after all its steps.
   */
  readonly atCall: number;
  /** Which disk calls count. Counting only one kind makes many processes end during calls of that kind. */
  readonly counts: Counted;
  /** A power cut follows before the next process starts. */
  readonly powerCutAfter: boolean;
}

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

/** Draws how one process ends. */
export function endingOf(random: SimRandom, plan: EndingPlan): Ending {
  const kind = random.pick(plan.kinds);
  const counts = kind !== "close" && random.chance(plan.countsSome) ? plan.countedOnly : "all";
  const soon = counts !== "all" || random.chance(plan.soon);
  const drawnCall = () =>
    soon ? random.skewed(plan.soonFrom, plan.soonMax) : random.skewed(plan.lateFrom, plan.lateMax);
  const atCall = kind === "close" ? Number.POSITIVE_INFINITY : drawnCall();
  return { kind, atCall, counts, powerCutAfter: random.chance(plan.powerCuts) };
}
