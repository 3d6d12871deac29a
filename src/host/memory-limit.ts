/**
 * The memory limit of this process. This module reads the cgroup files itself, because the runtimes differ in which
 * cgroup versions and ancestors their `process.constrainedMemory` considers.
 * @module
 */
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";

/**
 * The lowest limit of the process's control group and of its ancestors, or else the machine's memory. The result is not
 * cached, because limits may change at any time.
 */
export function memoryLimitBytes(): number {
  let limit = os.totalmem();
  for (const [, controllers = "", group = ""] of read("/proc/self/cgroup").matchAll(/^\d+:([^:]*):(\/.*)$/gm)) {
    const isVersion2 = controllers === "";
    if (!isVersion2 && !controllers.split(",").includes("memory")) continue;
    // Walk up to the root, skipping missing folders. In a container, the process's cgroup may be the root of the mount,
    // and then the subfolders in the cgroup's path don't exist.
    for (let folder = group; ; folder = path.posix.dirname(folder)) {
      const file = isVersion2 ? `${folder}/memory.max` : `/memory${folder}/memory.limit_in_bytes`;
      const bytes = Number(read(`/sys/fs/cgroup${file}`));
      if (bytes > 0) limit = Math.min(limit, bytes);
      if (folder === "/") break;
    }
  }
  return limit;
}

/** Empty on systems without the file. */
function read(file: string): string {
  try {
    return fs.readFileSync(file, "utf8");
  } catch {
    return "";
  }
}
