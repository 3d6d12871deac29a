/**
 * Reads the voters of logs.
 * @module
 */

import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { checkpointPrefixBytes, decodeCheckpoint, encodeVoters, type StoredReplica } from "../../wire/checkpoint.ts";
import { votersIn } from "../../wire/own-log.ts";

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
