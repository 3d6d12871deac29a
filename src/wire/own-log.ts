/**
 * Tells from a log's stored voters whether it is its stream's only voter, without loading it.
 * @module
 */
import { sameBytes } from "../base/bytes.ts";
import { decodeVoters, type StoredReplica } from "./checkpoint.ts";

/** Decodes a log's note, the field in which the journal stores the log's voters. Empty if the note can't be decoded. */
export function votersIn(note: Uint8Array): StoredReplica[] {
  try {
    return decodeVoters(note).filter(({ diskId }) => diskId.length === 16);
  } catch {
    return [];
  }
}

/**
 * Whether a log has exactly one voter, and it is on one of `disks`.
 * @param note The log's voters, serialized.
 */
export function isOnlyVoter(note: Uint8Array, disks: readonly Uint8Array[]): boolean {
  const [voter, ...more] = votersIn(note);
  return voter !== undefined && more.length === 0 && disks.some((disk) => sameBytes(disk, voter.diskId));
}

interface NotedLog {
  readonly note: Uint8Array;
  readonly generation: number;
}

/** Whether a log is itself the only voter of its stream, on one of `disks`. */
export function isOwnLog(log: NotedLog, disks: readonly Uint8Array[]): boolean {
  return isOnlyVoter(log.note, disks) && !isSuccessor(log);
}

/** Whether other replicas may be ahead of a log. An empty note names none. */
export function hasOtherVoters(log: NotedLog, disks: readonly Uint8Array[]): boolean {
  return log.note.length > 0 && !isOwnLog(log, disks);
}

/** A rebuilt log begins with its stream's first voters, so its only voter may be its own predecessor. */
export function isSuccessor({ note, generation }: NotedLog): boolean {
  const [voter, ...more] = votersIn(note);
  return voter !== undefined && more.length === 0 && voter.generation < generation;
}
