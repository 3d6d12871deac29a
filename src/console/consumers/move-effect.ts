import { counted } from "../../base/units.ts";
import type { Progress } from "./consumer.ts";

export interface MoveTarget {
  readonly offset: bigint;
  /** The stream's first offset. Records below it are neither skipped nor delivered again. */
  readonly logStart: bigint;
}

/** Says how many records a move skips, and how many it repeats. Empty if it does neither. */
export function moveEffects(
  { oldestOffset, nextOffset, pending }: Progress,
  { offset, logStart }: MoveTarget,
): string[] {
  const next = nextOffset > logStart ? nextOffset : logStart;
  const skips = (count: bigint, bound = "") =>
    count > 0n
      ? [`${bound}${counted(count, "unprocessed record is", "unprocessed records are")} skipped for good.`]
      : [];
  const repeats = (count: bigint, bound = "") =>
    count > 0n ? [`${bound}${counted(count, "processed record is", "processed records are")} delivered again.`] : [];
  if (offset >= next) return skips(pending + offset - next);
  if (offset <= oldestOffset) return repeats(next - offset - pending);
  // A group doesn't report which of the records in this range are done.
  const pendingBelow = pending < offset - oldestOffset ? pending : offset - oldestOffset;
  return [...skips(pendingBelow, "Up to "), ...repeats(next - offset - (pending - pendingBelow), "Up to ")];
}
