import { every } from "../../base/every.ts";
import { formatBytes, formatCount } from "../../base/units.ts";
import { type Clock, systemClock } from "../../host/clock.ts";
import { type BeginStep, unshownStep } from "../../model/begin-step.ts";
import { notice } from "./notice.ts";

/** Shows the progress of a command on stderr. */
export interface Progress {
  /** Sets the totals processed so far. */
  update(bytes: number, records: number): void;
  readonly step: BeginStep;
  stop(): void;
}

const silent: Progress = { update: () => {}, step: unshownStep, stop: () => {} };
/** The rate is averaged over the last one to two windows of this length. */
const rateWindowMs = 2_000;
/** A command that ends sooner writes no progress to a log file. */
const logEveryMs = 30_000;

export interface BarOptions {
  /** Unit of the total. Defaults to bytes. */
  readonly unit?: "bytes" | "records";
  /** Bytes that an earlier run processed. They don't count toward the rate. */
  readonly doneBytes?: number;
  /** Whether the counters include records. Default: true. */
  readonly hasRecords?: boolean;
}

/** Shows a bar, or counters if the total is NaN (unknown). Unless stderr is a terminal, it shows only steps. */
export async function openBar(
  total: number,
  isQuiet: boolean,
  { unit = "bytes", doneBytes = 0, hasRecords = true }: BarOptions = {},
): Promise<Progress> {
  if (isQuiet) return silent;
  if (!process.stderr.isTTY) return loggedProgress(systemClock, notice);
  const { default: cliProgress } = await import("cli-progress");
  const counters = hasRecords ? "{done}  {records} records  {rate}/s" : "{done}  {rate}/s";
  const format = `${Number.isNaN(total) ? counters : "{bar} {percentage}%  {done}  {rate}/s"}  {step}`;
  const bar = new cliProgress.SingleBar({ format, stream: process.stderr, clearOnComplete: true });
  const rateOf = rateMeter(doneBytes);
  const zeros = { done: formatBytes(0), records: "0", rate: formatBytes(0), step: "" };
  bar.start(Number.isNaN(total) ? 1 : total, 0, zeros);
  return {
    update(bytes, records) {
      const figures = { done: formatBytes(bytes), records: formatCount(records), rate: formatBytes(rateOf(bytes)) };
      bar.update(Number.isNaN(total) ? 0 : { bytes, records }[unit], figures);
    },
    step(name, items) {
      const step = new Step(name, items);
      // The bar converts it to text each time that it is drawn.
      bar.update({ step });
      return step.count;
    },
    stop: () => bar.stop(),
  };
}

/** Writes a line at each interval in which a step has advanced. */
export function loggedProgress(clock: Clock, write: (line: string) => void): Progress {
  let [doneBytes, shown] = [0, ""];
  let step: Step | undefined;
  const timer = every(clock, logEveryMs, () => {
    if (step === undefined || step.done + doneBytes === 0) return;
    const line = doneBytes === 0 ? `${step}` : `${step}, ${formatBytes(doneBytes)} so far`;
    if (line !== shown) write(line);
    shown = line;
  });
  return {
    update(bytes) {
      doneBytes = bytes;
    },
    step(name, items) {
      step = new Step(name, items);
      return step.count;
    },
    stop: () => timer.cancel(),
  };
}

class Step {
  done = 0;
  readonly #name: string;
  readonly #total: number | undefined;

  constructor(name: string, total: number | undefined) {
    this.#name = name;
    this.#total = total;
  }

  readonly count = (count = 1): void => {
    this.done += count;
  };

  toString(): string {
    return `${this.#name}: ${formatCount(this.done)}${this.#total === undefined ? "" : ` of ${formatCount(this.#total)}`}`;
  }
}

/** Returns a function that computes the recent rate in bytes per second. */
function rateMeter(startBytes: number): (bytes: number) => number {
  let from = { ms: performance.now(), bytes: startBytes };
  let middle = from;
  return (bytes) => {
    const ms = performance.now();
    if (ms - middle.ms > rateWindowMs) {
      from = middle;
      middle = { ms, bytes };
    }
    const elapsedMs = ms - from.ms;
    return elapsedMs > 0 ? Math.round(((bytes - from.bytes) / elapsedMs) * 1000) : 0;
  };
}
