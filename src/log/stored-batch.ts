/**
 * Verifies batches from another replica before they are appended. They are stored byte for byte, or not at all.
 *
 * The digest of a batch covers the digest of the previous batch (docs/format.md, "Batch"). So a batch fits only one
 * position. It is hashed once, here. When it is appended, comparing positions is enough.
 * @module
 */
import { type BatchHeader, BatchKind, type StoredBatch } from "../base/batch.ts";
import { plainBytes, sameBytes } from "../base/bytes.ts";
import { DataFolderError } from "../base/disk-errors.ts";
import type { Hash } from "../host/hash.ts";
import { batchBytes, checkpointPrefix, digestFollows, readHeader, withPayload } from "./batch-reader.ts";
import { batchHeader } from "./format.ts";
import type { LogPosition } from "./types.ts";

/**
 * A batch that was verified to continue the log at a certain position. Its bytes must not change until its append has
 * completed.
 */
export class VerifiedBatch {
  readonly batch: StoredBatch;
  /** End of the log after the batch. */
  readonly end: LogPosition;
  readonly #follows: LogPosition;

  constructor(batch: StoredBatch, follows: LogPosition) {
    this.batch = batch;
    this.#follows = follows;
    this.end = positionAfter(batch);
  }

  /** Whether the batch was verified for `position`. */
  fits(position: LogPosition): boolean {
    return this.#follows === position || samePlace(this.#follows, position);
  }
}

/** Why the batch at `index` was not accepted. Nothing of it was written. */
export class BatchRejectedError extends Error {
  override readonly name = "BatchRejectedError";
  readonly index: number;
  readonly why: string;

  constructor(group: number, { index, why }: { index: number; why: string }) {
    super(`Batch ${index} of group ${group} is rejected: ${why}`);
    this.index = index;
    this.why = why;
  }
}

/** Result of `verifyStored`. */
export interface VerifiedRun {
  /** The valid batches, in order. */
  readonly batches: readonly VerifiedBatch[];
  /** End of the log after them. */
  readonly end: LogPosition;
  /** Their total length. */
  readonly bytes: number;
  /**
   * The first batch that doesn't continue the log; `undefined` if all do. `isShort` is true if the bytes end within
   * that batch, which may otherwise be valid.
   */
  readonly rejected: { readonly index: number; readonly why: string; readonly isShort: boolean } | undefined;
}

/**
 * Verifies contiguous batches from another replica.
 * @param after End of the log that the first batch must continue.
 */
export function verifyStored(
  bytes: Uint8Array,
  { after, group, hash }: { after: LogPosition; group: number; hash: Hash },
): VerifiedRun {
  const plain = plainBytes(bytes);
  const batches: VerifiedBatch[] = [];
  let end = after;
  let at = 0;
  while (at < plain.length) {
    const found = batchAt(plain.subarray(at), end, { group, hash });
    if ("why" in found) return { batches, end, bytes: at, rejected: { index: end.index, ...found } };
    batches.push(found);
    at += batchBytes(found.batch);
    end = found.end;
  }
  return { batches, end, bytes: at, rejected: undefined };
}

/** End of a log whose last batch is this one. */
export function positionAfter(batch: BatchHeader): LogPosition {
  return {
    index: batch.index + 1,
    offset: batch.baseOffset + batch.recordCount,
    appendTimeMicros: batch.appendTimeMicros,
    term: batch.term,
    // A copy, so that the digest doesn't keep a whole message in memory.
    digest: batch.digest.slice(),
  };
}

interface Mismatch {
  readonly why: string;
  readonly isShort: boolean;
}

function batchAt(
  bytes: Uint8Array,
  position: LogPosition,
  { group, hash }: { group: number; hash: Hash },
): VerifiedBatch | Mismatch {
  if (bytes.length < batchHeader.bytes) return { why: "its bytes end in its header", isShort: true };
  const header = headerIn(bytes, group, hash);
  if ("why" in header) return header;
  const why = headerMismatch(header, position);
  if (why !== undefined) return { why, isShort: false };
  if (bytes.length < batchBytes(header)) return { why: "its bytes end in its payload", isShort: true };
  const batch = withPayload(bytes, header, hash);
  if (!batch) return { why: "its payload does not match its checksum", isShort: false };
  if (!hasPreviousDigest(batch, position)) {
    return { why: "it is a checkpoint with the wrong term or digest for the batch before it", isShort: false };
  }
  if (!digestFollows(batch, position.digest, hash)) {
    return { why: "its digest does not follow that of the batch before it", isShort: false };
  }
  return new VerifiedBatch(batch, position);
}

function headerIn(bytes: Uint8Array, group: number, hash: Hash): BatchHeader | Mismatch {
  try {
    return readHeader(bytes, group, hash) ?? { why: "it has no valid header for this group", isShort: false };
  } catch (error) {
    // The header is intact, but a newer version wrote it.
    if (!(error instanceof DataFolderError)) throw error;
    return { why: error.message, isShort: false };
  }
}

/** Why a header is not valid for the next position; `undefined` if it is. */
function headerMismatch(header: BatchHeader, due: LogPosition): string | undefined {
  if (header.index !== due.index) return `its index is ${header.index}`;
  if (header.baseOffset !== due.offset) return `its base offset is ${header.baseOffset}, and ${due.offset} is next`;
  if (header.term < due.term) return `its term is ${header.term}, and that before it is ${due.term}`;
  if (header.term > due.term && header.kind !== BatchKind.leaderChange) {
    return `its term is ${header.term}, and no leader change begins it`;
  }
  if (header.appendTimeMicros < due.appendTimeMicros) return "its time is earlier than that of the batch before it";
  return undefined;
}

/**
 * Whether a checkpoint has the right term and digest of the previous batch. This matters because a log may later begin
 * with that checkpoint (docs/format.md).
 */
function hasPreviousDigest({ kind, payload }: StoredBatch, { term, digest }: LogPosition): boolean {
  if (kind !== BatchKind.checkpoint) return true;
  const said = checkpointPrefix(payload);
  return said !== undefined && said.term === term && sameBytes(said.digest, digest);
}

function samePlace(a: LogPosition, b: LogPosition): boolean {
  return a.index === b.index && a.offset === b.offset && sameBytes(a.digest, b.digest);
}
