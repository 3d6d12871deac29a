/** Checkpoints as replicas write and read them. */
import type { StoredBatch } from "../base/batch.ts";
import type { VersionedSettings } from "../base/stream-settings.ts";
import type { SegmentLimits } from "../log/types.ts";
import type { StoredCreation } from "../wire/catalogue.ts";
import {
  type CheckpointState,
  checkpointPrefixBytes,
  createdStateBytes,
  decodeCheckpoint,
  encodeCheckpoint,
  type StoredReplica,
} from "../wire/checkpoint.ts";
import type { GroupState } from "./types.ts";

/** Shortest age of a segment that retention asks for, in seconds: also the lowest `segment_max_age_s`. */
const retainedSegmentMinAgeS = 60;

/**
 * When segments end. Retention drops a segment when its newest record is old enough. So a segment that grew for longer than
 * records are kept would keep its first ones for too long.
 */
export function segmentLimitsOf({ segmentMaxBytes, segmentMaxAgeS, retentionAgeS }: VersionedSettings): SegmentLimits {
  const keptS = retentionAgeS === 0 ? segmentMaxAgeS : Math.max(retentionAgeS, retainedSegmentMinAgeS);
  return { maxBytes: segmentMaxBytes, maxAgeMicros: Math.min(segmentMaxAgeS, keptS) * 1e6 };
}

/** The state in a stored checkpoint, behind its first 40 bytes. */
export function decodeStoredCheckpoint(batch: StoredBatch): CheckpointState {
  return decodeCheckpoint(batch.payload.subarray(checkpointPrefixBytes));
}

/** The catalogue's entry for a new stream with these voters. */
export function creationOf(state: GroupState, startOffset: number, voters: readonly StoredReplica[]): StoredCreation {
  const bytes = encodeCheckpoint({ ...state, voters, termStarts: [] });
  // Term and digest of the batch before batch 0 are zeros.
  const checkpoint = new Uint8Array(checkpointPrefixBytes + bytes.length);
  checkpoint.set(bytes, checkpointPrefixBytes);
  return { name: state.name, startOffset, checkpoint };
}

/** The voters that a stream began with. A standalone node names itself by its disk only. */
export function firstVotersOf(creation: StoredCreation): readonly StoredReplica[] {
  return decodeCheckpoint(createdStateBytes(creation)).voters;
}
