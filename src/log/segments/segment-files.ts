/**
 * Lists the segment files of a log, and checks them by name, size and first header. This module only reads.
 *
 * A log's *base* is its first batch. Its *flushed position* is the point up to which its segments are synced.
 * @module
 */

import { present } from "../../base/assert.ts";
import type { DiskFile, DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { readAt, withFile } from "../disk/files.ts";
import { segmentIn, whyMisnamed } from "../format/batch-reader.ts";
import {
  batchHeader,
  inDataFolder,
  indexName,
  isSegmentFile,
  parseSegmentName,
  segmentName,
} from "../format/format.ts";
import type { SegmentPosition } from "../state/group-state.ts";
import type { SegmentSize } from "../state/types.ts";

/** The folder with a log's segments. */
export interface SegmentFolder {
  readonly group: number;
  readonly folder: string;
}

/** The range of a log's segments according to the journal. */
export interface FlushedLog extends SegmentFolder {
  /** Index of the log's first batch. Segments below it are leftovers. */
  readonly baseIndex: number;
  readonly flushed: SegmentPosition;
}

/** A file with the name of a segment. */
export interface SegmentFile extends SegmentSize {
  /**
   * Set if the file holds a different segment from the one that its name indicates. Such a file is never changed or
   * removed, because it may be the only copy.
   */
  readonly misnamed: string | undefined;
  /** Whether the file begins with a valid header of the checkpoint that its name indicates. */
  readonly hasValidStart: boolean;
}

/** The segments of a log after a clean stop. */
export interface ListedSegments {
  readonly segments: readonly SegmentSize[];
  readonly corruption: string | undefined;
  /** Files that were removed earlier, and reappeared after a power failure. */
  readonly leftovers: readonly string[];
  /** First index of a segment beyond the end of the log. If there is one, the journal is older than the segments. */
  readonly beyond: number | undefined;
  /** Whether an intact log's last segment has bytes beyond the flushed position. */
  readonly hasExcess?: boolean;
}

/** Lists the segments after a clean stop. Only the first header of each file is read. */
export async function listSegments(
  disk: DiskReads,
  hash: Hash,
  log: FlushedLog & { readonly endIndex: number },
): Promise<ListedSegments> {
  const { flushed, folder, baseIndex } = log;
  const names = (await disk.list(folder)) ?? [];
  const files = await readSegmentFiles(disk, hash, log, segmentIndexes(names));
  const beyond = files.find(({ firstIndex, hasValidStart }) => hasValidStart && firstIndex > log.endIndex)?.firstIndex;
  if (flushed.end.index <= baseIndex) return { segments: [], corruption: undefined, leftovers: [], beyond };
  const segments = [...sealedSegments(files, log), { firstIndex: flushed.segment, sizeBytes: flushed.position }];
  const corruption = whyIncomplete(files, log);
  // Nothing is removed from a corrupt log: a repair may need the files.
  if (corruption !== undefined) return { segments, corruption, leftovers: [], beyond: undefined };
  const hasExcess = files.some((file) => file.firstIndex === flushed.segment && file.sizeBytes > flushed.position);
  return { segments, corruption, leftovers: leftoversIn(names, segments), beyond, hasExcess };
}

/** Name of the first file in a folder that is a segment of the group. */
export async function firstSegment(disk: DiskReads, hash: Hash, log: SegmentFolder): Promise<string | undefined> {
  const files = await readSegmentFiles(disk, hash, log, segmentIndexes((await disk.list(log.folder)) ?? []));
  const found = files.find(({ hasValidStart }) => hasValidStart);
  return found && segmentName(found.firstIndex);
}

/** Finds the segment files among a folder's file names, and returns their first indexes in ascending order. */
export function segmentIndexes(names: readonly string[]): number[] {
  const indexes = names.map(parseSegmentName).filter((index) => index !== undefined);
  return indexes.sort((a, b) => a - b);
}

export async function readSegmentFiles(
  disk: DiskReads,
  hash: Hash,
  log: SegmentFolder,
  indexes: readonly number[],
): Promise<SegmentFile[]> {
  const files: SegmentFile[] = [];
  for (const firstIndex of indexes) {
    const path = `${log.folder}/${segmentName(firstIndex)}`;
    const { header, sizeBytes } = present(await readFileStart(disk, path), `${path} has disappeared`);
    const misnamed = whyNotSegment(header, hash, { ...log, firstIndex });
    const hasValidStart = misnamed === undefined && segmentIn(header, hash) !== undefined;
    files.push({ firstIndex, sizeBytes, misnamed, hasValidStart });
  }
  return files;
}

/** The size of a file, and the bytes of its first batch header; `undefined` if the file doesn't exist. */
export function readFileStart(
  disk: DiskReads,
  path: string,
): Promise<{ header: Uint8Array; sizeBytes: number } | undefined> {
  return withFile(disk, path, async (file) => ({ sizeBytes: await file.size(), header: await firstHeader(file) }));
}

/** The bytes of a file's first batch header, or fewer if the file is shorter. */
export function firstHeader(file: DiskFile): Promise<Uint8Array> {
  return readAt(file, 0, batchHeader.bytes);
}

/**
 * Describes a file that holds a different segment from the one that its name indicates; `undefined` if the name is
 * right.
 */
export function whyNotSegment(
  header: Uint8Array,
  hash: Hash,
  { group, folder, firstIndex }: SegmentFolder & { readonly firstIndex: number },
): string | undefined {
  const why = whyMisnamed(header, { group, firstIndex }, hash);
  return why === undefined ? undefined : `${inDataFolder(folder)}/${segmentName(firstIndex)} ${why}`;
}

/**
 * Checks, by names and sizes, that the files cover the log from the base to the flushed position. Returns the reason if
 * they don't.
 */
export function whyIncomplete(files: readonly SegmentFile[], log: FlushedLog): string | undefined {
  const { folder, flushed, baseIndex } = log;
  if (flushed.end.index <= baseIndex) return misnamedIn(files);
  const active = files.find(({ firstIndex }) => firstIndex === flushed.segment);
  const path = `${folder}/${segmentName(flushed.segment)}`;
  return whyWrongFiles(files, log) ?? whyShort(path, active?.sizeBytes, flushed.position);
}

/** Describes misnamed files, or a missing file at the base; `undefined` if there is neither. */
export function whyWrongFiles(files: readonly SegmentFile[], log: FlushedLog): string | undefined {
  const { folder, flushed, baseIndex } = log;
  const firstIndex = sealedSegments(files, log)[0]?.firstIndex ?? flushed.segment;
  const missing = firstIndex === baseIndex ? undefined : `${inDataFolder(folder)}/${segmentName(baseIndex)} is missing`;
  return misnamedIn(files) ?? missing;
}

function misnamedIn(files: readonly SegmentFile[]): string | undefined {
  const [first, ...more] = files.flatMap(({ misnamed }) => misnamed ?? []);
  return more.length === 0 ? first : `${first}; further misplaced files in this log: ${more.length}`;
}

/** Describes the fault if the file that contains the flushed position is missing or too short. */
export function whyShort(path: string, sizeBytes: number | undefined, position: number): string | undefined {
  if (sizeBytes === undefined) return `${inDataFolder(path)} is missing`;
  // rule find-lost-batches: a file that ends below the flushed position has lost synced batches
  return sizeBytes < position ? `${inDataFolder(path)} has ${sizeBytes} bytes, but ${position} were synced` : undefined;
}

/** The segments before the one that contains the flushed position. */
export function sealedSegments(files: readonly SegmentFile[], { baseIndex, flushed }: FlushedLog): SegmentSize[] {
  return files
    .filter(({ firstIndex, misnamed }) => {
      return misnamed === undefined && firstIndex >= baseIndex && firstIndex < flushed.segment;
    })
    .map(({ firstIndex, sizeBytes }) => ({ firstIndex, sizeBytes }));
}

/**
 * Lists leftover files: those beyond the end of the log (from a segment that was never completed), and those below its
 * base (from a trim). A segment and its index file are listed separately, because a crash may have left only one.
 */
export function leftoversIn(names: readonly string[], kept: readonly { firstIndex: number }[]): string[] {
  const needed = new Set(kept.flatMap(({ firstIndex }) => [segmentName(firstIndex), indexName(firstIndex)]));
  return names.filter((name) => isSegmentFile(name) && !needed.has(name));
}
