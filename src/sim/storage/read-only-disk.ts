/**
 * Read-only access to a simulated disk without delays or faults, for checks that run after one process has ended and
 * before the next starts.
 * @module
 */
import type { Disk } from "../../host/disk.ts";
import type { SimDisk } from "./disk.ts";
import { instantDisk } from "./instant-disk.ts";

export function readOnlyDisk(disk: SimDisk): Disk {
  const instant = instantDisk(disk);
  return {
    ...instant,
    open: async (path) => {
      const file = await instant.open(path, { create: false });
      return file && { ...file, write: reject, sync: reject, truncate: reject };
    },
    makeFolder: reject,
    rename: reject,
    remove: reject,
    syncFolder: reject,
    lock: reject,
  };
}

async function reject(): Promise<never> {
  throw new Error("the disk is read-only");
}
