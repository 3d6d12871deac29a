import { Bucket } from "../../archive/bucket.ts";
import { Folder, type Store } from "../../archive/store.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { notice } from "../common/notice.ts";

/** @param place A path, or `s3://BUCKET/PREFIX`. */
export function openStore(place: string): Store {
  if (place.startsWith("s3://")) return new Bucket(place, process.env, notice);
  // Reject other URL schemes, so that a mistyped bucket URL is not taken for a local folder.
  if (!/^[a-z][a-z0-9]*:/i.test(place)) return new Folder(place);
  const hint =
    "Give a folder or s3://BUCKET/PREFIX. If the folder's name contains a colon, put ./ before it. For an S3-compatible server, set AWS_ENDPOINT_URL to its address.";
  throw new CommandError(`Cannot keep backups at ${place}. ${hint}`, exitCodes.usage);
}
