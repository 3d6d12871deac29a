/**
 * The types of a stored batch, shared by all layers. docs/internals/format.md defines its bytes, and `log/` reads and
 * writes them.
 * @module
 */
import { present } from "../base/assert.ts";
import { type CloseReason, closeReasons } from "./close-reason.ts";

/** Kinds of stored batches. `tailrace.v1.BatchKind` and the header's kind byte use the same numbers. */
export const BatchKind = {
  records: 0,
  checkpoint: 1,
  leaderChange: 2,
  voters: 3,
  settings: 4,
  trim: 5,
  fence: 6,
  /** The stream is being deleted, and its log accepts nothing more. */
  deleting: 7,
  /** Closes the stream to records, without adding any. */
  final: 8,
  /** Replaces the list of the stream's archived pieces. */
  archived: 9,
  /** The application's state for an offset: see `snapshot.ts`. */
  snapshot: 10,
} as const;
export type BatchKind = (typeof BatchKind)[keyof typeof BatchKind];

/** Flags of a batch. An older reader ignores bits 0 to 7, and rejects a batch with any of bits 8 to 15. */
export const BatchFlag = {
  /** The first record's header `tailrace-sequence` is the stream's writer sequence from this batch on. */
  writerSequence: 1 << 0,
  /** Two bits: the reason of a batch that closes the stream, as an index of `closeReasons`. */
  closeReason: 0b11 << 1,
  /** The batch closes the stream: no records follow. */
  final: 1 << 8,
} as const;

export function hasFlag({ flags = 0 }: Pick<BatchHeader, "flags">, flag: number): boolean {
  return (flags & flag) !== 0;
}

/** Whether a batch closes its stream, with records or without. */
export function isFinal(batch: Pick<BatchHeader, "kind" | "flags">): boolean {
  return batch.kind === BatchKind.final || hasFlag(batch, BatchFlag.final);
}

/** Undefined unless the batch closes its stream. */
export function closeReasonOf(batch: Pick<BatchHeader, "kind" | "flags">): CloseReason | undefined {
  if (!isFinal(batch)) return undefined;
  return present(closeReasons[((batch.flags ?? 0) & BatchFlag.closeReason) >> 1], "there are four reasons");
}

export function closeReasonFlags(reason: CloseReason): number {
  return closeReasons.indexOf(reason) << 1;
}

/** Identifies a producer's batch, so that a retried append is recognized. */
export interface ProducerPosition {
  /** 16 bytes, not all zero. */
  readonly id: Uint8Array;
  /** Starts at 0, and is below 2^32. A higher epoch fences off lower ones. */
  readonly epoch: number;
  /** Number of the batch in its epoch, counted from 0. */
  readonly sequence: number;
  /**
   * The time since the first attempt to send this batch. Set only for a retry of batch 0 that an earlier attempt may
   * have stored. If the stream may have forgotten the producer in that time, it rejects the retry rather than risk a
   * duplicate. This field is not stored with the batch.
   */
  readonly retryAgeMs?: number;
  /** Only in a request: asks for the sequence of the producer's last batch, if this one is an older duplicate. */
  readonly wantLastSequence?: boolean;
}

/** Bytes of a stored batch before its payload. */
export const batchHeaderBytes = 128;

/** The fields of a batch's header. Positions are numbers below 2^53, and times are microseconds since 1970. */
export interface BatchHeader {
  readonly kind: BatchKind;
  readonly codec: number;
  /** A sum of `BatchFlag`s. Absent or undefined if there are none. */
  readonly flags?: number | undefined;
  readonly payloadBytes: number;
  readonly group: number;
  readonly index: number;
  readonly baseOffset: number;
  /** Number of records, 0 in control batches. */
  readonly recordCount: number;
  readonly term: number;
  readonly appendTimeMicros: number;
  /** Absent if the append had no producer. */
  readonly producer?: ProducerPosition | undefined;
  /** Digest of the whole log up to and including this batch: 32 bytes. */
  readonly digest: Uint8Array;
}

/** A batch as it is stored. `header` (128 bytes) and `payload` are views that the reader may keep. */
export interface StoredBatch extends BatchHeader {
  readonly header: Uint8Array;
  readonly payload: Uint8Array;
}
