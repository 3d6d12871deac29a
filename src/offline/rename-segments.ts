/**
 * Renames misplaced segments. Files are identified by their content, so this step can be run again after a kill. It is
 * safe to start a node before the renames are finished: if a log has a misnamed file, the node doesn't append to that
 * log or remove its files.
 * @module
 */

import { present } from "../base/assert.ts";
import type { Disk } from "../host/disk.ts";
import type { Hash } from "../host/hash.ts";
import { parseSegmentName, segmentName } from "../log/format/format.ts";
import { isIndexOf } from "./check/index-check.ts";
import type { Misplaced } from "./check/misplaced.ts";
import { parentOf, Quarantine } from "./quarantine.ts";

interface Rename {
  readonly from: string;
  readonly to: string;
}

/**
 * Renames the files. If other files had the target names, they are quarantined, and the quarantine folder is returned.
 */
export async function renameSegments(
  disk: Disk,
  path: string,
  hash: Hash,
  misplaced: readonly Misplaced[],
): Promise<string[]> {
  await removeWrongIndexes(disk, path, hash, misplaced);
  const taken = misplaced.filter(({ isNameTaken }) => isNameTaken);
  const quarantine = taken.length > 0 ? await Quarantine.make(disk, path) : undefined;
  for (const { rightFile } of taken) await quarantine?.move(rightFile);

  const rename = async ({ from, to }: Rename) => {
    await disk.rename(`${path}/${from}`, `${path}/${to}`);
    for (const folder of new Set([parentOf(to), parentOf(from)])) await disk.syncFolder(`${path}/${folder}`);
  };
  let waiting: Rename[] = misplaced.map(({ file, rightFile }) => ({ from: file, to: rightFile }));
  while (waiting.length > 0) {
    const free = waiting.find(({ to }) => waiting.every(({ from }) => from !== to));
    if (free) {
      await rename(free);
      waiting = waiting.filter((one) => one !== free);
      continue;
    }
    // The remaining renames form cycles. Break one cycle by giving a file a temporary name.
    const [first] = waiting;
    const { from, to } = present(first, "no rename is waiting");
    const spare = await spareName(disk, path, parentOf(to));
    await rename({ from, to: spare });
    waiting = [...waiting.slice(1), { from: spare, to }];
  }
  return quarantine ? [quarantine.name] : [];
}

/**
 * An unused segment name. If a node starts while a file has this name, it treats the file as misplaced, and keeps it.
 */
async function spareName(disk: Disk, path: string, folder: string): Promise<string> {
  const names = new Set(await disk.list(`${path}/${folder}`));
  let index = Number.MAX_SAFE_INTEGER;
  while (names.has(segmentName(index))) index -= 1;
  return `${folder}/${segmentName(index)}`;
}

/** Removes index files that don't belong to the segment that they are named after. They are only caches. */
async function removeWrongIndexes(
  disk: Disk,
  path: string,
  hash: Hash,
  misplaced: readonly Misplaced[],
): Promise<void> {
  for (const file of new Set(misplaced.flatMap((one) => [one.file, one.rightFile]))) {
    const firstIndex = parseSegmentName(file.slice(parentOf(file).length + 1));
    if (firstIndex === undefined) continue;
    const name = file.replace(/\.log$/, ".index");
    const group = Number(file.split("/")[1]);
    if (!(await isIndexOf({ disk, hash, path }, { name, group, first: firstIndex })))
      await disk.remove(`${path}/${name}`);
  }
}
