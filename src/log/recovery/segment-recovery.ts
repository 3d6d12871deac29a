/**
 * Makes the result of a segment scan durable: syncs the batches that it kept, and removes everything else.
 * @module
 */
import { present } from "../../base/assert.ts";
import type { Disk, DiskFile } from "../../host/disk.ts";
import type { FlushedLog } from "../segments/segment-files.ts";
import type { ScannedSegments, UnsyncedSegment } from "./segment-scan.ts";

/** Number of bytes to rewrite at a time. */
const pieceBytes = 1 << 20;

/** Returns the number of syncs. */
export async function recoverSegments(
  disk: Disk,
  log: Pick<FlushedLog, "folder" | "flushed">,
  scanned: Pick<ScannedSegments, "flushed" | "unsynced" | "leftovers">,
): Promise<number> {
  const { folder, flushed } = log;
  for (const segment of scanned.unsynced) await syncSegment(disk, segment);
  let syncs = scanned.unsynced.length;
  const end = scanned.flushed;
  // rule sync-recovered-names: the directory entry of the newest segment may be in the page cache only
  if (end.position > 0 && (end.segment > flushed.segment || flushed.position === 0)) {
    syncs += await syncNames(disk, folder);
  }
  // rule remove-leftovers: files outside the log would waste space, and could later be mistaken for its segments
  syncs += await removeLeftovers(disk, folder, scanned.leftovers);
  return syncs;
}

async function syncSegment(disk: Disk, { path, from, to, sizeBytes }: UnsyncedSegment): Promise<void> {
  const file = present(await disk.open(path, { create: false }), `${path} has disappeared`);
  try {
    // rule rewrite-recovered-batches: a failed sync may have marked unwritten pages clean, so another sync alone would
    // skip them
    await rewrite(file, from, to);
    // rule shorten-recovered-segment: later appends could make stale batches beyond the end valid again
    if (sizeBytes > to) await file.truncate(to);
    await file.sync();
  } finally {
    await file.close();
  }
}

async function rewrite(file: DiskFile, from: number, to: number): Promise<void> {
  for (let position = from; position < to; position += pieceBytes) {
    const piece = new Uint8Array(Math.min(pieceBytes, to - position));
    await file.read(piece, position);
    await file.write([piece], position);
  }
}

/** Syncs a log's folder, its group's folder, and `groups`. Returns the number of syncs. */
async function syncNames(disk: Disk, logFolder: string): Promise<number> {
  const group = logFolder.slice(0, logFolder.lastIndexOf("/"));
  const folders = [logFolder, group, group.slice(0, group.lastIndexOf("/"))];
  for (const folder of folders) await disk.syncFolder(folder);
  return folders.length;
}

/** Returns the number of syncs. */
export async function removeLeftovers(disk: Disk, folder: string, leftovers: readonly string[]): Promise<number> {
  if (leftovers.length === 0) return 0;
  for (const name of leftovers) await disk.remove(`${folder}/${name}`);
  // rule sync-removed-leftovers: if a removed file reappeared after a power failure, it would be mistaken for a segment
  // once the log had grown beyond the file's first index
  await disk.syncFolder(folder);
  return 1;
}
