/**
 * Writes batches to a log's segments without opening the data folder. This is needed when the journal is corrupt or
 * about to be replaced. It reuses the recovery code to sync the segments, and `SegmentWriter` to extend them.
 * @module
 */

import { present } from "../../base/assert.ts";
import { joinBytes } from "../../base/bytes.ts";
import type { Disk } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { FileHandles } from "../disk/file-handles.ts";
import { shortenFile } from "../disk/files.ts";
import { batchBytes } from "../format/batch-reader.ts";
import { segmentName } from "../format/format.ts";
import { flushContents } from "../segments/flush-contents.ts";
import { FolderSyncs, noSyncs } from "../segments/folder-syncs.ts";
import { IndexMemory } from "../segments/index-memory.ts";
import { SegmentWriter } from "../segments/segment-writer.ts";
import { Segments } from "../segments/segments.ts";
import type { SegmentPosition } from "../state/group-state.ts";
import { recoverSegments } from "./segment-recovery.ts";

/** A log of a stopped node. */
export interface OfflineLog {
  readonly group: number;
  readonly logNumber: number;
  /**
   * The flushed position: how far the segments are synced, according to the journal. Batches above it may be in the
   * page cache only.
   */
  readonly flushed: SegmentPosition;
  /** End of the valid batches in the segments. Its position is 0 if there is no segment. */
  readonly inSegments: SegmentPosition;
}

/** A flush takes no more batches once it has reached this size. */
const flushBytes = 4 << 20;

/**
 * Makes the valid batches in the segments durable, and appends `batches` to them. An interrupted call can be repeated.
 * Returns the new flushed position, below which all batches count as committed.
 */
export async function flushOffline(
  { disk, hash, path }: { disk: Disk; hash: Hash; path: string },
  log: OfflineLog,
  batches: AsyncIterable<StoredBatch> | Iterable<StoredBatch>,
): Promise<SegmentPosition> {
  const { group, logNumber, inSegments } = log;
  const groupsFolder = `${path}/groups`;
  const folder = `${groupsFolder}/${group}/${logNumber}`;
  await syncLastSegment(disk, folder, log);

  const syncs = noSyncs();
  const context = {
    disk,
    hash,
    groupsFolder,
    handles: new FileHandles(disk, 0),
    indexes: new IndexMemory(0),
    folderSyncs: new FolderSyncs(disk, syncs),
    counters: { syncs },
  };
  const last = inSegments.position > 0 ? [{ firstIndex: inSegments.segment, sizeBytes: inSegments.position }] : [];
  const segments = new Segments(group, folder, last, context);
  const writer = new SegmentWriter({ group, hasFiles: false }, segments, context);
  let flushed = inSegments;
  for await (const { begins, bytes } of flushesOf(batches)) {
    const startIndex = flushed.end.index;
    if (begins) await writer.begin(startIndex);
    const active = present(segments.active, "a flush has no segment");
    const start = { group, startIndex, segment: active.firstIndex, position: active.sizeBytes, commitIndex: 0 };
    const contents = flushContents(start, bytes);
    await writer.write(active.path, contents, begins, async () => true);
    ({ flushed } = contents);
    active.grow(contents.index, flushed.position);
  }
  // A torn write may have left bytes beyond the new end.
  if (flushed !== inSegments) await shortenFile(disk, `${folder}/${segmentName(flushed.segment)}`, flushed.position);
  return { ...flushed, commitIndex: flushed.end.index };
}

/**
 * Syncs the last segment's batches above the flushed position. Each earlier segment was synced before its successor
 * began.
 */
async function syncLastSegment(disk: Disk, folder: string, { flushed, inSegments }: OfflineLog): Promise<void> {
  if (inSegments.end.index <= flushed.end.index) return;
  const { segment, position: to } = inSegments;
  const from = segment === flushed.segment ? flushed.position : 0;
  const unsynced = [{ path: `${folder}/${segmentName(segment)}`, from, to, sizeBytes: to }];
  await recoverSegments(disk, { folder, flushed }, { flushed: inSegments, unsynced, leftovers: [] });
}

/** Divides batches into flushes. A checkpoint begins a new flush, and a new segment. */
async function* flushesOf(
  batches: AsyncIterable<StoredBatch> | Iterable<StoredBatch>,
): AsyncGenerator<{ begins: boolean; bytes: Uint8Array }> {
  let parts: Uint8Array[] = [];
  let length = 0;
  let begins = false;
  for await (const batch of batches) {
    const isCheckpoint = batch.kind === BatchKind.checkpoint;
    if (length > 0 && (isCheckpoint || length >= flushBytes)) {
      yield { begins, bytes: joinBytes(parts) };
      parts = [];
      length = 0;
    }
    if (length === 0) begins = isCheckpoint;
    parts.push(batch.header, batch.payload);
    length += batchBytes(batch);
  }
  if (length > 0) yield { begins, bytes: joinBytes(parts) };
}
