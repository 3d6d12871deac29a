/**
 * Removes files that no journal record refers to.
 * @module
 */

import type { Disk } from "../../host/disk.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { numberedNames } from "../disk/files.ts";

/**
 * Removes the folder of a group. The folder is first moved to `leftover/`, so that it disappears atomically. On a full
 * disk, the folder is removed in place.
 */
export async function removeGroup(disk: Disk, path: string, group: number): Promise<void> {
  await move(disk, path, `${path}/groups/${group}`, `${group}`);
}

/** Like `removeGroup`, but removes the folder of only one of the group's logs. */
export async function removeLog(disk: Disk, path: string, group: number, logNumber: number): Promise<void> {
  await move(disk, path, `${path}/groups/${group}/${logNumber}`, `${group}-${logNumber}`);
}

async function move(disk: Disk, path: string, folder: string, name: string): Promise<void> {
  const leftover = `${path}/leftover/${name}`;
  try {
    if (!(await disk.list(folder))) return;
    await disk.makeFolder(`${path}/leftover`, { isPrivate: true });
    await disk.rename(folder, leftover);
    await disk.remove(leftover);
  } catch (error) {
    if (!(error instanceof NoSpaceError)) throw error;
    await disk.remove(folder);
  }
}

/** Removes the folders of groups that don't exist. A folder whose name isn't a number is not tailrace's, and stays. */
export async function removeLeftovers(disk: Disk, path: string, exists: (group: number) => boolean): Promise<void> {
  await disk.remove(`${path}/leftover`);
  for (const name of await numberedNames(disk, `${path}/groups`)) {
    if (!exists(Number(name))) await disk.remove(`${path}/groups/${name}`);
  }
}
