import * as fs from "node:fs";
import type { DiskReads } from "./disk.ts";
import { list, openFile } from "./node-disk.ts";

/**
 * Read-only access to the machine's file system. It creates no file and opens none for writing, so it works on a
 * read-only volume.
 */
export function readOnlyDisk(): DiskReads {
  return { open: (path) => openFile(path, fs.constants.O_RDONLY), list };
}
