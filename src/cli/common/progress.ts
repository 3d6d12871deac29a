import { formatBytes, formatCount } from "../../base/units.ts";

/** Shows the progress of a command on stderr. */
export interface Progress {
  /** Sets the totals processed so far. */
  update(bytes: number, records: number): void;
  stop(): void;
}

const silent: Progress = { update: () => {}, stop: () => {} };
/** The rate is averaged over the last one to two windows of this length. */
const rateWindowMs = 2_000;

export interface BarOptions {
  /** Unit of the total. Defaults to bytes. */
  readonly unit?: "bytes" | "records";
  /** Bytes that an earlier run processed. They don't count toward the rate. */
  readonly doneBytes?: number;
  /** Whether the counters include records. Default: true. */
  readonly hasRecords?: boolean;
}

/** Shows a bar, or counters if the total is NaN (unknown). Shows nothing unless stderr is a terminal. */
export async function openBar(
  total: number,
  isQuiet: boolean,
  { unit = "bytes", doneBytes = 0, hasRecords = true }: BarOptions = {},
): Promise<Progress> {
  if (isQuiet || !process.stderr.isTTY) return silent;
  const { default: cliProgress } = await import("cli-progress");
  const counters = hasRecords ? "{done}  {records} records  {rate}/s" : "{done}  {rate}/s";
  const format = Number.isNaN(total) ? counters : "{bar} {percentage}%  {done}  {rate}/s";
  const bar = new cliProgress.SingleBar({ format, stream: process.stderr, clearOnComplete: true });
  const rateOf = rateMeter(doneBytes);
  bar.start(Number.isNaN(total) ? 1 : total, 0, { done: formatBytes(0), records: "0", rate: formatBytes(0) });
  return {
    update(bytes, records) {
      const figures = { done: formatBytes(bytes), records: formatCount(records), rate: formatBytes(rateOf(bytes)) };
      bar.update(Number.isNaN(total) ? 0 : { bytes, records }[unit], figures);
    },
    stop: () => bar.stop(),
  };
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
