/**
 * Distinguishes corruption from a torn write in a segment.
 *
 * The journal records how far a log's segments are synced (the flushed position). After a crash, the log ends at the
 * first invalid batch above that position, whatever bytes follow. The invalid batch counts as corrupt only if it was
 * provably synced. Either of these is proof:
 * - A valid batch of the same log lies more than two maximum-size flushes after the invalid batch.
 * - A later segment exists, and batches are missing in between.
 * @module
 */

import { batchBytes, readBatch, readHeader } from "../format/batch-reader.ts";
import { batchHeader, batchMaxBytes, formatVersion } from "../format/format.ts";
import type { LogPosition } from "../state/types.ts";
import type { OpenSegment } from "./chain-reader.ts";
import type { SegmentFile } from "./segment-files.ts";

// rule torn-flushes-limit: two flushes of a log can run at once, and a crash can tear both
const tornMaxBytes = 2 * batchMaxBytes;

const windowBytes = 4 << 20;
/** The two bytes of the magic number in batch headers. */
const [first, second] = [batchHeader.magic & 0xff, batchHeader.magic >>> 8];

/** The end of the valid batches in a segment. */
export interface ChainBreak {
  readonly end: Pick<LogPosition, "index" | "term">;
  readonly position: number;
}

/**
 * Looks for proof that a segment was synced beyond its last valid batch, and describes that proof. Returns `undefined`
 * if a torn write can explain the invalid bytes.
 * @param files The segment files of the log.
 */
export async function proofOfCorruption(
  segment: OpenSegment,
  broken: ChainBreak,
  files: readonly SegmentFile[],
): Promise<string | undefined> {
  const far = await findBatch(segment, broken, broken.position + tornMaxBytes);
  if (far !== undefined) return `a valid batch follows at byte ${far}`;
  const { index } = broken.end;
  const later = files.filter(({ firstIndex }) => firstIndex > segment.firstIndex);
  // rule sealed-segments-are-whole: a segment is synced before the next one begins, so missing batches prove
  // corruption. None are missing if a later segment begins at `index`
  if (later.some(({ firstIndex }) => firstIndex === index)) return undefined;
  const next = later.find(({ firstIndex, hasValidStart }) => hasValidStart && firstIndex > index);
  if (next === undefined) return undefined;
  // A gap before the next segment is not corruption if the journal has the missing batches.
  if ((await segment.journaled(index)).length > 0) return undefined;
  return `the next segment begins with batch ${next.firstIndex}, not ${index}`;
}

/** Position of the first valid batch at or after `from` that may belong to the log. */
export async function findBatch(segment: OpenSegment, broken: ChainBreak, from: number): Promise<number | undefined> {
  const { file, sizeBytes } = segment;
  // Windows overlap, so that no header is missed at a boundary.
  for (let at = from; at < sizeBytes; at += windowBytes - batchHeader.bytes) {
    const window = new Uint8Array(Math.min(windowBytes, sizeBytes - at));
    await file.read(window, at);
    for (let found = window.indexOf(first); found >= 0; found = window.indexOf(first, found + 1)) {
      const start = found - batchHeader.magicAt;
      if (window[found + 1] !== second || window[found + 2] !== formatVersion) continue;
      if (start >= 0 && (await isBatch(segment, broken, at + start, window.subarray(start)))) return at + start;
    }
  }
  return undefined;
}

async function isBatch(
  { file, group, sizeBytes, hash }: OpenSegment,
  broken: ChainBreak,
  position: number,
  bytes: Uint8Array,
): Promise<boolean> {
  const header = readHeader(bytes, group, hash);
  if (!header || position + batchBytes(header) > sizeBytes) return false;
  const mostBetween = Math.floor((position - broken.position) / batchHeader.bytes);
  const { index, term } = header;
  if (index <= broken.end.index || index > broken.end.index + mostBetween || term < broken.end.term) return false;
  const batch = new Uint8Array(batchBytes(header));
  await file.read(batch, position);
  return readBatch(batch, group, hash) !== undefined;
}
