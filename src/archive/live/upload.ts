/**
 * Copies sealed segments of a replica to the archive. Every replica cuts a segment into the same pieces, so a new leader
 * repeats an interrupted upload under the same keys. A failed upload deletes nothing.
 * @module
 */

import { present } from "../../base/assert.ts";
import { borrowBytes, recycle } from "../../base/buffer-pool.ts";
import { joinBytes, sameBytes } from "../../base/bytes.ts";
import { systemHash } from "../../host/hash.ts";
import { predecessorOf, whyNotAfter } from "../../log/format/batch-chain.ts";
import { batchBytes } from "../../log/format/batch-reader.ts";
import {
  type ArchiveList,
  type ArchiveObject,
  type ArchivePage,
  type ArchivePosition,
  endOf,
  fullPageOf,
  noHash,
  type ReadPage,
  shortened,
  withPage,
} from "../../model/archive-list.ts";
import type { StoredBatch } from "../../model/batch.ts";
import type { Replica } from "../../replica/replica.ts";
import { RejectedError } from "../../replica/replica-errors.ts";
import { ArchiveError } from "../archive-error.ts";
import { objectKeyOf, pageObjectOf, readObject, verifiedAtOnceBytes, verifiedPage, verifiedPiece } from "../objects.ts";
import { isWhole } from "../pieces.ts";
import type { ArchiveContext } from "./context.ts";

/** For one stream. The next piece is read meanwhile. */
const putsAtOnce = 3;

interface CutPiece {
  readonly object: ArchiveObject;
  readonly bytes: Uint8Array;
  /** Append time of its first record; undefined if it has none. */
  readonly firstMicros: number | undefined;
}

/**
 * Uploads the batches from the end of `list` up to the checkpoint at `endIndex`, and returns the list with their pieces.
 * @param beforePut Receives the key of each piece. It may throw to end the upload.
 * @throws {ArchiveError}
 */
export async function upload(
  context: ArchiveContext,
  replica: Replica,
  list: ArchiveList,
  endIndex: number,
  beforePut: (key: string) => void,
): Promise<ArchiveList> {
  const entries = [...list.entries];
  const puts: Promise<void>[] = [];
  let { first } = list;
  try {
    for (let start = endOf(list); start.index < endIndex;) {
      const piece = await cutPiece(context, replica, start, endIndex);
      if (puts.length === putsAtOnce) await puts.shift();
      const key = objectKeyOf(replica.group, piece.object);
      beforePut(key);
      const stored = put(context, key, piece.bytes).then(() => recycle(piece.bytes));
      // It is awaited later. This only prevents an unhandled rejection.
      stored.catch(() => {});
      puts.push(stored);
      start = piece.object.end;
      entries.push({ end: start, level: 0, hash: noHash });
      const { object, firstMicros: appendTimeMicros } = piece;
      if (appendTimeMicros !== undefined) first ??= { piece: object, offset: object.start.offset, appendTimeMicros };
    }
    await Promise.all(puts);
  } finally {
    await Promise.allSettled(puts);
  }
  const longer = shortened({ ...list, entries }, present(first, "an upload has a record"));
  return await withFullPages(context, replica.group, longer);
}

/** Downloads and verifies a listed piece, and uploads it again if it is bad. @throws {ArchiveError} */
export async function ensurePiece(context: ArchiveContext, replica: Replica, piece: ArchiveObject): Promise<void> {
  await ensureStored(context, objectKeyOf(replica.group, piece), {
    verify: (bytes) => verifiedPiece(replica.group, piece, bytes, context.pause).finally(() => recycle(bytes)),
    original: async () => (await cutPiece(context, replica, piece.start, piece.end.index)).bytes,
  });
}

/**
 * Like `ensurePiece`, for a page. A bad page is rebuilt if the disk has all its batches.
 * @param cached Returns the page from the node's cache, or rejects.
 */
export function ensurePage(
  context: ArchiveContext,
  replica: Replica,
  page: ArchiveObject,
  cached: ReadPage,
): Promise<ArchivePage> {
  const rebuilt = async (start: ArchivePosition, level: number): Promise<Omit<CutPiece, "firstMicros">> => {
    if (level === 0) return await cutPiece(context, replica, start, page.end.index);
    const entries: ArchiveObject[] = [];
    while (entries.length < context.sizes.pageEntries)
      entries.push((await rebuilt(endOf({ start, entries }), level - 1)).object);
    return pageObjectOf({ start, entries });
  };
  const isLocal = page.start.index >= replica.storage.base.index;
  return ensureStored(context, objectKeyOf(replica.group, page), {
    verify: async (bytes) => verifiedPage(page, bytes),
    original: async () => (isLocal ? await rebuilt(page.start, page.level) : pageObjectOf(await cached(page))).bytes,
  });
}

async function ensureStored<Content extends object>(
  context: ArchiveContext,
  key: string,
  { verify, original }: { verify(bytes: Uint8Array): Promise<Content | string>; original(): Promise<Uint8Array> },
): Promise<Content> {
  const download = async () => {
    const bytes = await readObject(context.store, key);
    return typeof bytes === "string" ? bytes : await verify(bytes);
  };
  const found = await download();
  if (typeof found !== "string") return found;
  await put(context, key, await original());
  const replaced = await download();
  if (typeof replaced === "string") throw notShown(context, key);
  return replaced;
}

/** The position before the replica's base, for a list that begins there. */
export async function basePositionOf(replica: Replica, bytes: number): Promise<ArchivePosition> {
  const { index, offset } = replica.storage.base;
  const [checkpoint] = await batchesFrom(replica, index, { belowIndex: index + 1, maxBytes: 1 });
  const before = present(checkpoint && predecessorOf(checkpoint), "a log begins with a checkpoint");
  return { index, offset, term: before.term, digest: before.digest.slice(), appendTimeMicros: 0, bytes };
}

/** Reads the piece that begins at `start`, and verifies that it continues the chain of digests. */
async function cutPiece(
  { sizes, pause }: ArchiveContext,
  replica: Replica,
  start: ArchivePosition,
  belowIndex: number,
): Promise<CutPiece> {
  const parts: Uint8Array[] = [];
  let end = start;
  let firstMicros: number | undefined;
  const endsBefore = (next?: StoredBatch) => isWhole(end.bytes - start.bytes, next, sizes.pieceBytes);
  for (let isOver = false; !isOver && !endsBefore() && end.index < belowIndex; await pause()) {
    for (const batch of await batchesFrom(replica, end.index, { belowIndex, maxBytes: verifiedAtOnceBytes })) {
      isOver = endsBefore(batch);
      if (isOver) break;
      const why = whyNotAfter(end, batch, systemHash);
      if (why !== undefined)
        throw new ArchiveError({ why: `Its copy on this node is corrupt: ${why}`, hint: "Check the node's disk" });
      parts.push(batch.header, batch.payload);
      if (batch.recordCount > 0) firstMicros ??= batch.appendTimeMicros;
      end = positionAfter(end, batch);
    }
  }
  const object = { start, end: { ...end, digest: end.digest.slice() }, level: 0, hash: noHash };
  const bytes = joinBytes(parts, borrowBytes(end.bytes - start.bytes).buffer);
  for (const part of parts) recycle(part);
  return { object, bytes, firstMicros };
}

async function batchesFrom(
  replica: Replica,
  index: number,
  limits: { belowIndex: number; maxBytes: number },
): Promise<StoredBatch[]> {
  const batches = await replica.read({ from: { index }, ...limits });
  if (batches[0]?.index !== index) throw new RejectedError(`batch ${index} was trimmed`);
  return batches;
}

export function positionAfter(before: ArchivePosition, batch: StoredBatch): ArchivePosition {
  return {
    index: batch.index + 1,
    offset: batch.baseOffset + batch.recordCount,
    term: batch.term,
    digest: batch.digest,
    appendTimeMicros: batch.recordCount > 0 ? batch.appendTimeMicros : before.appendTimeMicros,
    bytes: before.bytes + batchBytes(batch),
  };
}

export async function withFullPages(
  context: ArchiveContext,
  streamId: number,
  list: ArchiveList,
): Promise<ArchiveList> {
  const page = fullPageOf(list, context.sizes.pageEntries);
  if (page === undefined) return list;
  const { object, bytes } = pageObjectOf(page);
  const key = objectKeyOf(streamId, object);
  await put(context, key, bytes);
  const stored = await context.store.get(key);
  // rule read-page-back: the list drops these entries, and no replica can rebuild those of evicted pieces
  if (stored === undefined || !sameBytes(stored, bytes)) throw notShown(context, key);
  return await withFullPages(context, streamId, withPage(list, object));
}

async function put({ store, counts }: ArchiveContext, key: string, bytes: Uint8Array): Promise<void> {
  await store.put(key, bytes);
  counts.uploadedObjects += 1;
  counts.uploadedBytes += bytes.length;
}

function notShown({ store }: ArchiveContext, key: string): ArchiveError {
  return new ArchiveError({ why: `${store.name} has accepted ${key}, but doesn't return it`, hint: "Check the store" });
}
