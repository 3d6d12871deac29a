/**
 * Decides whether a stored batch continues its log (docs/internals/format.md, "Batch"). Recovery, replication, the
 * self-check of a running node, backups and the offline tools all use these rules.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import type { Hash } from "../../host/hash.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { checkpointPrefix, digestFollows } from "./batch-reader.ts";
import type { LogPosition } from "./log-position.ts";

/**
 * End of a chain of batches. The digest is undefined if the previous batch is unknown, because it was trimmed or lost.
 */
export type ChainEnd = Omit<LogPosition, "digest"> & { readonly digest: Uint8Array | undefined };

/** Why a batch does not follow `end`; `undefined` if it does. If `end` has no digest, any later batch may follow. */
export function whyNotAfter(end: ChainEnd, batch: StoredBatch, hash: Hash): string | undefined {
  const { index, baseOffset } = batch;
  const isNext = end.digest !== undefined;
  if (isNext ? index !== end.index : index < end.index) return `batch ${index} is where batch ${end.index} should be`;
  if (isNext ? baseOffset !== end.offset : baseOffset < end.offset) {
    return `batch ${index} starts at offset ${baseOffset}, not at ${end.offset}`;
  }
  // rule recovered-batches-chain: a stale batch from another history can have the right index and offset
  return whyOtherHistory(end, batch, hash);
}

/** Why a batch with the expected index and offset can't have been appended after `end`; `undefined` if it can. */
function whyOtherHistory(end: ChainEnd, batch: StoredBatch, hash: Hash): string | undefined {
  const { index, term, appendTimeMicros } = batch;
  if (term < end.term) return `batch ${index} has term ${term}, but the one before it has ${end.term}`;
  if (appendTimeMicros < end.appendTimeMicros) return `batch ${index} has an earlier time than the one before it`;
  const before = predecessorOf(batch);
  if (before && end.digest && !(sameBytes(before.digest, end.digest) && before.term === end.term)) {
    return `the checkpoint at index ${index} doesn't match the batch before it`;
  }
  const digest = end.digest ?? before?.digest;
  if (digest && !digestFollows(batch, digest, hash)) {
    return `batch ${index} has a digest that doesn't match the batch before it`;
  }
  return undefined;
}

/**
 * Term and digest of the batch before a checkpoint; `undefined` for other batches. The digest is a view of the payload.
 */
export function predecessorOf({ kind, payload }: StoredBatch): { term: number; digest: Uint8Array } | undefined {
  return kind === BatchKind.checkpoint ? checkpointPrefix(payload) : undefined;
}
