/**
 * A folder with an empty file for each stream whose only copy a repair has shortened, named after the stream's id. It
 * carries the operator's consent from the repair to the cluster, which resumes the stream.
 * @module
 */
import type { Disk, DiskReads } from "../host/disk.ts";
import { repairedMarkerName } from "./format/format.ts";

export async function markRepaired(disk: Disk, folder: string, ids: readonly number[]): Promise<void> {
  if (ids.length === 0) return;
  const path = `${folder}/${repairedMarkerName}`;
  await disk.makeFolder(path);
  for (const id of ids) await (await disk.open(`${path}/${id}`, { create: true }))?.close();
  await disk.syncFolder(path);
  await disk.syncFolder(folder);
}

export async function repairedIn(disk: DiskReads, folder: string): Promise<number[]> {
  const names = (await disk.list(`${folder}/${repairedMarkerName}`)) ?? [];
  return names.filter((name) => /^[1-9]\d{0,14}$/.test(name)).map(Number);
}

/** Removes the marks of all other streams. Needs no free space. */
export async function keepRepaired(disk: Disk, folder: string, ids: readonly number[]): Promise<void> {
  const [path, kept] = [`${folder}/${repairedMarkerName}`, new Set(ids)];
  const others = (await repairedIn(disk, folder)).filter((id) => !kept.has(id));
  if (others.length === 0) return;
  if (kept.size === 0) await disk.remove(path);
  else for (const id of others) await disk.remove(`${path}/${id}`);
  await disk.syncFolder(kept.size === 0 ? folder : path);
}
