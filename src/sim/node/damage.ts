/**
 * Damages the files of a data folder.
 * @module
 */

import type { SimRandom } from "../common/random.ts";
import type { FileNode } from "../storage/file-node.ts";
import { dataFolder, type Machine } from "./machine.ts";

export interface SeenFile {
  readonly path: string;
  readonly node: FileNode;
  readonly content: Uint8Array;
}

/** The files of the journal, or the segments of a stream, as they are now. */
export function filesOf({ disk }: Machine, what: "journal" | number): SeenFile[] {
  const folder = `${dataFolder}/${what === "journal" ? what : `groups/${what}`}/`;
  const files = disk.files().filter(({ path }) => path.startsWith(folder) && !path.endsWith(".index"));
  return files.map(({ path, node }) => ({ path, node, content: node.contentOnDisk() }));
}

/** The parts of the files that precede their writes since. In a journal, a start after a crash reads those. */
export function beforeLaterWrites(files: readonly SeenFile[]): SeenFile[] {
  return files.flatMap((file) => {
    const now = file.node.contentOnDisk();
    const end = file.content.findIndex((byte, at) => byte !== now[at]);
    return end > 0 ? { ...file, content: file.content.subarray(0, end) } : [];
  });
}

/**
 * Damages one of the files, in bytes that were already there when it was seen: corruption of the last writes before a
 * crash looks like the crash itself. Returns what it did.
 */
export function damage(machine: Machine, files: readonly SeenFile[], random: SimRandom): string | undefined {
  const { disk, server } = machine;
  for (const { path, node, content } of random.shuffled(files)) {
    const usedBytes = content.findLastIndex((byte) => byte !== 0) + 1;
    if (usedBytes === 0 || disk.find(path) !== node) continue;
    // A running node would keep its open files.
    if (server === undefined && random.chance(0.15)) {
      for (const file of files) {
        if (disk.find(file.path) === undefined) continue;
        const { folder, name } = disk.above(file.path);
        folder.lose(name);
      }
      return `the files in ${path.slice(0, path.lastIndexOf("/"))} vanish`;
    }
    // Early damage undoes the most changes of voters and settings.
    const at = random.chance(0.4)
      ? random.skewed(Math.min(100, usedBytes), usedBytes) - 1
      : random.between(0, usedBytes - 1);
    const [now, around] = [node.contentOnDisk(), [Math.max(at - 16, 0), at + 16] as const];
    if (Buffer.compare(now.subarray(...around), content.subarray(...around)) !== 0) continue;
    node.corrupt(at, Uint8Array.of((now[at] ?? 0) ^ (1 << random.between(0, 7))));
    return `a bit flips in ${path} at ${at}`;
  }
  return undefined;
}
