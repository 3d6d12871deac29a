/**
 * The script of a run: its processes, and the steps of each. It can be written as text, shortened and repeated.
 * - A step's random choices depend only on the seed, the process's number and the step's number. So they stay the same
 *   when other steps are omitted.
 * @module
 */

import { numbersIn, numbersTo, rangesOf } from "../common/number-ranges.ts";
import { SimRandom } from "../common/random.ts";
import { withoutParts } from "../runner/shrink.ts";
import { type Counted, type Ending, endingOf, type LogPlan } from "./plan.ts";

export interface ProcessScript extends Ending {
  /** Number of the process in the complete run. It determines the random choices. */
  readonly number: number;
  /** Numbers of its steps. */
  readonly steps: readonly number[];
}

/** The processes of a run, in order. */
export type RunScript = readonly ProcessScript[];

/** The complete run of a seed. */
export function scriptOf(seed: number, plan: LogPlan): RunScript {
  return Array.from({ length: plan.processes }, (_, number) => {
    const random = SimRandom.of(seed, number);
    const process = {
      number,
      ...endingOf(random, plan.endings),
      steps: numbersTo(random.skewed(plan.stepsMin, plan.stepsMax)),
    };
    const { idle, afterWork } = plan.endings;
    const what = random.fraction();
    if (what < idle) return { ...process, atCall: Number.POSITIVE_INFINITY, steps: [] };
    return what < idle + afterWork ? { ...process, atCall: Number.POSITIVE_INFINITY } : process;
  });
}

/** Slightly shorter variants of `script`. The variants that omit the most come first. */
export function* shorterScripts(script: RunScript): Generator<RunScript> {
  for (let i = script.length - 1; i >= 0; i--) yield script.toSpliced(i, 1);
  for (const [i, process] of script.entries()) {
    for (const shorter of shorterProcesses(process)) yield script.with(i, shorter);
  }
}

function* shorterProcesses(process: ProcessScript): Generator<ProcessScript> {
  const { steps, atCall } = process;
  for (const fewer of withoutParts(steps)) yield { ...process, steps: fewer };
  if (!Number.isFinite(atCall)) return;
  for (const call of new Set([atCall >> 1, atCall - (atCall >> 2), atCall - 1])) {
    if (call > 0 && call < atCall) yield { ...process, atCall: call };
  }
}

const letters = { close: "c", kill: "k", "power cut": "p" } as const;
const kinds = { c: "close", k: "kill", p: "power cut" } as const;
const countedLetters = { all: "", segments: "s", tables: "b", rotations: "t" } as const satisfies Record<
  Counted,
  string
>;

/**
 * Formats a script as one word, such as `0k35+:0-4,7/1c:0,1`. For each process, it gives the process's number, how it
 * ends, the disk call at which it ends, and its steps. An `s` after the disk call means that only calls on segments
 * count, a `b` only those on tables, and a `t` only switches to another journal file. A `+` means that a power cut follows.
 */
export function scriptText(script: RunScript): string {
  return script
    .map(({ number, kind, atCall, counts, powerCutAfter, steps }) => {
      const call = Number.isFinite(atCall) ? `${atCall}${countedLetters[counts]}` : "";
      return `${number}${letters[kind]}${call}${powerCutAfter ? "+" : ""}:${rangesOf(steps)}`;
    })
    .join("/");
}

/** Parses the output of `scriptText`. @throws {RangeError} if the text is invalid. */
export function readScript(text: string): RunScript {
  return text.split("/").map((process) => {
    const found = /^(\d+)([ckp])(\d*)([sbt]?)(\+?):([\d,-]*)$/.exec(process) ?? [];
    const [, number, letter, call, counts, plus, steps = ""] = found;
    if (letter !== "c" && letter !== "k" && letter !== "p")
      throw new RangeError(`"${process}" is not a valid process in a run script. Example: 0k35+:0-4,7`);
    return {
      number: Number(number),
      kind: kinds[letter],
      atCall: call ? Number(call) : Number.POSITIVE_INFINITY,
      counts: counts === "s" ? "segments" : counts === "b" ? "tables" : counts === "t" ? "rotations" : "all",
      powerCutAfter: plus === "+",
      steps: numbersIn(steps),
    };
  });
}
