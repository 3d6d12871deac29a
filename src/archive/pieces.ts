/**
 * A piece is an object in the backup store. It holds consecutive batches of one segment, byte for byte
 * (docs/internals/format.md, "Backups"). A piece never changes, and its name includes the log's digests at its start
 * and its end. So all backups of a log can share the pieces that they have in common.
 * @module
 */

import { hex } from "../base/units.ts";
import { systemHash } from "../host/hash.ts";
import { predecessorOf } from "../log/format/batch-chain.ts";
import { batchBytes, readBatch, readHeader } from "../log/format/batch-reader.ts";
import { verifyStored } from "../log/format/stored-batch.ts";
import type { LogPosition } from "../log/state/types.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import type { Store } from "./store.ts";
import { UnreadableError } from "./unreadable-error.ts";

export interface Piece {
  readonly streamId: number;
  readonly startIndex: number;
  readonly endIndex: number;
  /** A prefix of the digest of the batch before the piece, in hexadecimal. */
  readonly startDigest: string;
  /** The digest of the piece's last batch, in hexadecimal. */
  readonly endDigest: string;
  readonly bytes: number;
  /** Set if the usual name was being removed when the piece was written (see `prune.ts`). Counts from 1. */
  readonly copy?: number;
}

/** Batches whose checksums and digests were verified. */
export interface Verified {
  readonly bytes: Uint8Array;
  readonly batches: readonly StoredBatch[];
  readonly start: LogPosition;
  readonly end: LogPosition;
}

export const piecesFolder = "logs/";
export const wholePieceBytes = 4 << 20;
export const startDigestDigits = 16;

/**
 * How backups and the archive cut a segment from its start, so that the same batches get the same name: a piece ends
 * with its segment, or with the batch that brings it to `maxBytes`.
 * @param next The batch after the piece, if it is known.
 */
export function isWhole(bytes: number, next?: StoredBatch, maxBytes: number = wholePieceBytes): boolean {
  return bytes >= maxBytes || (bytes > 0 && next?.kind === BatchKind.checkpoint);
}

export function keyOf({ streamId, startIndex, endIndex, startDigest, endDigest, bytes, copy }: Piece): string {
  const suffix = copy === undefined ? "" : `.${copy}`;
  return `${piecesFolder}${streamId}/${startIndex}-${endIndex}-${bytes}-${startDigest}-${endDigest}${suffix}`;
}

/** Returns `undefined` if the key is not that of a piece. */
export function pieceOf(key: string): Piece | undefined {
  const parts =
    /^logs\/(\d{1,16})\/(\d{1,16})-(\d{1,16})-(\d{1,16})-([0-9a-f]{16})-([0-9a-f]{64})(?:\.([1-9]\d{0,8}))?$/.exec(key);
  if (parts === null) return undefined;
  const [, streamId, startIndex, endIndex, bytes, startDigest = "", endDigest = "", copy] = parts;
  return {
    streamId: Number(streamId),
    startIndex: Number(startIndex),
    endIndex: Number(endIndex),
    bytes: Number(bytes),
    startDigest,
    endDigest,
    ...(copy !== undefined && { copy: Number(copy) }),
  };
}

export function pieceBetween(streamId: number, start: LogPosition, end: LogPosition, bytes: number): Piece {
  const startDigest = hex(start.digest).slice(0, startDigestDigits);
  return { streamId, startIndex: start.index, endIndex: end.index, startDigest, endDigest: hex(end.digest), bytes };
}

/**
 * Verifies consecutive batches. Returns the reason if they are invalid.
 * @param after The log position just before the batches. `undefined` if they begin the log, in which case the first
 *   batch must be a checkpoint: the batch that begins a segment, and holds the stream's state up to that point.
 */
export function verified(bytes: Uint8Array, group: number, after: LogPosition | undefined): Verified | string {
  const start = after ?? startOf(readBatch(bytes, group, systemHash));
  if (start === undefined) return "its first batch is not a valid checkpoint";
  const { batches, end, rejected } = verifyStored(bytes, { after: start, group, hash: systemHash });
  if (rejected !== undefined) return `batch ${rejected.index} is invalid: ${rejected.why}`;
  return batches.length === 0 ? "it is empty" : { bytes, batches: batches.map(({ batch }) => batch), start, end };
}

/** The result of verifying a piece. A damaged piece may begin with intact batches. */
export type Examined =
  | { readonly fault: undefined; readonly intact: Verified }
  /** `fault` continues the sentence "The file is". */
  | { readonly fault: string; readonly intact: Verified | undefined };

/** The log before a piece: its position, or only the name of a damaged piece. Undefined if it is unknown. */
export type Before = LogPosition | Piece | undefined;

/** Reads a piece and verifies it. */
export async function readPiece(store: Store, piece: Piece, before: Before): Promise<Examined> {
  try {
    const bytes = await store.get(keyOf(piece));
    return bytes === undefined ? { fault: "missing", intact: undefined } : examined(piece, bytes, before);
  } catch (error) {
    if (!(error instanceof UnreadableError)) throw error;
    return { fault: error.fault, intact: undefined };
  }
}

/** Verifies that `bytes` are the batches that the piece's name promises. */
export function examined(piece: Piece, bytes: Uint8Array, before: Before): Examined {
  const corrupt = (why: string) => ({ fault: `corrupt: ${why}`, intact: undefined });
  const group = piece.streamId;
  const start = before && "digest" in before ? before : startAfter(before, readBatch(bytes, group, systemHash));
  if (start === undefined) return corrupt("its first batch is invalid");
  const run = verifyStored(bytes.subarray(0, piece.bytes), { after: start, group, hash: systemHash });
  const { end, rejected } = run;
  const found = pieceBetween(group, start, end, run.bytes);
  const startsRight = found.startIndex === piece.startIndex && found.startDigest === piece.startDigest;
  const endsRight = found.endIndex === piece.endIndex && found.endDigest === piece.endDigest;
  const isPrefix = found.endIndex < piece.endIndex && found.bytes < piece.bytes;
  if (!startsRight || !(endsRight || isPrefix)) return corrupt("its batches don't match its name");
  const intact = { bytes: bytes.subarray(0, run.bytes), batches: run.batches.map(({ batch }) => batch), start, end };
  if (endsRight && bytes.length === piece.bytes && rejected === undefined) return { fault: undefined, intact };
  const why = rejected ? `batch ${rejected.index} is invalid: ${rejected.why}` : `it has ${bytes.length} bytes`;
  return { fault: `corrupt: ${why}`, intact: run.bytes > 0 ? intact : undefined };
}

/** The batches of a piece whose checksums match, also those after corrupt bytes. */
export function* validBatches(
  { streamId, startIndex, endIndex }: Pick<Piece, "streamId" | "startIndex" | "endIndex">,
  bytes: Uint8Array,
): Generator<StoredBatch> {
  let nextIndex = startIndex;
  for (let at = 0; at < bytes.length;) {
    const rest = bytes.subarray(at);
    const header = readHeader(rest, streamId, systemHash);
    if (header === undefined || header.index < nextIndex || header.index >= endIndex) {
      at += 1;
      continue;
    }
    const batch = readBatch(rest, streamId, systemHash);
    if (batch !== undefined) yield batch;
    nextIndex = header.index + 1;
    at += batchBytes(header);
  }
}

/** The log position just before `first`. The name of the previous piece has its digest, even if that piece is lost. */
function startAfter(previous: Piece | undefined, first: StoredBatch | undefined): LogPosition | undefined {
  if (previous === undefined || first === undefined) return startOf(first);
  const { index, baseOffset: offset, term } = first;
  const digest = Uint8Array.from(Buffer.from(previous.endDigest, "hex"));
  return startOf(first) ?? { index, offset, term, digest, appendTimeMicros: 0 };
}

/** The log position just before `first`. Undefined unless that batch is a checkpoint. */
function startOf(first: StoredBatch | undefined): LogPosition | undefined {
  const before = first && predecessorOf(first);
  return (
    before && {
      ...before,
      digest: Uint8Array.from(before.digest),
      index: first.index,
      offset: first.baseOffset,
      appendTimeMicros: 0,
    }
  );
}
