/**
 * The plan of a run of the log, drawn from its seed: sizes, load and faults.
 * @module
 */
import type { LogOptions } from "../log/settings.ts";
import type { SegmentLimits } from "../log/types.ts";
import type { Change } from "./log-model.ts";
import { type Profile, profiles } from "./log-profiles.ts";
import type { SimRandom } from "./random.ts";

/** The kind of faults in a run, besides kills and power cuts. */
export type FaultKind = "none" | "sync" | "room" | "corruption";

/** The plan of a run. Numbers without a unit are probabilities. */
export interface LogPlan {
  readonly faultKind: FaultKind;
  readonly processes: number;
  /** Minimum and maximum number of steps of a process. Most processes have few. */
  readonly stepsMin: number;
  readonly stepsMax: number;
  readonly settings: LogOptions & { readonly journalFileBytes: number; readonly journalFiles: number };
  readonly volumeBytes: number;
  readonly rolling: SegmentLimits;
  readonly groupsMax: number;
  /** Per disk call. */
  readonly syncFails: number;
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
  readonly feeds: number;
}

/** How processes end. */
export interface EndingPlan {
  readonly kinds: readonly [Ending["kind"], ...Ending["kind"][]];
  /** For processes that count only some disk calls: the kind of call, and how frequent such processes are. */
  readonly countedOnly: Exclude<Counted, "all">;
  readonly countsSome: number;
  /** How often a process that counts all calls ends early. */
  readonly soon: number;
  /** Range of the number of calls for a process that ends early (`soon`), and for the others (`late`). */
  readonly soonFrom: number;
  readonly soonMax: number;
  readonly lateFrom: number;
  readonly lateMax: number;
  /** How often a power cut follows the end of a process. */
  readonly powerCuts: number;
  /** How often a process only starts, and is killed. */
  readonly idle: number;
  /** How often a process is killed after all its steps. */
  readonly afterWork: number;
}

/**
 * The disk calls that count toward the end of a process: all, those on segments and their folders, or turns of the
 * journal. A turn is the first write to another journal file.
 */
export type Counted = "all" | "segments" | "turns";

/** How a process ends. */
export interface Ending {
  readonly kind: "close" | "kill" | "power cut";
  /** Number of counted disk calls before the end. A process that completes its steps earlier is closed. Infinite: after all steps. */
  readonly atCall: number;
  /** Which calls count, so that many processes end during writes of that kind. */
  readonly counts: Counted;
  /** A power cut follows before the next process starts. */
  readonly powerCutAfter: boolean;
}

const kibibyte = 1 << 10;
const mebibyte = 1 << 20;

/** The parts of a plan that are given instead of drawn. */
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
  const drawn = random.pick<FaultKind>(["none", "none", "none", "sync", "sync", "room", "room", "corruption"]);
  const faultKind = given ?? drawn;
  const room = faultKind === "room";
  // A full journal keeps a sixteenth of a file free for starts and stops, which take 4 KiB each.
  const journalUnitBytes = (room ? 512 : 64) * kibibyte;
  const journalFileBytes = random.pick(room ? [1, 1, 1, 2] : [1, 1, 1, 1, 1, 1, 2, 4]) * journalUnitBytes;
  const journalFiles = random.between(2, 4);
  const ringBytes = journalFileBytes * journalFiles;
  return {
    faultKind,
    processes: random.between(2, room ? 4 : 6),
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
    // Either the journal takes a sixteenth of the volume, or the volume is so small that it fills up.
    volumeBytes: room ? Math.floor(ringBytes * (random.chance(0.7) ? 16 : 1 + 4 * random.fraction())) : 1024 * mebibyte,
    rolling: {
      maxBytes: random.pick([600, 3 * kibibyte, 10 * kibibyte, 100 * kibibyte, 64 * mebibyte]),
      maxAgeMicros: random.pick([20_000, 2_000_000, 1e12]),
    },
    groupsMax: random.pick([1, 3, 8]),
    syncFails: faultKind === "sync" ? random.pick([0.005, 0.03]) : 0,
    writeBackFails: faultKind === "sync" ? random.pick([0, 0.003]) : 0,
    changeSyncFails: undefined,
    copyOnWrite: room && random.chance(0.2),
    fills: room ? random.pick([0, 0.01, 0.03]) : 0,
    payloadMaxBytes: random.pick([300, 2 * kibibyte, Math.floor(journalFileBytes / (room ? 68 : 17))]),
    large: random.pick([0, 0.03, 0.2, 0.6]),
    // Usually several of them fit into one flush. Rarely one is as large as the journal.
    largeMaxBytes: Math.floor(journalFileBytes / random.pick([1, 4, 8, 8, 8, 8, 8, 8]) / (room ? 4 : 1)),
    pauseMaxMs: random.pick([0, 5, 150]),
    changes: random.pick([0, 0.1, 0.3]),
    changeKinds: ["cut", "cut", "cut", "drop", "install"],
    followers: 0.6,
    creations: 0.1,
    endings: {
      kinds: ["close", "kill", "kill", "power cut", "power cut"],
      ...{ countedOnly: "segments", countsSome: 0.4, soon: 0.3, soonFrom: 1, soonMax: 60, lateFrom: 20, lateMax: 800 },
      ...{ powerCuts: 0.3, idle: 0, afterWork: 0 },
    },
    feeds: random.pick([0, 0, 0.3, 0.9]),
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
