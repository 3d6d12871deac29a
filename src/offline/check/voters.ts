/**
 * Reads the voters of logs.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import {
  checkpointPrefixBytes,
  decodeCheckpoint,
  decodeVoters,
  encodeVoters,
  type StoredReplica,
} from "../../wire/checkpoint.ts";

/** Decodes a log's note, the field in which the journal stores the log's voters. Empty if the note can't be decoded. */
export function votersIn(note: Uint8Array): StoredReplica[] {
  try {
    return decodeVoters(note).filter(({ diskId }) => diskId.length === 16);
  } catch {
    return [];
  }
}

/** Collects the voters of each log from the batches that it visits. */
export class VotersSeen {
  readonly #voters = new Map<number, readonly StoredReplica[]>();

  /** The batches of each stream must be visited in order. */
  visit({ kind, group, payload }: StoredBatch): void {
    if (kind === BatchKind.voters) this.#voters.set(group, votersIn(payload));
    if (kind !== BatchKind.checkpoint) return;
    try {
      this.#voters.set(group, decodeCheckpoint(payload.subarray(checkpointPrefixBytes)).voters);
    } catch {
      // Ignore a checkpoint that can't be decoded, and keep the voters seen so far.
    }
  }

  /** A log's note: its voters, serialized. */
  noteOf(group: number): Uint8Array {
    return encodeVoters(this.#voters.get(group) ?? []);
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

/** A rebuilt log begins with its stream's first voters, so its only voter may be its own predecessor. */
export function isSuccessor({ note, generation }: NotedLog): boolean {
  const [voter, ...more] = votersIn(note);
  return voter !== undefined && more.length === 0 && voter.generation < generation;
}
