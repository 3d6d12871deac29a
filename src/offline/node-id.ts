import { systemHash } from "../host/hash.ts";
import { readOnlyDisk } from "../host/read-only-disk.ts";
import { loadId } from "../log/format/folder-id.ts";
import { DataFolderError, DiskError } from "../model/disk-errors.ts";

/** The id of the node whose data is in a folder. Undefined if there is no data, or the `id` file can't be read. */
export async function nodeIdIn(folder: string): Promise<string | undefined> {
  try {
    return (await loadId(readOnlyDisk(), folder, systemHash))?.nodeId;
  } catch (error) {
    if (error instanceof DataFolderError || error instanceof DiskError) return undefined;
    throw error;
  }
}
