/**
 * A piece is an object in the backup store. It holds consecutive batches of one segment, byte for byte (docs/format.md,
 * "Backups"). A piece never changes, and its name includes the log's digests at its start and its end. So all backups
 * of a log can share the pieces that they have in common.
 * @module
 */
import type { StoredBatch } from "../../base/batch.ts";
import { systemHash } from "../../host/hash.ts";
import { predecessorOf } from "../../log/batch-chain.ts";
import { readBatch } from "../../log/batch-reader.ts";
import { verifyStored } from "../../log/stored-batch.ts";
import type { LogPosition } from "../../log/types.ts";
import { CommandError } from "../exit.ts";
import { hex } from "../units.ts";
import type { Store } from "./store.ts";

export interface Piece {
  readonly streamId: number;
  readonly startIndex: number;
  readonly endIndex: number;
  /** A prefix of the digest of the batch before the piece, in hexadecimal. */
  readonly startDigest: string;
  /** The digest of the piece's last batch, in hexadecimal. */
  readonly endDigest: string;
  readonly bytes: number;
}

/** Batches whose checksums and digests were verified. */
export interface Verified {
  readonly bytes: Uint8Array;
  readonly batches: readonly StoredBatch[];
  readonly start: LogPosition;
  readonly end: LogPosition;
}

export const piecesFolder = "logs/";
/** A piece ends with the batch that brings it to this size or more. A whole piece is held in memory. */
export const pieceBytes = 16 << 20;
const startDigestDigits = 16;

export function keyOf({ streamId, startIndex, endIndex, startDigest, endDigest, bytes }: Piece): string {
  return `${piecesFolder}${streamId}/${startIndex}-${endIndex}-${bytes}-${startDigest}-${endDigest}`;
}

/** Returns `undefined` if the key is not that of a piece. */
export function pieceOf(key: string): Piece | undefined {
  const parts = /^logs\/(\d{1,16})\/(\d{1,16})-(\d{1,16})-(\d{1,16})-([0-9a-f]{16})-([0-9a-f]{64})$/.exec(key);
  if (parts === null) return undefined;
  const [, streamId, startIndex, endIndex, bytes, startDigest = "", endDigest = ""] = parts;
  return {
    streamId: Number(streamId),
    startIndex: Number(startIndex),
    endIndex: Number(endIndex),
    bytes: Number(bytes),
    startDigest,
    endDigest,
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

/** Like `verified`, but also checks that the batches match the piece's name. */
export function verifiedAs(piece: Piece, bytes: Uint8Array, after: LogPosition | undefined): Verified | string {
  const run = verified(bytes, piece.streamId, after);
  if (typeof run === "string") return run;
  return keyOf(pieceBetween(piece.streamId, run.start, run.end, bytes.length)) === keyOf(piece)
    ? run
    : "its batches don't match its name";
}

/** @throws {CommandError} The piece is missing or corrupt. */
export async function readPiece(store: Store, piece: Piece, after: LogPosition | undefined): Promise<Verified> {
  const key = keyOf(piece);
  const bytes = await store.get(key);
  const run = bytes === undefined ? undefined : verifiedAs(piece, bytes, after);
  if (typeof run === "object") return run;
  const what = `${key} in ${store.name} is ${run === undefined ? "missing" : `corrupt: ${run}`}`;
  throw new CommandError(
    `${what}. Use another backup, or replace the file with an intact copy. To have the next backup recreate the file, delete it if it exists.`,
  );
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
