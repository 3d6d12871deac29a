/**
 * The objects of a stream in the archive: their keys, and their verification against the stream's list
 * (docs/internals/format.md, "Archive"). A piece has the same name and bytes as in a backup.
 * @module
 */

import { readU32, sameBytes } from "../base/bytes.ts";
import { hex } from "../base/units.ts";
import { systemHash } from "../host/hash.ts";
import { batchHeader } from "../log/format/format.ts";
import { verifyStored } from "../log/format/stored-batch.ts";
import type { LogPosition } from "../log/state/types.ts";
import { type ArchiveObject, type ArchivePage, endOf } from "../model/archive-list.ts";
import { decodePage, encodePage } from "../wire/archive-list.ts";
import { keyOf, pieceBetween, piecesFolder } from "./pieces.ts";
import type { Store } from "./store.ts";
import { UnreadableError } from "./unreadable-error.ts";

/** Apart from `piecesFolder`, in which `backup --keep` removes whatever no manifest lists. */
export const archiveFolder = "archive/";
export const pageEntries = 128;
/** Verification lets other work run after this many bytes. */
export const verifiedAtOnceBytes = 256 << 10;

export function objectKeyOf(streamId: number, { start, end, level, hash }: ArchiveObject): string {
  if (level > 0) return `${archiveFolder}${streamId}/${start.index}-${end.index}-${hex(hash)}.page`;
  return archiveFolder + keyOf(pieceBetween(streamId, start, end, end.bytes - start.bytes)).slice(piecesFolder.length);
}

/** The batches that a piece or a page covers. */
export interface ObjectRange {
  readonly streamId: number;
  readonly startIndex: number;
  readonly endIndex: number;
}

/** Undefined if the key is not that of a piece or a page. */
export function rangeOfKey(key: string): ObjectRange | undefined {
  const parts =
    /^archive\/(\d{1,16})\/(\d{1,16})-(\d{1,16})-(?:\d{1,16}-[0-9a-f]{16}-[0-9a-f]{64}|[0-9a-f]{64}\.page)$/.exec(key);
  return parts ? { streamId: Number(parts[1]), startIndex: Number(parts[2]), endIndex: Number(parts[3]) } : undefined;
}

/** The object that holds these entries. */
export function pageObjectOf(page: ArchivePage): { readonly object: ArchiveObject; readonly bytes: Uint8Array } {
  const bytes = encodePage(page);
  const level = (page.entries[0]?.level ?? 0) + 1;
  return { object: { start: page.start, end: endOf(page), level, hash: sha256Of(bytes) }, bytes };
}

/** Returns the fault if this object can't be read. That continues the sentence "The object is". */
export async function readObject(store: Store, key: string): Promise<Uint8Array | string> {
  try {
    return (await store.get(key)) ?? "missing";
  } catch (error) {
    if (!(error instanceof UnreadableError)) throw error;
    return error.fault;
  }
}

/** Returns the reason if `bytes` are not this page. */
export function verifiedPage({ hash }: ArchiveObject, bytes: Uint8Array): ArchivePage | string {
  return sameBytes(sha256Of(bytes), hash) ? decodePage(bytes) : "it does not match its hash";
}

/**
 * Verifies the digest chain from a piece's start to its end. Returns the position of each batch in `bytes`, and then
 * their length. Returns the reason if `bytes` are not this piece.
 * @param pause Lets other work run.
 */
export async function verifiedPiece(
  streamId: number,
  { start, end }: ArchiveObject,
  bytes: Uint8Array,
  pause: () => Promise<void>,
): Promise<Uint32Array | string> {
  const listedBytes = end.bytes - start.bytes;
  if (bytes.length !== listedBytes) return `it has ${bytes.length} bytes instead of ${listedBytes}`;
  const positions = new Uint32Array(end.index - start.index + 1).fill(bytes.length);
  let after: LogPosition = start;
  for (let at = 0, count = 0; at < bytes.length; await pause()) {
    const from = at;
    while (at < bytes.length && at - from < verifiedAtOnceBytes) {
      positions[count++] = at;
      at += batchHeader.bytes + readU32(bytes, at + batchHeader.payloadBytesAt);
    }
    const run = verifyStored(bytes.subarray(from, at), { after, group: streamId, hash: systemHash });
    if (run.rejected !== undefined) return `batch ${run.rejected.index} is invalid: ${run.rejected.why}`;
    after = run.end;
  }
  return sameBytes(after.digest, end.digest) ? positions : "its last digest is not the one in the stream's log";
}

function sha256Of(bytes: Uint8Array): Uint8Array {
  const hash = new Uint8Array(32);
  systemHash.sha256Into([bytes], hash, 0);
  return hash;
}
