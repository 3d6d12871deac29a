import type { Disk } from "../../host/disk.ts";
import { withFile } from "../disk/files.ts";
import { indexName, parseSegmentName, segmentName } from "../format/format.ts";
import type { SegmentPosition } from "../state/group-state.ts";

/**
 * Applies a recorded truncation to the files, and syncs them. Shortens the segment that contains `place`, and removes
 * later segments and the index files that may be obsolete. Can be repeated safely. Returns false if the segment that
 * contains `place` is missing.
 */
export async function truncateFiles(
  disk: Disk,
  folder: string,
  place: Pick<SegmentPosition, "segment" | "position">,
): Promise<boolean> {
  const names = await disk.list(folder);
  if (!names) return false;
  for (const name of names) {
    const firstIndex = parseSegmentName(name);
    if (firstIndex === undefined || firstIndex < place.segment) continue;
    await disk.remove(`${folder}/${indexName(firstIndex)}`);
    // rule remove-truncated-segments: recovery could take a later segment for the continuation of the log
    if (firstIndex > place.segment) await disk.remove(`${folder}/${name}`);
  }
  // rule sync-truncated-folder: if a removed segment reappeared after a power failure, recovery could take it for the
  // continuation of the log
  await disk.syncFolder(folder);
  const exists = await withFile(disk, `${folder}/${segmentName(place.segment)}`, async (file) => {
    // rule shorten-truncated-segment: otherwise recovery would bring the truncated batches back. Zeroing them is not
    // enough: after a failed sync, the zeros may be in the page cache only
    if ((await file.size()) > place.position) await file.truncate(place.position);
    // rule sync-truncated-segment: otherwise a power failure could restore the file's old length and batches
    await file.sync();
    return true;
  });
  return exists ?? false;
}
