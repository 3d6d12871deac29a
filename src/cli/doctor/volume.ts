/**
 * Inspects the volume of a folder on Linux: its file system, its mount options and the counters of its device.
 * @module
 */
import { costlyFileSystem } from "../../host/file-system.ts";
import { type Mount, readSystemFile } from "../../host/mounts.ts";
import type { Finding } from "./finding.ts";

/** Mount options with which a sync returns before the data is durable. */
const unsafeOptions = ["nobarrier", "barrier=0", "volatile", "fsync=volatile", "fsync_mode=nobarrier", "nostrictsync"];

export function checkFileSystem(folder: string, mount: Mount | undefined): Finding {
  const check = "file-system";
  const hint = "Put the data folder on a local volume with ext4 or XFS";
  if (process.platform !== "linux") {
    const message = "A power cut may lose synced data on systems other than Linux";
    return { check, status: "warning", message, hint: "Use Linux in production" };
  }
  if (mount === undefined) return { check, status: "unknown", message: "/proc doesn't list the mounts", hint };
  const { type, options } = mount;
  if (type === "tmpfs" || type === "ramfs") {
    return { check, status: "problem", message: `The volume is in memory (${type}): a restart loses all data`, hint };
  }
  const unsafe = options.find((option) => unsafeOptions.includes(option));
  if (unsafe !== undefined) {
    const message = `The volume is mounted with ${unsafe}: a power cut can lose acknowledged records`;
    return { check, status: "problem", message, hint: `Mount it without ${unsafe}` };
  }
  if (type === "overlay") {
    const message = "The folder is in the writable layer of a container, which is deleted with the container";
    return { check, status: "warning", message, hint: "Mount a volume there" };
  }
  const costly = costlyFileSystem(folder);
  if (costly !== undefined) {
    return { check, status: "warning", message: `The volume uses ${costly.name}: ${costly.cost}`, hint };
  }
  return { check, status: "ok", message: `The volume uses ${type}` };
}

/** The number of writes that the volume's device has completed since boot. Undefined if the device has no counter. */
export function deviceWrites(mount: Mount | undefined): number | undefined {
  if (mount === undefined) return undefined;
  const stat = readSystemFile(`/sys/dev/block/${mount.device}/stat`);
  // `queue/iostats` is 1 if the device counts its writes. For a partition, that file belongs to the parent disk.
  const counts = ["queue", "../queue"].map((queue) =>
    readSystemFile(`/sys/dev/block/${mount.device}/${queue}/iostats`),
  );
  if (stat === undefined || !counts.includes("1\n")) return undefined;
  return Number(stat.trim().split(/\s+/)[4]);
}
