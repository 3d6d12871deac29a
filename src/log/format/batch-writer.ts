/**
 * Writes batch headers (docs/internals/format.md, "Batch").
 * @module
 */

import { joinBytes, putU16, putU32, putU64 } from "../../base/bytes.ts";
import type { Hash } from "../../host/hash.ts";
import { BatchKind, type ProducerPosition } from "../../model/batch.ts";
import { batchHeader as at, checkpointPrefixBytes, digestBytes, formatVersion } from "./format.ts";

/** Fields of a batch header that the leader assigns. */
export interface BatchFields {
  readonly kind: BatchKind;
  readonly flags?: number | undefined;
  readonly group: number;
  readonly index: number;
  readonly baseOffset: number;
  readonly recordCount: number;
  readonly term: number;
  readonly appendTimeMicros: number;
  readonly producer?: ProducerPosition | undefined;
}

/**
 * Writes the header of a batch into `header`, and computes its digest. The digest covers the batch from byte 4 on, with
 * `previousDigest` in the digest field.
 * @param batch The whole batch, if header and payload are contiguous. It can then be hashed in one call, without a
 * copy.
 */
export function writeBatchHeader(
  header: Uint8Array,
  payload: Uint8Array,
  fields: BatchFields,
  previousDigest: Uint8Array,
  hash: Hash,
  batch?: Uint8Array,
): void {
  header.fill(0, 0, at.bytes);
  putU16(header, at.magicAt, at.magic);
  header[at.versionAt] = formatVersion;
  header[at.kindAt] = fields.kind;
  putU16(header, at.flagsAt, fields.flags ?? 0);
  putU32(header, at.payloadBytesAt, payload.length);
  putU64(header, at.groupAt, fields.group);
  putU64(header, at.indexAt, fields.index);
  putU64(header, at.baseOffsetAt, fields.baseOffset);
  putU32(header, at.recordsAt, fields.recordCount);
  putU32(header, at.offsetSpanAt, fields.recordCount);
  putU64(header, at.termAt, fields.term);
  putU64(header, at.appendTimeAt, fields.appendTimeMicros);
  const { producer } = fields;
  if (producer) {
    header.set(producer.id, at.producerIdAt);
    putU64(header, at.sequenceAt, producer.sequence);
    putU32(header, at.producerEpochAt, producer.epoch);
  }
  putU32(header, at.payloadCrcAt, hash.crc32(payload));
  header.set(previousDigest, at.digestAt);
  const parts = batch ? [batch.subarray(at.magicAt)] : [header.subarray(at.magicAt, at.bytes), payload];
  hash.sha256Into(parts, header, at.digestAt);
  putU32(header, at.crcAt, hash.crc32(header.subarray(at.magicAt, at.bytes)));
}

/** Payload of a checkpoint: the term and digest of the preceding batch, then the state machine's snapshot. */
export function checkpointPayload(term: number, digest: Uint8Array, state: Uint8Array): Uint8Array {
  const payload = new Uint8Array(checkpointPrefixBytes + state.length);
  putU64(payload, 0, term);
  payload.set(digest.subarray(0, digestBytes), 8);
  payload.set(state, checkpointPrefixBytes);
  return payload;
}

/** Encodes the first checkpoint of a new log, which has no previous batch. Returns header and payload in one array. */
export function firstCheckpoint(
  fields: Omit<BatchFields, "kind" | "recordCount">,
  state: Uint8Array,
  hash: Hash,
): Uint8Array {
  const noDigest = new Uint8Array(digestBytes);
  const payload = checkpointPayload(fields.term, noDigest, state);
  const batch = joinBytes([new Uint8Array(at.bytes), payload]);
  writeBatchHeader(batch, payload, { ...fields, kind: BatchKind.checkpoint, recordCount: 0 }, noDigest, hash, batch);
  return batch;
}
