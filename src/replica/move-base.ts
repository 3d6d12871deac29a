/**
 * Removes the trimmed segments of a log, also on a full disk.
 * @module
 */
import type { GroupLog } from "../log/state/types.ts";
import { NoSpaceError } from "../model/disk-errors.ts";

/**
 * A base that is only in the journal needs space for its flush. Without it, the older half of the segments goes first.
 * @param onMoved Runs after each step.
 * @throws {NoSpaceError} The base may have moved part of the way.
 */
export async function moveBase(log: GroupLog, baseIndex: number, onMoved?: () => Promise<void>): Promise<void> {
  try {
    await log.truncatePrefix(baseIndex);
  } catch (error) {
    if (!(error instanceof NoSpaceError)) throw error;
    const earlier = log
      .segmentSizes()
      .filter(({ firstIndex }) => firstIndex > log.base.index && firstIndex < baseIndex);
    const middle = earlier[earlier.length >> 1];
    if (middle === undefined) throw error;
    await moveBase(log, middle.firstIndex, onMoved);
    return await moveBase(log, baseIndex, onMoved);
  }
  await onMoved?.();
}
