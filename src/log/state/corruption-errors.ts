/**
 * The errors that report corrupt or missing data of a running log.
 * @module
 */
import { DiskError, isBadMedium } from "../../model/disk-errors.ts";
import { TailraceError } from "../../model/errors.ts";
import { inDataFolder } from "../format/format.ts";
import type { LogState } from "./log-state.ts";

/** Whether an error reports corrupt or missing data. */
export function isCorruption(error: unknown): error is TailraceError {
  return error instanceof TailraceError && error.reason === "damaged";
}

/**
 * The error for corrupt bytes.
 * @param where Path of the file within the data folder.
 */
export function corruptAt(
  where: string,
  at: { position: number; why?: string | undefined },
  group: number,
): TailraceError {
  const why = at.why === undefined ? "" : `: ${at.why}`;
  return unreadable(group, `${where} is corrupt at byte ${at.position}${why}`);
}

/**
 * Converts the error of a read into corruption, if the disk has lost the bytes. Undefined for other errors.
 * @param where Path of the file within the data folder.
 */
export function lostByDisk(error: unknown, where: string, group: number): TailraceError | undefined {
  if (!(error instanceof DiskError && isBadMedium(error.code))) return undefined;
  return unreadable(group, `${where} can't be read: the disk reports ${error.code}`);
}

/** The error for a missing batch: its file is gone, or belongs to another log. */
export function missingIn(folder: string, what: string, group: number): TailraceError {
  return unreadable(group, `${inDataFolder(folder)} has no segment with ${what}`);
}

const restoreHint =
  'Stop the node, then run "tailrace repair" on its data folder. Restore a backup only if it has more than the repair keeps';

/** The error for a read that found corruption. */
export function unreadable(group: number, why: string, todo = restoreHint): TailraceError {
  const what = `Cannot read the log of stream ${group}`;
  return new TailraceError("damaged", { what, why, todo }, { streamId: group });
}

/** The error for an operation that a corrupt log doesn't allow. */
export function corruptLog({ group, durable }: LogState, action: string, why: string): TailraceError {
  const what = `Cannot ${action} the log of stream ${group}`;
  const todo =
    'Intact records can still be read. To append again, stop the node and run "tailrace repair" on its data folder';
  return new TailraceError("damaged", { what, why, todo }, { streamId: group, nextOffset: durable.offset });
}

/**
 * The error for a corrupt batch that must be moved out of a journal file. The batch can't be moved, so the file can
 * never be reused, which is fatal for the data folder.
 */
export function corruptJournaledBatch(slot: number, { group, index }: { group: number; index: number }): DiskError {
  return new DiskError(`journal/${slot} is corrupt: batch ${index} of group ${group} does not match its checksum`);
}
