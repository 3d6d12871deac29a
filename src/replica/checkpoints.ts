/** Helpers for reading checkpoints and creating a stream's first checkpoint. */

import { sameBytes } from "../base/bytes.ts";
import { RecentValues } from "../base/recent-values.ts";
import type { SegmentLimits, Vote } from "../log/state/types.ts";
import type { StoredBatch } from "../model/batch.ts";
import { builtInSettings, hasLocalRetention, type VersionedSettings } from "../model/stream-settings.ts";
import type { StoredCreation } from "../wire/catalogue.ts";
import {
  type CheckpointState,
  checkpointPrefixBytes,
  createdStateBytes,
  decodeCheckpoint,
  encodeCreatedState,
  type StoredReplica,
} from "../wire/checkpoint.ts";
import { splitCreation } from "../wire/split-creation.ts";
import type { GroupMachine, GroupState } from "./types.ts";

/** Lower bound, in seconds, on the segment age limit derived from retention. Equals the minimum `segment_max_age_s`. */
const retainedSegmentMinAgeS = 60;

/**
 * The size and age at which segments roll. The retention age also limits a segment's age: retention removes a segment
 * only when its newest record has expired, so a segment that stayed active longer would keep its first records too
 * long.
 */
export function segmentLimitsOf(
  settings: VersionedSettings,
  machine?: Pick<GroupMachine, "keepsSegments">,
): SegmentLimits {
  const { segmentMaxBytes, segmentMaxAgeS, retentionAgeS, retentionBytes } = settings;
  const keptS = retentionAgeS === 0 ? segmentMaxAgeS : Math.max(retentionAgeS, retainedSegmentMinAgeS);
  const limits = { maxBytes: segmentMaxBytes, maxAgeMicros: Math.min(segmentMaxAgeS, keptS) * 1e6 };
  const hasRetention = retentionAgeS > 0 || retentionBytes > 0 || hasLocalRetention(settings);
  if (machine === undefined || hasRetention || segmentMaxAgeS !== builtInSettings.segmentMaxAgeS) return limits;
  return { ...limits, mayStaySmall: () => machine.keepsSegments === true };
}

/** Decodes the state in a stored checkpoint. The state follows a 40-byte prefix in the payload. */
export function decodeStoredCheckpoint(batch: StoredBatch): CheckpointState {
  return decodeCheckpoint(batch.payload.subarray(checkpointPrefixBytes));
}

/** The catalogue's entry for a new stream with these voters. */
export function creationOf(state: GroupState, startOffset: number, voters: readonly StoredReplica[]): StoredCreation {
  const checkpoint = encodeCreatedState({ ...state, voters, termStarts: [] });
  return { name: state.name, startOffset, checkpoint };
}

/** The state in batch 0 of a stream. */
export function createdStateOf(creation: StoredCreation): CheckpointState {
  const { name, voters, state, isVerbatim } = splitCreation(creation);
  if (isVerbatim) return decodeCheckpoint(createdStateBytes(creation));
  const key = voters + state;
  const known = knownStates.get(key);
  if (known !== undefined) return { ...known, name };
  const decoded = decodeCheckpoint(createdStateBytes(creation));
  knownStates.set(key, decoded);
  return decoded;
}

/** Most new streams differ only in their names. */
const knownStates = new RecentValues<CheckpointState>(256);

/** The initial voters of a stream. A standalone node is identified by its disk id only. */
export function firstVotersOf(creation: StoredCreation): readonly StoredReplica[] {
  const { voters: key, isVerbatim } = splitCreation(creation);
  const voters = knownVoters.get(key) ?? decodeCheckpoint(createdStateBytes(creation)).voters;
  if (!isVerbatim && key !== "") knownVoters.set(key, voters);
  return voters;
}

/** The term and vote with which a disk creates the log of a new stream (`raft/first-election.ts`). */
export function firstVote(voters: readonly StoredReplica[], disk: Uint8Array): Vote {
  const [votedFor] = voters;
  return votedFor && voters.some(({ diskId }) => sameBytes(diskId, disk)) ? { term: 1, votedFor } : { term: 1 };
}

/** Thousands of streams have the same first voters. */
const knownVoters = new RecentValues<readonly StoredReplica[]>(16_384);
