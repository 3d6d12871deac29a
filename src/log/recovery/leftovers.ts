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

/** The groups that have a folder, ascending. A folder whose name isn't a number is not tailrace's. */
export async function groupsWithFolder(disk: Disk, path: string): Promise<Float64Array> {
  const names = await numberedNames(disk, `${path}/groups`);
  return new Float64Array(names.length).map((_, at) => Number(names[at])).sort();
}

/** Removes the folders of these groups, and of those whose removal was interrupted. */
export async function removeLeftovers(disk: Disk, path: string, groups: readonly number[]): Promise<void> {
  await disk.remove(`${path}/leftover`);
  for (const group of groups) await disk.remove(`${path}/groups/${group}`);
}
