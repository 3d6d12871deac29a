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
  type ArchivePosition,
  endOf,
  fullPageOf,
  noHash,
  shortened,
  withPage,
} from "../../model/archive-list.ts";
import type { StoredBatch } from "../../model/batch.ts";
import type { Replica } from "../../replica/replica.ts";
import { RejectedError } from "../../replica/replica-errors.ts";
import { ArchiveError } from "../archive-error.ts";
import { objectKeyOf, pageObjectOf, verifiedAtOnceBytes } from "../objects.ts";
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
 * @throws {ArchiveError}
 */
export async function upload(
  context: ArchiveContext,
  replica: Replica,
  list: ArchiveList,
  endIndex: number,
): Promise<ArchiveList> {
  const entries = [...list.entries];
  const puts: Promise<void>[] = [];
  let { first } = list;
  try {
    for (let start = endOf(list); start.index < endIndex; ) {
      const piece = await cutPiece(context, replica, start, endIndex);
      if (puts.length === putsAtOnce) await puts.shift();
      const stored = put(context, objectKeyOf(replica.group, piece.object), piece.bytes).then(() =>
        recycle(piece.bytes),
      );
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

/** Uploads a listed piece again, unless the store has it. @throws {ArchiveError} */
export async function ensureStored(context: ArchiveContext, replica: Replica, piece: ArchiveObject): Promise<void> {
  const key = objectKeyOf(replica.group, piece);
  const isStored = async () => (await context.store.sizeOf(key)) === piece.end.bytes - piece.start.bytes;
  if (await isStored()) return;
  const { bytes } = await cutPiece(context, replica, piece.start, piece.end.index);
  await put(context, key, bytes);
  if (!(await isStored())) throw notShown(context, key);
}

/** The position before the replica's base, for a list that begins there. */
export async function basePositionOf(replica: Replica, bytes: number): Promise<ArchivePosition> {
  const { index, offset } = replica.base;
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
      if (why !== undefined) throw new ArchiveError(`Its copy on this node is corrupt: ${why}. Check the node's disk.`);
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

function positionAfter(before: ArchivePosition, batch: StoredBatch): ArchivePosition {
  return {
    index: batch.index + 1,
    offset: batch.baseOffset + batch.recordCount,
    term: batch.term,
    digest: batch.digest,
    appendTimeMicros: batch.recordCount > 0 ? batch.appendTimeMicros : before.appendTimeMicros,
    bytes: before.bytes + batchBytes(batch),
  };
}

async function withFullPages(context: ArchiveContext, streamId: number, list: ArchiveList): Promise<ArchiveList> {
  const page = fullPageOf(list, context.sizes.pageEntries);
  if (page === undefined) return list;
  const { object, bytes } = pageObjectOf(page);
  const key = objectKeyOf(streamId, object);
  await put(context, key, bytes);
  const stored = await context.store.get(key);
  // rule read-page-back: once the list has dropped these entries, no replica can write the page again
  if (stored === undefined || !sameBytes(stored, bytes)) throw notShown(context, key);
  return await withFullPages(context, streamId, withPage(list, object));
}

async function put({ store, counts }: ArchiveContext, key: string, bytes: Uint8Array): Promise<void> {
  await store.put(key, bytes);
  counts.uploadedObjects += 1;
  counts.uploadedBytes += bytes.length;
}

function notShown({ store }: ArchiveContext, key: string): ArchiveError {
  return new ArchiveError(`${store.name} has accepted ${key}, but doesn't return it. Check the store.`);
}
