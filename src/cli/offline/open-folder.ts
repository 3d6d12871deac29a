import * as path from "node:path";
import { DataFolderError } from "../../base/disk-errors.ts";
import type { DiskReads } from "../../host/disk.ts";
import { lockFolderToRead } from "../../host/folder-lock.ts";
import { readOnlyDisk } from "../../host/read-only-disk.ts";

/** The data folder of a stopped node, open for reading. */
export interface ReadFolder {
  /** Absolute. */
  readonly path: string;
  readonly disk: DiskReads;
}

/**
 * Runs `work` on a read-only folder, with a lock that keeps nodes from starting on it.
 * @throws {DataFolderError} The folder doesn't exist, or a node has it open.
 */
export async function readingFolder<T>(folder: string, work: (folder: ReadFolder) => Promise<T>): Promise<T> {
  const absolute = path.resolve(folder);
  const disk = readOnlyDisk();
  if ((await disk.list(absolute)) === undefined) {
    throw new DataFolderError(`There is no folder ${absolute}`, "Give the folder that a node uses as --data");
  }
  const lock = await lockFolderToRead(absolute);
  if (!lock) {
    throw new DataFolderError(
      `The data folder ${absolute} is in use by a running node`,
      'Stop that node first, or use a copy of the folder. While the node runs, "tailrace verify --receipt" can check what it acknowledged',
    );
  }
  try {
    return await work({ path: absolute, disk });
  } finally {
    await lock.release();
  }
}
