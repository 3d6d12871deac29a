/**
 * The plan of one run of the log simulation, drawn from the run's seed: sizes, load and faults.
 * @module
 */
import type { LogOptions } from "../../log/state/settings.ts";
import type { SegmentLimits } from "../../log/state/types.ts";
import type { SimRandom } from "../common/random.ts";
import type { Change } from "./model.ts";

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
  /** Per step: an idle log is given up, so that its objects may be dropped. If set, the folder packs its logs. */
  readonly releases?: number;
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
 * The disk calls that count toward the end of a process: all calls, calls on segments and their folders, calls on tables, or
 * `rotations`: the writes with which the journal switches to another file.
 */
export type Counted = "all" | "segments" | "tables" | "rotations";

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
