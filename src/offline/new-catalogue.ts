import { featuresOfPolicy } from "../access/policy.ts";
import { branched } from "../catalogue/change-kinds.ts";
import { CatalogueEntries } from "../catalogue/entries.ts";
import { rebuiltLog } from "../catalogue/rebuilt-log.ts";
import type { Hash } from "../host/hash.ts";
import { builtInSettings, type VersionedSettings } from "../model/stream-settings.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { createdStateBytes, decodeCheckpoint, encodeCreatedState, type StoredReplica } from "../wire/checkpoint.ts";
import { initialFacts } from "../wire/control-kinds.ts";
import { archiveFeature, featuresOfQuota } from "../wire/features.ts";
import type { NewCatalogue } from "./repair-plan.ts";

/** Used if no checkpoint of the catalogue has survived. */
const defaultSettings: VersionedSettings = { version: 1, ...builtInSettings };

/**
 * Builds the first checkpoint of the new catalogue and its pages, as stored batches. Every stream gets a branch, even one whose
 * log is intact, because the lost part of the catalogue may have paused its retention.
 * @param voter The only voter of the catalogue, and of the streams that are recreated empty.
 * @param options.undecided The streams that may resume from an observer's copy. Their recovery records their branches.
 */
export function catalogueCheckpoint(
  plan: Omit<NewCatalogue, "streams"> & { readonly streams: Iterable<StoredStream> },
  voter: StoredReplica,
  options: { hash: Hash; nowMicros: number; clusterId: Uint8Array; undecided?: ReadonlySet<number> },
): Uint8Array {
  const { index, offset, term, facts } = plan;
  const made = new Set(plan.emptied);
  const clusterId = plan.clusterId ?? options.clusterId;
  const entries = new CatalogueEntries();
  for (const stream of plan.streams) {
    const branch = { offset: plan.ends.get(stream.id) ?? stream.creation.startOffset, micros: options.nowMicros };
    if (options.undecided?.has(stream.id)) entries.put(stream);
    else entries.put(branched(made.has(stream.id) ? votedBy(stream, voter) : stream, branch));
  }
  const state = {
    name: "_meta",
    voters: [voter],
    ...initialFacts,
    settings: plan.settings ?? defaultSettings,
    logStart: offset,
    termStarts: [],
    producers: [],
  };
  const kept = {
    ...facts,
    clusterId,
    ...(facts.features.includes(archiveFeature) && { archiveId: facts.archiveId ?? clusterId, shortenedIndex: index }),
    // The policy and the quotas may have outlived the record of their features.
    features: [
      ...facts.features,
      ...(entries.size > 0 ? ["branches" as const] : []),
      ...(facts.policy ? featuresOfPolicy(facts.policy.text) : []),
      ...new Set(facts.quotas.flatMap(featuresOfQuota)),
    ],
  };
  const position = { index, baseOffset: offset, term, appendTimeMicros: Math.max(options.nowMicros, plan.sinceMicros) };
  return rebuiltLog({ position, state, facts: kept, entries }, options.hash);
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
