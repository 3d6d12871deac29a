/**
 * Inspects the volume of a folder on Linux: its file system, its mount options and the counters of its device.
 * @module
 */
import * as fs from "node:fs";
import { costlyFileSystem } from "../../host/file-system.ts";
import type { Finding } from "./finding.ts";

export interface Mount {
  /** `MAJOR:MINOR`. */
  readonly device: string;
  readonly type: string;
  readonly options: readonly string[];
}

/** Mount options with which a sync returns before the data is durable. */
const unsafeOptions = ["nobarrier", "barrier=0", "volatile", "fsync=volatile", "fsync_mode=nobarrier", "nostrictsync"];

/**
 * Finds the mount that contains a folder (see proc_pid_mountinfo(5)). The path must not contain symbolic links.
 * Undefined on systems other than Linux.
 */
export function mountOf(folder: string): Mount | undefined {
  let found: { mount: Mount; point: string } | undefined;
  for (const line of readSystemFile("/proc/self/mountinfo")?.trim().split("\n") ?? []) {
    const [own = "", ofFileSystem = ""] = line.split(" - ");
    const [, , device = "", , escaped = ""] = own.split(" ");
    const [type = "", , options = ""] = ofFileSystem.split(" ");
    const point = escaped.replace(/\\(\d{3})/g, (_, octal: string) => String.fromCharCode(Number.parseInt(octal, 8)));
    const isBelow = `${folder}/`.startsWith(point === "/" ? point : `${point}/`);
    // A later mount hides an earlier one at the same point.
    if (isBelow && point.length >= (found?.point.length ?? 0)) {
      found = { mount: { device, type, options: options.split(",") }, point };
    }
  }
  return found?.mount;
}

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
  // A partition uses the queue of its parent disk.
  const counts = ["queue", "../queue"].map((queue) =>
    readSystemFile(`/sys/dev/block/${mount.device}/${queue}/iostats`),
  );
  if (stat === undefined || !counts.includes("1\n")) return undefined;
  return Number(stat.trim().split(/\s+/)[4]);
}

/** A file of /proc or /sys. Undefined if this system lacks or hides it. */
export function readSystemFile(file: string): string | undefined {
  try {
    return fs.readFileSync(file, "utf8");
  } catch {
    return undefined;
  }
}
