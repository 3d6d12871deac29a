/**
 * Reads and replaces the voters of logs. A voter is identified by its disk id, so when a folder gets a new disk id, its
 * logs need a new voter.
 * @module
 */

import { present } from "../../base/assert.ts";
import { sameBytes } from "../../base/bytes.ts";
import type { DataFolder, GroupLog } from "../../log/state/types.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { becomeSoleVoter } from "../../replica/sole-voter.ts";
import {
  checkpointPrefixBytes,
  decodeCheckpoint,
  decodeVoters,
  encodeVoters,
  type StoredReplica,
} from "../../wire/checkpoint.ts";

/** Number of logs that are changed concurrently, so that one journal sync covers many of them. */
const atOnce = 500;
const readMaxBytes = 1 << 20;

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
 * Makes the folder's disk the only voter of the selected logs, by starting a new term and appending a voters batch in
 * each. Returns the number of logs that were changed.
 * @param former Selects the logs whose only voter is one of these disks.
 * @param alone If true, `former` is ignored: all logs are selected, unless this disk is already their only voter.
 */
export async function takeOver(folder: DataFolder, former: readonly Uint8Array[], alone: boolean): Promise<number> {
  const self = { diskId: folder.diskId, generation: 0 };
  const logs = [...folder.groups()]
    .flatMap((group) => folder.log(group) ?? [])
    .filter((log) => (alone ? !isOnlyVoter(log.note, [self.diskId]) : isOnlyVoter(log.note, former)));
  const waiting = [...logs];
  const work = async () => {
    for (let log = waiting.shift(); log; log = waiting.shift()) await becomeSoleVoter(log, self);
  };
  await Promise.all(Array.from({ length: atOnce }, work));
  return logs.length;
}

/** Appends the only voter of a truncated log's note again, unless the remaining batches name it. */
export async function repeatSoleVoter(log: GroupLog): Promise<void> {
  const voter = present(votersIn(log.note)[0], "the log has one voter");
  const seen = new VotersSeen();
  const belowIndex = log.durableEnd.index;
  // Each segment begins with a checkpoint, which names the voters.
  for (let index = log.segmentSizes().at(-1)?.firstIndex ?? log.base.index; index < belowIndex; ) {
    const batches = await log.read({ from: { index }, belowIndex, maxBytes: readMaxBytes });
    for (const batch of batches) seen.visit(batch);
    index = present(batches.at(-1), "durable batches can be read").index + 1;
  }
  if (!isOnlyVoter(seen.noteOf(log.group), [voter.diskId])) await becomeSoleVoter(log, voter);
}

/**
 * Whether a log has exactly one voter, and it is on one of `disks`.
 * @param note The log's voters, serialized.
 */
export function isOnlyVoter(note: Uint8Array, disks: readonly Uint8Array[]): boolean {
  const [voter, ...more] = votersIn(note);
  return voter !== undefined && more.length === 0 && disks.some((disk) => sameBytes(disk, voter.diskId));
}
