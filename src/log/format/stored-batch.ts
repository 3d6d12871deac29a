/**
 * Verifies batches from another replica before they are appended. They are stored byte for byte, or not at all.
 *
 * The digest of a batch covers the digest of the previous batch (docs/internals/format.md, "Batch"). So a batch fits
 * only one position. Each batch is hashed once, here. The append then only checks that the log still ends at that
 * position.
 * @module
 */

import { plainBytes, sameBytes } from "../../base/bytes.ts";
import type { Hash } from "../../host/hash.ts";
import { type BatchHeader, BatchKind, type StoredBatch } from "../../model/batch.ts";
import { DataFolderError } from "../../model/disk-errors.ts";
import { predecessorOf, whyNotAfter } from "./batch-chain.ts";
import { batchBytes, readHeader, whyNoHeader, withPayload } from "./batch-reader.ts";
import { batchHeader } from "./format.ts";
import type { LogPosition } from "./log-position.ts";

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
    return this.#follows === position || samePosition(this.#follows, position);
  }
}

/** The batch at `index` was rejected, and no part of it was written. */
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
  /** End of the log after the valid batches. */
  readonly end: LogPosition;
  /** Total length of the valid batches. */
  readonly bytes: number;
  /** The first batch that doesn't continue the log; `undefined` if all do. */
  readonly rejected: { readonly index: number; readonly why: string } | undefined;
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
    const batch = batchAfter(end, plain.subarray(at), group, hash);
    if (typeof batch === "string") return { batches, end, bytes: at, rejected: { index: end.index, why: batch } };
    const verified = new VerifiedBatch(batch, end);
    batches.push(verified);
    at += batchBytes(batch);
    end = verified.end;
  }
  return { batches, end, bytes: at, rejected: undefined };
}

/** Like `verifyStored`, for one batch whose checksums `readBatch` has verified. Undefined if it is rejected. */
export function verifyRead(batch: StoredBatch, after: LogPosition, hash: Hash): VerifiedBatch | undefined {
  const why = whyNotAfter(after, batch, hash) ?? whyNotFromLeader(after, batch);
  return why === undefined ? new VerifiedBatch(batch, after) : undefined;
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

/** Reads the batch at the start of `bytes`, which must follow `end`. Returns the reason if the batch is invalid. */
function batchAfter(end: LogPosition, bytes: Uint8Array, group: number, hash: Hash): StoredBatch | string {
  if (bytes.length < batchHeader.bytes) return "its header is incomplete";
  const header = headerIn(bytes, group, hash);
  if (typeof header === "string") return header;
  if (bytes.length < batchBytes(header)) return "its payload is incomplete";
  const batch = withPayload(bytes, header, hash);
  if (!batch) return "its payload does not match its checksum";
  return whyNotAfter(end, batch, hash) ?? whyNotFromLeader(end, batch) ?? batch;
}

function headerIn(bytes: Uint8Array, group: number, hash: Hash): BatchHeader | string {
  try {
    return readHeader(bytes, group, hash) ?? whyNoHeader(bytes, group, hash);
  } catch (error) {
    // The header is intact, but a newer version wrote it.
    if (!(error instanceof DataFolderError)) throw error;
    return error.message;
  }
}

/**
 * Checks that a batch obeys the rules that every leader follows. The batch is already known to continue the digest
 * chain. Returns the violation, or `undefined` if there is none.
 */
function whyNotFromLeader(end: LogPosition, batch: StoredBatch): string | undefined {
  const { kind, term } = batch;
  if (term > end.term && kind !== BatchKind.leaderChange) return `it begins term ${term}, but is not a leader change`;
  // A checkpoint may later become the log's first batch, so it must hold the previous batch's term and digest.
  if (kind === BatchKind.checkpoint && !predecessorOf(batch)) return "it is a checkpoint, but its payload is too short";
  return undefined;
}

function samePosition(a: LogPosition, b: LogPosition): boolean {
  return a.index === b.index && a.offset === b.offset && sameBytes(a.digest, b.digest);
}
