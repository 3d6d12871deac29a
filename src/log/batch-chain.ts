/**
 * Decides whether a stored batch continues its log (docs/format.md, "Batch" and "Segments"). Recovery, the check of a
 * running log, and the offline tools all use these rules, so they agree on where a log ends.
 * @module
 */
import { type BatchHeader, BatchKind, type StoredBatch } from "../base/batch.ts";
import { sameBytes } from "../base/bytes.ts";
import type { DiskFile } from "../host/disk.ts";
import type { Hash } from "../host/hash.ts";
import { batchBytes, checkpointPrefix, digestFollows, readHeader, whyNoHeader, withPayload } from "./batch-reader.ts";
import { FileWindow } from "./file-window.ts";
import { batchHeader } from "./format.ts";
import type { LogPosition } from "./types.ts";

/** End of a chain of batches. The digest is undefined if the previous batch is unknown: trimmed, or lost. */
export type ChainEnd = Omit<LogPosition, "digest"> & { readonly digest: Uint8Array | undefined };

/** The next batch of a chain, or the reason why there is none. `header` is set if only the header is usable. */
export type NextBatch =
  | { readonly batch: StoredBatch }
  | { readonly batch: undefined; readonly why: string; readonly header: BatchHeader | undefined };

/** An open segment file. */
export interface OpenSegment {
  readonly file: DiskFile;
  readonly group: number;
  readonly firstIndex: number;
  readonly sizeBytes: number;
  readonly hash: Hash;
  /** Returns the digests of the journal's batches at this index. Only a corrupt journal can have more than one. */
  readonly journaled: (index: number) => Promise<readonly Uint8Array[]>;
}

const windowBytes = 1 << 20;

/** Reads the batches of a segment file, and checks that each one continues the chain. */
export class ChainReader {
  readonly #segment: OpenSegment;
  readonly #window: FileWindow;

  constructor(segment: OpenSegment) {
    this.#segment = segment;
    this.#window = new FileWindow(segment.file, segment.sizeBytes, windowBytes);
  }

  /**
   * Reads the batch at `position`, which must follow `end`.
   * @param isUnflushed `position` is at or above the flushed position, so the journal's batches take precedence.
   * @throws {DataFolderError} The batch was written by a newer version.
   */
  async next(position: number, end: ChainEnd, isUnflushed: boolean): Promise<NextBatch> {
    const read = await this.#read(position);
    const { batch } = read;
    if (!batch) return read;
    const why = whyMisplaced(batch, position) ?? whyNotAfter(end, batch, this.#segment.hash);
    if (why !== undefined) return noBatch(why, batch);
    if (!isUnflushed || agreesWithJournal(batch, await this.#segment.journaled(batch.index))) return read;
    return noBatch(`the journal has another batch ${batch.index}`, batch);
  }

  async #read(position: number): Promise<NextBatch> {
    const { group, sizeBytes, hash } = this.#segment;
    const start = await this.#window.bytesAt(position, batchHeader.bytes);
    if (!start) return noBatch(`the file ends after ${sizeBytes - position} bytes of a header`);
    const header = readHeader(start, group, hash);
    if (!header) return noBatch(whyNoHeader(start, group, hash));
    const bytes = await this.#window.bytesAt(position, batchBytes(header));
    if (!bytes) return noBatch(`the file ends within batch ${header.index}`, header);
    const batch = withPayload(bytes, header, hash);
    return batch ? { batch } : noBatch(`the payload of batch ${header.index} does not match its checksum`, header);
  }
}

function noBatch(why: string, header?: BatchHeader): NextBatch {
  return { batch: undefined, why, header };
}

function whyMisplaced({ kind }: StoredBatch, position: number): string | undefined {
  const isCheckpoint = kind === BatchKind.checkpoint;
  // rule segments-begin-with-checkpoint: a checkpoint is at position 0, and nowhere else
  if (isCheckpoint !== (position === 0)) {
    return isCheckpoint
      ? "a checkpoint is in the middle of the segment"
      : "the segment does not begin with a checkpoint";
  }
  return undefined;
}

function agreesWithJournal({ digest }: StoredBatch, journaled: readonly Uint8Array[]): boolean {
  // rule journal-outranks-segments: a failed flush may have left a batch that an acknowledged one has replaced
  return journaled.length === 0 || journaled.some((other) => sameBytes(other, digest));
}

/** Why a batch does not follow `end`; `undefined` if it does. If `end` has no digest, any later batch may follow. */
export function whyNotAfter(end: ChainEnd, batch: StoredBatch, hash: Hash): string | undefined {
  const { index, baseOffset } = batch;
  const isNext = end.digest !== undefined;
  if (isNext ? index !== end.index : index < end.index) return `batch ${index} is where batch ${end.index} should be`;
  if (isNext ? baseOffset !== end.offset : baseOffset < end.offset) {
    return `batch ${index} starts at offset ${baseOffset}, not at ${end.offset}`;
  }
  // rule recovered-batches-chain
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

/** Term and digest of the batch before a checkpoint; `undefined` for other batches. The digest is a view. */
export function predecessorOf({ kind, payload }: StoredBatch): { term: number; digest: Uint8Array } | undefined {
  return kind === BatchKind.checkpoint ? checkpointPrefix(payload) : undefined;
}
