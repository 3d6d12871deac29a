/**
 * Rebuilds the catalogue from the remaining streams after part of its log was lost. The new log begins with a
 * checkpoint that lists those streams. A stream's id is an index in this log, so the checkpoint gets an index above
 * every existing stream id, and no id is reused.
 * @module
 */
import { BatchKind } from "../../base/batch.ts";
import type { VersionedSettings } from "../../base/stream-settings.ts";
import type { Hash } from "../../host/hash.ts";
import { checkpointPayload, writeBatchHeader } from "../../log/batch-writer.ts";
import { batchHeader, digestBytes } from "../../log/format.ts";
import { noneChosen, type StoredStream } from "../../wire/catalogue.ts";
import {
  checkpointPrefixBytes,
  decodeCheckpoint,
  encodeCheckpoint,
  type StoredReplica,
} from "../../wire/checkpoint.ts";
import type { NewCatalogue } from "./repair-plan.ts";
import { metaGroup } from "./streams-seen.ts";

/** Used if no checkpoint of the catalogue has survived. */
const defaultSettings: VersionedSettings = {
  version: 1,
  segmentMaxBytes: 64 << 20,
  segmentMaxAgeS: 7 * 86_400,
  retentionBytes: 0,
  retentionAgeS: 0,
  recordMaxBytes: 0,
  batchMaxBytes: 0,
  replicationFactor: 0,
};

/**
 * Builds the first checkpoint of the new catalogue, encoded as a stored batch.
 * @param voter The only voter of the catalogue, and of the streams that are recreated empty.
 */
export function catalogueCheckpoint(
  plan: NewCatalogue,
  voter: StoredReplica,
  options: { hash: Hash; nowMicros: number; clusterId: Uint8Array },
): Uint8Array {
  const { index, offset, term } = plan;
  const made = new Set(plan.emptied);
  const state = encodeCheckpoint({
    name: "_meta",
    voters: [voter],
    settings: plan.settings ?? defaultSettings,
    logStart: offset,
    termStarts: [],
    producers: [],
    fence: new Uint8Array(0),
    catalogue: {
      clusterId: plan.clusterId ?? options.clusterId,
      streams: plan.streams.map((stream) => (made.has(stream.id) ? votedBy(stream, voter) : stream)),
      chosen: noneChosen,
      policy: plan.policy,
    },
  });
  const payload = checkpointPayload(term, new Uint8Array(digestBytes), state);
  const batch = new Uint8Array(batchHeader.bytes + payload.length);
  batch.set(payload, batchHeader.bytes);
  const stamp = {
    kind: BatchKind.checkpoint,
    group: metaGroup,
    index,
    baseOffset: offset,
    recordCount: 0,
    term,
    appendTimeMicros: Math.max(options.nowMicros, plan.sinceMicros),
  };
  writeBatchHeader(batch, payload, stamp, new Uint8Array(digestBytes), options.hash, batch);
  return batch;
}

/** Returns the stream with `voter` as the only voter in its creation record, from which its log will be recreated. */
function votedBy(stream: StoredStream, voter: StoredReplica): StoredStream {
  const { creation } = stream;
  const state = decodeCheckpoint(creation.checkpoint.subarray(checkpointPrefixBytes));
  const encoded = encodeCheckpoint({ ...state, voters: [voter] });
  const checkpoint = new Uint8Array(checkpointPrefixBytes + encoded.length);
  checkpoint.set(encoded, checkpointPrefixBytes);
  return { ...stream, creation: { ...creation, checkpoint } };
}
