import { present } from "../../base/assert.ts";
import { readU16, readU32, readU64, sameBytes } from "../../base/bytes.ts";
import type { Hash } from "../../host/hash.ts";
import { type BatchHeader, BatchKind, type ProducerPosition, type StoredBatch } from "../../model/batch.ts";
import { DataFolderError } from "../../model/disk-errors.ts";
import {
  batchHeader as at,
  batchMaxBytes,
  checkpointPrefixBytes,
  digestBytes,
  formatVersion,
  producerIdBytes,
  segmentName,
} from "./format.ts";

/** Batch kinds, indexed by their numeric value. */
const kinds: readonly (BatchKind | undefined)[] = Object.values(BatchKind).sort((a, b) => a - b);

/** Memory for `digestFollows`. A batch that fits is copied here, because hashing one buffer needs no hash object. */
const scratch = new Uint8Array(4 << 10);
const scratchDigest = new Uint8Array(digestBytes);

/**
 * Reads a header of `group` at the start of `bytes`; `undefined` if there is none with a valid checksum. The header's
 * digest is a view of `bytes`.
 * @throws {DataFolderError} The header is valid, but its version or flags come from a newer release of tailrace.
 */
export function readHeader(bytes: Uint8Array, group: number, hash: Hash): BatchHeader | undefined {
  return hasValidHeader(bytes, 0, hash) ? decodeHeader(bytes, group) : undefined;
}

/** Whether a header with the right magic and checksum begins at `start`. */
export function hasValidHeader(bytes: Uint8Array, start: number, hash: Hash): boolean {
  return (
    start + at.bytes <= bytes.length &&
    readU16(bytes, start + at.magicAt) === at.magic &&
    readU32(bytes, start + at.crcAt) === hash.crc32(bytes.subarray(start + at.magicAt, start + at.bytes))
  );
}

/**
 * Like `readHeader`, but without verifying the checksum, for a batch inside a valid journal frame. The frame's checksum
 * already covers the batch, and verifying it twice would slow down recovery, which reads the whole journal.
 */
export function readHeaderInFrame(bytes: Uint8Array, group: number): BatchHeader | undefined {
  if (bytes.length < at.bytes || readU16(bytes, at.magicAt) !== at.magic) return undefined;
  const header = decodeHeader(bytes, group);
  return header && batchBytes(header) <= bytes.length ? header : undefined;
}

function decodeHeader(bytes: Uint8Array, group: number): BatchHeader | undefined {
  if (readU64(bytes, at.groupAt) !== group) return undefined;
  const payloadBytes = readU32(bytes, at.payloadBytesAt);
  const recordCount = readU32(bytes, at.recordsAt);
  const kind = kinds[bytes[at.kindAt] ?? 0];
  const unknown = unknownValueIn(bytes);
  if (kind === undefined || unknown !== undefined) throw newerVersion(`A batch with ${unknown}`);
  const header: BatchHeader = {
    kind,
    codec: bytes[at.codecAt] ?? 0,
    flags: readU16(bytes, at.flagsAt) || undefined,
    payloadBytes,
    group,
    index: readU64(bytes, at.indexAt),
    baseOffset: readU64(bytes, at.baseOffsetAt),
    recordCount,
    term: readU64(bytes, at.termAt),
    appendTimeMicros: readU64(bytes, at.appendTimeAt),
    digest: bytes.subarray(at.digestAt, at.bytes),
    producer: hasProducer(bytes) ? producerIn(bytes) : undefined,
  };
  const isValid =
    at.bytes + payloadBytes <= batchMaxBytes &&
    Number.isSafeInteger(header.index) &&
    Number.isSafeInteger(header.baseOffset + recordCount) &&
    Number.isSafeInteger(header.term) &&
    Number.isSafeInteger(header.appendTimeMicros) &&
    Number.isSafeInteger(header.producer?.sequence ?? 0);
  return isValid ? header : undefined;
}

function hasProducer(bytes: Uint8Array): boolean {
  const id = at.producerIdAt;
  return (readU32(bytes, id) | readU32(bytes, id + 4) | readU32(bytes, id + 8) | readU32(bytes, id + 12)) !== 0;
}

function producerIn(bytes: Uint8Array): ProducerPosition {
  return {
    id: bytes.slice(at.producerIdAt, at.producerIdAt + producerIdBytes),
    epoch: readU32(bytes, at.producerEpochAt),
    sequence: readU64(bytes, at.sequenceAt),
  };
}

/** Describes the first header field with a value that only a newer version can write; `undefined` if there is none. */
function unknownValueIn(bytes: Uint8Array): string | undefined {
  if (bytes[at.versionAt] !== formatVersion) return `version ${bytes[at.versionAt]}`;
  if (kinds[bytes[at.kindAt] ?? 0] === undefined) return `kind ${bytes[at.kindAt]}`;
  if (bytes[at.codecAt] !== 0) return `codec ${bytes[at.codecAt]}`;
  if (bytes[at.paddingAt] !== 0) return `padding ${bytes[at.paddingAt]}`;
  const flags = readU16(bytes, at.flagsAt);
  if ((flags & at.flagsToKnow) !== 0) return `flags ${flags}`;
  const span = readU32(bytes, at.offsetSpanAt);
  return span === readU32(bytes, at.recordsAt) ? undefined : `offset span ${span}`;
}

/** Reads a batch at the start of `bytes`; `undefined` if it is incomplete or a checksum is wrong. */
export function readBatch(bytes: Uint8Array, group: number, hash: Hash): StoredBatch | undefined {
  const header = readHeader(bytes, group, hash);
  return header && withPayload(bytes, header, hash);
}

/** Whole batches, as in a segment, that this process has made or verified. */
export function readBatches(bytes: Uint8Array, group: number, hash: Hash): StoredBatch[] {
  const batches: StoredBatch[] = [];
  for (let at = 0; at < bytes.length;) {
    const batch = present(readBatch(bytes.subarray(at), group, hash), `the batch at byte ${at} is invalid`);
    batches.push(batch);
    at += batchBytes(batch);
  }
  return batches;
}

/** Adds the payload to a header from the start of `bytes`; `undefined` if the payload is incomplete or corrupt. */
export function withPayload(bytes: Uint8Array, header: BatchHeader, hash: Hash): StoredBatch | undefined {
  if (bytes.length < at.bytes + header.payloadBytes) return undefined;
  const payload = bytes.subarray(at.bytes, at.bytes + header.payloadBytes);
  if (readU32(bytes, at.payloadCrcAt) !== hash.crc32(payload)) return undefined;
  return batchIn(bytes, header, payload);
}

/** A batch whose fields are known, as views of `bytes`, which begin with it. Nothing is verified. */
export function batchIn(
  bytes: Uint8Array,
  fields: BatchHeader,
  payload = bytes.subarray(at.bytes, batchBytes(fields)),
): StoredBatch {
  // Spreading `fields` and then adding properties takes several times as long.
  return {
    kind: fields.kind,
    codec: fields.codec,
    flags: fields.flags,
    payloadBytes: fields.payloadBytes,
    group: fields.group,
    index: fields.index,
    baseOffset: fields.baseOffset,
    recordCount: fields.recordCount,
    term: fields.term,
    appendTimeMicros: fields.appendTimeMicros,
    digest: bytes.subarray(at.digestAt, at.bytes),
    producer: fields.producer,
    header: bytes.subarray(0, at.bytes),
    payload,
  };
}

/** Describes why `readHeader` found no header of `group`. */
export function whyNoHeader(bytes: Uint8Array, group: number, hash: Hash): string {
  if (bytes.length < at.bytes) return `the file ends after ${bytes.length} bytes of a header`;
  if (readU16(bytes, at.magicAt) !== at.magic) return "no batch begins here";
  const found = identityIn(bytes, hash);
  if (!found) return "the header of the batch does not match its checksum";
  return found.group === group
    ? "the header of the batch has invalid values"
    : `this is a batch of stream ${found.group}`;
}

/**
 * Describes a file that holds a different segment from the one that its name indicates. Returns `undefined` if the name
 * is right, or if the first header is invalid.
 * @param bytes The beginning of the file.
 */
export function whyMisnamed(
  bytes: Uint8Array,
  segment: { group: number; firstIndex: number },
  hash: Hash,
): string | undefined {
  const found = identityIn(bytes, hash);
  if (!found) return undefined;
  const { group, index, isCheckpoint } = found;
  if (group === segment.group && index === segment.firstIndex) return undefined;
  const begins = `begins with batch ${index}`;
  if (group !== segment.group)
    return `holds the segment of stream ${group} that ${begins}, which belongs in groups/${group}`;
  if (!isCheckpoint) return `${begins}, but its name says batch ${segment.firstIndex}`;
  return `holds the segment that ${begins}, which belongs in ${segmentName(index)}`;
}

/**
 * Group and first index of a segment according to its contents; `undefined` if it doesn't begin with a valid checkpoint
 * header.
 * @param bytes The beginning of the file.
 */
export function segmentIn(bytes: Uint8Array, hash: Hash): { group: number; firstIndex: number } | undefined {
  const found = identityIn(bytes, hash);
  return found?.isCheckpoint ? { group: found.group, firstIndex: found.index } : undefined;
}

/** Group and index in a header; `undefined` if its checksum is wrong. */
function identityIn(
  bytes: Uint8Array,
  hash: Hash,
): { group: number; index: number; isCheckpoint: boolean } | undefined {
  if (!hasValidHeader(bytes, 0, hash)) return undefined;
  const isCheckpoint = bytes[at.kindAt] === BatchKind.checkpoint;
  return { group: readU64(bytes, at.groupAt), index: readU64(bytes, at.indexAt), isCheckpoint };
}

/** Whether the batch's digest continues the chain after `previousDigest`. */
export function digestFollows(batch: StoredBatch, previousDigest: Uint8Array, hash: Hash): boolean {
  const { header, payload } = batch;
  const isSmall = at.bytes + payload.length <= scratch.length;
  scratch.set(header);
  scratch.set(previousDigest, at.digestAt);
  if (isSmall) scratch.set(payload, at.bytes);
  const covered = scratch.subarray(at.magicAt, isSmall ? at.bytes + payload.length : at.bytes);
  hash.sha256Into(isSmall ? [covered] : [covered, payload], scratchDigest, 0);
  return sameBytes(scratchDigest, batch.digest);
}

/**
 * Like `digestFollows`, for a batch whose header and payload are contiguous at the start of `bytes`. They are hashed as
 * a single buffer.
 */
export function digestInFrameFollows(
  bytes: Uint8Array,
  batch: BatchHeader,
  previousDigest: Uint8Array,
  hash: Hash,
): boolean {
  const covered = new Uint8Array(bytes.subarray(at.magicAt, batchBytes(batch)));
  covered.set(previousDigest, at.digestAt - at.magicAt);
  const computed = new Uint8Array(digestBytes);
  hash.sha256Into([covered], computed, 0);
  return sameBytes(computed, batch.digest);
}

/** Reads the previous batch's term and digest from a checkpoint's payload; `undefined` if the payload is too short. */
export function checkpointPrefix(payload: Uint8Array): { term: number; digest: Uint8Array } | undefined {
  if (payload.length < checkpointPrefixBytes) return undefined;
  return { term: readU64(payload, 0), digest: payload.subarray(8, checkpointPrefixBytes) };
}

/** Length of a batch, header included. */
export function batchBytes(header: BatchHeader): number {
  return at.bytes + header.payloadBytes;
}

/** The error for data that a newer version of tailrace wrote. */
export function newerVersion(what: string): DataFolderError {
  return new DataFolderError(
    `${what} was written by a newer version of tailrace`,
    "Start the node with that version of tailrace, or a newer one",
  );
}
