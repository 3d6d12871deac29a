/**
 * Read-only access to a simulated disk without delays or faults, for checks that run after one process has ended and
 * before the next starts.
 * @module
 */
import type { Disk, DiskFile } from "../host/disk.ts";
import type { SimDisk } from "./disk.ts";
import { FileNode } from "./file-node.ts";
import { FolderNode } from "./folder-node.ts";

export function readOnlyDisk(disk: SimDisk): Disk {
  return {
    open: async (path) => {
      const node = disk.find(path);
      return node instanceof FileNode ? readOnlyFile(node) : undefined;
    },
    list: async (path) => {
      const node = disk.find(path);
      return node instanceof FolderNode ? [...node.names.keys()] : undefined;
    },
    space: async () => disk.space,
    makeFolder: reject,
    rename: reject,
    remove: reject,
    syncFolder: reject,
    lock: reject,
  };
}

function readOnlyFile(node: FileNode): DiskFile {
  const read = async (into: Uint8Array, at: number) => node.read(into, at);
  return {
    size: async () => node.size,
    read,
    readRecent: read,
    write: reject,
    sync: reject,
    truncate: reject,
    close: async () => {},
  };
}

async function reject(): Promise<never> {
  throw new Error("the disk is read-only");
}
