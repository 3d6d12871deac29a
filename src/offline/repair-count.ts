/**
 * Counts the completed repairs of a folder, so that each voids the plans that were saved before it. The count is the size of
 * a file, which a crash can't corrupt.
 * @module
 */
import type { Disk, DiskReads } from "../host/disk.ts";
import { withFile, writeSynced } from "../log/disk/files.ts";
import { repairCountName } from "../log/format/format.ts";

export async function repairCountOf(disk: DiskReads, folder: string): Promise<number> {
  return (await withFile(disk, `${folder}/${repairCountName}`, (file) => file.size())) ?? 0;
}

export async function countRepair(disk: Disk, folder: string): Promise<void> {
  await writeSynced(disk, `${folder}/${repairCountName}`, [new Uint8Array((await repairCountOf(disk, folder)) + 1)]);
  await disk.syncFolder(folder);
}
