import { isBucket } from "../model/archive-location.ts";
import { ArchiveError } from "./archive-error.ts";
import { Bucket } from "./bucket.ts";
import { Folder } from "./folder.ts";
import type { OpenStore, StoreOptions } from "./store.ts";

/**
 * Makes no request.
 * @param place A path, or `s3://BUCKET/PREFIX`.
 * @throws {ArchiveError} of kind `configuration`.
 */
export function openStore(place: string, options: StoreOptions): OpenStore {
  if (isBucket(place)) return new Bucket(place, options);
  // Reject other URL schemes, so that a mistyped bucket URL is not taken for a local folder.
  if (!/^[a-z][a-z0-9]*:/i.test(place)) return new Folder(place, options);
  const contents = options.usedBy === "node" ? "the archive" : "backups";
  const hint =
    "Give a folder or s3://BUCKET/PREFIX. If the folder's name contains a colon, put ./ before it. For an S3-compatible server, set AWS_ENDPOINT_URL to its address";
  throw new ArchiveError({ why: `Cannot keep ${contents} at ${place}`, hint }, "configuration");
}
