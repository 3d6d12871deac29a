/**
 * The mounts of this process on Linux.
 * @module
 */
import * as fs from "node:fs";

export interface Mount {
  /** `MAJOR:MINOR`. */
  readonly device: string;
  readonly type: string;
  /** Options of the file system, which all its mounts share. */
  readonly options: readonly string[];
  readonly isReadOnly: boolean;
}

/**
 * Finds the mount that contains a path (see proc_pid_mountinfo(5)). The path must not contain symbolic links.
 * Undefined on systems other than Linux.
 */
export function mountOf(path: string): Mount | undefined {
  let found: { mount: Mount; point: string } | undefined;
  for (const line of readSystemFile("/proc/self/mountinfo")?.trim().split("\n") ?? []) {
    const [own = "", ofFileSystem = ""] = line.split(" - ");
    const [, , device = "", , escaped = "", ownOptions = ""] = own.split(" ");
    const [type = "", , options = ""] = ofFileSystem.split(" ");
    const point = escaped.replace(/\\(\d{3})/g, (_, octal: string) => String.fromCharCode(Number.parseInt(octal, 8)));
    const isBelow = `${path}/`.startsWith(point === "/" ? point : `${point}/`);
    // A later mount hides an earlier one at the same point.
    if (isBelow && point.length >= (found?.point.length ?? 0)) {
      const isReadOnly = `${ownOptions},${options}`.split(",").includes("ro");
      found = { mount: { device, type, options: options.split(","), isReadOnly }, point };
    }
  }
  return found?.mount;
}

/** A file of /proc or /sys. Undefined if this system lacks or hides it. */
export function readSystemFile(file: string): string | undefined {
  try {
    return fs.readFileSync(file, "utf8");
  } catch {
    return undefined;
  }
}
