import * as path from "node:path";
import type { DiskReads } from "../../host/disk.ts";
import { lockFolderToRead } from "../../host/folder-lock.ts";
import type { OfflineHost } from "../../host/host.ts";
import { readOnlyDisk } from "../../host/read-only-disk.ts";
import { DataFolderError } from "../../model/disk-errors.ts";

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
      'Stop that node first, or use a copy of the folder. While the node runs, "tailrace verify STREAM --receipt FILE" can check what it acknowledged',
    );
  }
  try {
    return await work({ path: absolute, disk });
  } finally {
    await lock.release();
  }
}

/**
 * Runs `work` on a folder that no other process may use meanwhile. This function already holds the lock, so `work` gets
 * a disk whose `lock` is a no-op, and can open the folder's logs.
 * @throws {DataFolderError} A node has the folder open.
 */
export async function changingFolder<T>(
  host: OfflineHost,
  folder: string,
  work: (host: OfflineHost) => Promise<T>,
): Promise<T> {
  const lock = await host.disk.lock(folder);
  if (!lock) {
    throw new DataFolderError(
      `The data folder ${folder} is in use by a running node`,
      "Stop that node, then run the repair again",
    );
  }
  try {
    return await work({ ...host, disk: { ...host.disk, lock: async () => ({ release: async () => {} }) } });
  } finally {
    await lock.release();
  }
}

/** The error for a folder without an `id` file. */
export function noDataFolder(folder: string): DataFolderError {
  return new DataFolderError(
    `${folder} is not a tailrace data folder: it has no id file`,
    "Give the folder that a node uses as --data, or restore its id file from a copy of that folder",
  );
}
