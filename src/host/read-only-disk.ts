import * as fs from "node:fs";
import type { DiskReads } from "./disk.ts";
import { nodeDisk } from "./node-disk.ts";
import { NodeFile, openDescriptor } from "./node-file.ts";
import { codeOf, diskFailure } from "./system-errors.ts";

/**
 * Read-only access to the machine's file system. It creates no file and opens none for writing, so it works on a
 * read-only volume.
 */
export function readOnlyDisk(): DiskReads {
  return { open, list: nodeDisk().list };
}

async function open(path: string): ReturnType<DiskReads["open"]> {
  try {
    return new NodeFile(path, await openDescriptor(path, fs.constants.O_RDONLY));
  } catch (error) {
    if (codeOf(error) === "ENOENT") return undefined;
    throw diskFailure("Cannot open", path, error);
  }
}
