import { featuresOfPolicy } from "../access/policy.ts";
import { branched } from "../catalogue/change-kinds.ts";
import type { Hash } from "../host/hash.ts";
import { firstCheckpoint } from "../log/format/batch-writer.ts";
import { builtInSettings, type VersionedSettings } from "../model/stream-settings.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import {
  createdStateBytes,
  decodeCheckpoint,
  encodeCheckpoint,
  encodeCreatedState,
  type StoredReplica,
} from "../wire/checkpoint.ts";
import { initialFacts } from "../wire/control-kinds.ts";
import { archiveFeature, featuresOfQuota } from "../wire/features.ts";
import { metaGroup } from "./check/streams-seen.ts";
import type { NewCatalogue } from "./repair-plan.ts";

/** Used if no checkpoint of the catalogue has survived. */
const defaultSettings: VersionedSettings = { version: 1, ...builtInSettings };

/**
 * Builds the first checkpoint of the new catalogue, encoded as a stored batch. Every stream gets a branch, even one whose log
 * is intact, because the lost part of the catalogue may have paused its retention.
 * @param voter The only voter of the catalogue, and of the streams that are recreated empty.
 * @param options.undecided The streams that may resume from an observer's copy. Their recovery records their branches.
 */
export function catalogueCheckpoint(
  plan: NewCatalogue,
  voter: StoredReplica,
  options: { hash: Hash; nowMicros: number; clusterId: Uint8Array; undecided?: ReadonlySet<number> },
): Uint8Array {
  const { index, offset, term, facts } = plan;
  const made = new Set(plan.emptied);
  const clusterId = plan.clusterId ?? options.clusterId;
  const streams = plan.streams.map((stream) => {
    if (options.undecided?.has(stream.id)) return stream;
    const branch = { offset: plan.ends.get(stream.id) ?? stream.creation.startOffset, micros: options.nowMicros };
    return branched(made.has(stream.id) ? votedBy(stream, voter) : stream, branch);
  });
  const state = encodeCheckpoint({
    name: "_meta",
    voters: [voter],
    ...initialFacts,
    settings: plan.settings ?? defaultSettings,
    logStart: offset,
    termStarts: [],
    producers: [],
    catalogue: {
      ...facts,
      clusterId,
      streams,
      ...(facts.features.includes(archiveFeature) && {
        archiveId: facts.archiveId ?? clusterId,
        shortenedIndex: index,
      }),
      // The policy and the quotas may have outlived the record of their features.
      features: [
        ...facts.features,
        ...(streams.length > 0 ? ["branches" as const] : []),
        ...(facts.policy ? featuresOfPolicy(facts.policy.text) : []),
        ...new Set(facts.quotas.flatMap(featuresOfQuota)),
      ],
    },
  });
  const appendTimeMicros = Math.max(options.nowMicros, plan.sinceMicros);
  return firstCheckpoint({ group: metaGroup, index, baseOffset: offset, term, appendTimeMicros }, state, options.hash);
}

/**
 * Makes `voter` the only voter in the stream's creation record, and returns the changed copy. The stream's log will be
 * recreated from that record.
 */
function votedBy(stream: StoredStream, voter: StoredReplica): StoredStream {
  const { creation } = stream;
  const state = decodeCheckpoint(createdStateBytes(creation));
  const checkpoint = encodeCreatedState({ ...state, voters: [{ ...voter, generation: 0 }] });
  return { ...stream, creation: { name: creation.name, startOffset: creation.startOffset, checkpoint } };
}
