/**
 * Finds the end of a log's segments after an unclean stop, by reading them from the flushed position, up to which they
 * are known to be synced. This module only reads: `segment-recovery.ts` applies the result.
 * @module
 */

import type { DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { inDataFolder, segmentName } from "../format/format.ts";
import { ChainReader, type OpenSegment } from "../segments/chain-reader.ts";
import { proofOfCorruption } from "../segments/corruption-search.ts";
import {
  type FlushedLog,
  firstHeader,
  leftoversIn,
  readSegmentFiles,
  sealedSegments,
  segmentIndexes,
  whyNotSegment,
  whyShort,
  whyWrongFiles,
} from "../segments/segment-files.ts";
import type { SegmentPosition } from "../state/group-state.ts";
import type { SegmentSize } from "../state/types.ts";

/** The state of a log's segments after an unclean stop. */
export interface ScannedSegments {
  /** End of the valid batches. It becomes the flushed position once they are synced. */
  readonly flushed: SegmentPosition;
  readonly segments: readonly SegmentSize[];
  /** Segments of the log that have bytes above the old flushed position. */
  readonly unsynced: readonly UnsyncedSegment[];
  /** Names of the files to remove. */
  readonly leftovers: readonly string[];
  readonly keptBytes: number;
  readonly truncatedBytes: number;
  /** Set if data below the flushed position is missing or corrupt, or corruption was found above it. */
  readonly corruption: string | undefined;
}

/** A file with valid batches from `from` to `to`, and possibly a torn write after them. */
export interface UnsyncedSegment {
  readonly path: string;
  readonly from: number;
  readonly to: number;
  readonly sizeBytes: number;
}

/** @throws {DataFolderError} A batch was written by a newer version. */
export async function scanSegments(
  disk: DiskReads,
  hash: Hash,
  log: FlushedLog & Pick<OpenSegment, "journaled">,
): Promise<ScannedSegments> {
  const { group, folder, flushed, journaled } = log;
  const names = (await disk.list(folder)) ?? [];
  // Skip the file that contains the flushed position: the loop below checks it. A fault in another file is reported,
  // but doesn't stop the search for the log's end.
  const others = segmentIndexes(names).filter((firstIndex) => firstIndex !== flushed.segment);
  const files = await readSegmentFiles(disk, hash, log, others);
  const segments = sealedSegments(files, log);
  const unsynced: UnsyncedSegment[] = [];
  let corruption = whyWrongFiles(files, log);
  let current = flushed;
  let [keptBytes, truncatedBytes] = [0, 0];
  for (let firstIndex = flushed.segment; ; firstIndex = current.end.index) {
    const from = firstIndex === flushed.segment ? flushed.position : 0;
    const path = `${folder}/${segmentName(firstIndex)}`;
    const file = await disk.open(path, { create: false });
    if (!file) {
      if (from > 0) corruption = whyShort(path, undefined, from);
      break;
    }
    try {
      const sizeBytes = await file.size();
      const misnamed = whyNotSegment(await firstHeader(file), hash, { group, folder, firstIndex });
      if (misnamed !== undefined && firstIndex > flushed.segment) break;
      const unusable = misnamed ?? whyShort(path, sizeBytes, from);
      if (unusable !== undefined) {
        corruption ??= unusable;
        break;
      }
      const segment = { file, group, firstIndex, sizeBytes, hash, journaled };
      // rule read-from-flushed-position: earlier bytes are already synced, and reading them would slow down startup
      const read = await new ChainReader(segment).walk(from, current.end);
      const proof = await proofOfCorruption(segment, read, files);
      // rule find-corrupt-batches: this segment and later ones stay as they are, because a repair may need them
      if (proof !== undefined) {
        corruption = `${inDataFolder(path)} is corrupt at byte ${read.position}, and ${proof}`;
        break;
      }
      truncatedBytes += sizeBytes - read.position;
      // The file's first batch was never written completely, so the segment does not exist.
      if (read.position === 0) break;
      if (sizeBytes > from) unsynced.push({ path, from, to: read.position, sizeBytes });
      keptBytes += read.position - from;
      if (current.segment < firstIndex) segments.push({ firstIndex: current.segment, sizeBytes: current.position });
      current = { end: read.end, segment: firstIndex, position: read.position, commitIndex: flushed.commitIndex };
    } finally {
      await file.close();
    }
  }
  if (current.position > 0) segments.push({ firstIndex: current.segment, sizeBytes: current.position });
  const leftovers = corruption === undefined ? leftoversIn(names, segments) : [];
  return { flushed: current, segments, unsynced, leftovers, keptBytes, truncatedBytes, corruption };
}
