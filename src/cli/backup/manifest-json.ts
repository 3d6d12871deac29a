/**
 * A manifest as the backup commands print it.
 * @module
 */
import { type Manifest, streamsOf } from "../../archive/manifest.ts";
import { endOf, keptBytesOf } from "../../model/archive-list.ts";

/** The facts that `--json` prints about a backup. */
export function jsonOf(manifest: Manifest): object {
  const streams = streamsOf(manifest).map(({ name, id, nextOffset, pieces, archived }) => {
    const last = pieces.at(-1);
    return {
      name,
      streamId: id,
      nextOffset,
      ...(last && { index: last.endIndex - 1, digest: last.endDigest }),
      ...(archived && {
        archived: {
          firstOffset: archived.first?.offset,
          endOffset: endOf(archived).offset,
          bytes: keptBytesOf(archived),
        },
      }),
    };
  });
  const { name, clusterId, archiveId, selection } = manifest;
  return { name, clusterId, archiveId, selection, streams };
}
