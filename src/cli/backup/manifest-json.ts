/**
 * A manifest as the backup commands print it.
 * @module
 */
import { type Manifest, streamsOf } from "../../archive/manifest.ts";

/** The facts that `--json` prints about a backup. */
export function jsonOf(manifest: Manifest): object {
  const streams = streamsOf(manifest).map(({ name, id, nextOffset, pieces }) => {
    const last = pieces.at(-1);
    return { name, streamId: id, nextOffset, ...(last && { index: last.endIndex - 1, digest: last.endDigest }) };
  });
  return { name: manifest.name, clusterId: manifest.clusterId, selection: manifest.selection, streams };
}
