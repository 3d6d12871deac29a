/**
 * Reads the voters of logs.
 * @module
 */

import { hex } from "../../base/units.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { checkpointPrefixBytes, decodeCheckpoint, encodeVoters, type StoredReplica } from "../../wire/checkpoint.ts";
import { votersIn } from "../../wire/own-log.ts";

/** Collects the voters of each log from the batches that it visits. */
export class VotersSeen {
  readonly #notes = new Map<number, Uint8Array>();
  /** Most logs have the same voters. */
  readonly #shared = new Map<string, Uint8Array>();

  /** The batches of each stream must be visited in order. */
  visit({ kind, group, payload }: StoredBatch): void {
    if (kind === BatchKind.voters) this.#set(group, votersIn(payload));
    if (kind !== BatchKind.checkpoint) return;
    try {
      this.#set(group, decodeCheckpoint(payload.subarray(checkpointPrefixBytes)).voters);
    } catch {
      // Ignore a checkpoint that can't be decoded, and keep the voters seen so far.
    }
  }

  /** A log's note: its voters, serialized. */
  noteOf(group: number): Uint8Array {
    return this.#notes.get(group) ?? encodeVoters([]);
  }

  #set(group: number, voters: readonly StoredReplica[]): void {
    const note = encodeVoters(voters);
    const key = hex(note);
    if (!this.#shared.has(key)) this.#shared.set(key, note);
    this.#notes.set(group, this.#shared.get(key) ?? note);
  }
}
