import type { DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { readAt, withFile } from "../../log/disk/files.ts";
import { SegmentIndex } from "../../log/segments/segment-index.ts";
import { DiskError } from "../../model/disk-errors.ts";
import type { Finding } from "./finding.ts";

/** The segment whose index file is checked. */
export interface IndexedSegment {
  /** The path that the segment should have within the data folder, even if its file is misnamed. */
  readonly name: string;
  readonly group: number;
  readonly first: number;
  readonly sizeBytes: number;
}

/**
 * Compares a segment's index file with its batches. The index is only a cache, so a wrong index means no data loss.
 * @param expected An index that was built from the segment's valid batches.
 */
export async function findingOfIndex(
  { disk, hash, path }: { disk: DiskReads; hash: Hash; path: string },
  segment: IndexedSegment,
  expected: SegmentIndex,
): Promise<Finding | undefined> {
  const { name, group, first, sizeBytes } = segment;
  const indexName = name.replace(/\.log$/, ".index");
  const note = (what: string): Finding => ({ kind: "note", file: indexName, position: 0, group, what });
  let bytes: Uint8Array | undefined;
  try {
    bytes = await readFile(disk, `${path}/${indexName}`);
  } catch (error) {
    if (!(error instanceof DiskError)) throw error;
    return note(`the index can't be read (${error.code ?? "unknown"}). It is rebuilt when needed`);
  }
  if (!bytes) return undefined;
  const of = { group, segment: first, storeBytes: sizeBytes };
  const index = SegmentIndex.fromFile(bytes, of, hash);
  if (!index) return note("the index is incomplete or has another version. It is rebuilt when needed");
  const isPart = index.isPartOf(expected);
  return isPart ? undefined : note("the index doesn't match its segment. It is rebuilt when needed");
}

/** Whether an index file is valid and belongs to the given segment. Its entries are not compared with the batches. */
export async function isIndexOf(
  { disk, hash, path }: { disk: DiskReads; hash: Hash; path: string },
  { name, group, first }: { name: string; group: number; first: number },
): Promise<boolean> {
  try {
    const bytes = await readFile(disk, `${path}/${name}`);
    const of = { group, segment: first, storeBytes: Number.MAX_SAFE_INTEGER };
    return bytes !== undefined && SegmentIndex.fromFile(bytes, of, hash) !== undefined;
  } catch (error) {
    if (!(error instanceof DiskError)) throw error;
    return false;
  }
}

function readFile(disk: DiskReads, path: string): Promise<Uint8Array | undefined> {
  return withFile(disk, path, async (file) => await readAt(file, 0, await file.size()));
}
