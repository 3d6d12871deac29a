/**
 * Small operations on files that are opened for one use. Segments of a running log are opened through `FileHandles`.
 * @module
 */

import { present } from "../../base/assert.ts";
import type { Disk, DiskFile, DiskReads } from "../../host/disk.ts";
import { DiskError, NoSpaceError } from "../../model/disk-errors.ts";

/** Calls `work` with the open file. Returns `undefined` if the file doesn't exist. */
export async function withFile<T>(
  disk: DiskReads,
  path: string,
  work: (file: DiskFile) => Promise<T>,
): Promise<T | undefined> {
  const file = await disk.open(path, { create: false });
  if (!file) return undefined;
  try {
    return await work(file);
  } finally {
    await file.close();
  }
}

/** Opens a file, and creates it if necessary. The caller must close it. */
export async function createFile(disk: Disk, path: string): Promise<DiskFile> {
  return present(await disk.open(path, { create: true }), `${path} could not be created`);
}

/** Writes a new file, and syncs its contents. */
export async function writeSynced(disk: Disk, path: string, parts: readonly Uint8Array[]): Promise<void> {
  const file = await createFile(disk, path);
  try {
    await file.write(parts, 0);
    await file.sync();
  } finally {
    await file.close();
  }
}

/** Truncates a file durably, if it is longer than `sizeBytes`. */
export async function shortenFile(disk: Disk, path: string, sizeBytes: number): Promise<void> {
  await withFile(disk, path, async (file) => {
    if ((await file.size()) <= sizeBytes) return;
    await file.truncate(sizeBytes);
    await file.sync();
  });
}

/** Reads up to `length` bytes from `position` on. The result is shorter if the file ends. */
export async function readAt(file: DiskFile, position: number, length: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  return bytes.subarray(0, await file.read(bytes, position));
}

/** Lists a folder, and returns only the names that are numbers. Groups, logs and journal files have such names. */
export async function numberedNames(disk: DiskReads, folder: string): Promise<string[]> {
  return ((await disk.list(folder)) ?? []).filter((name) => /^\d+$/.test(name));
}

/** Whether a system call failed, for lack of space or for another reason. */
export function isDiskFailure(error: unknown): error is NoSpaceError | DiskError {
  return error instanceof NoSpaceError || error instanceof DiskError;
}
