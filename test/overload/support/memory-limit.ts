import * as fs from "node:fs";
import * as path from "node:path";
import { withControlGroups } from "../../observability/support/control-groups.ts";

export interface MemoryLimit extends Disposable {
  /** Put it before a command. */
  readonly wrapper: readonly string[];
  /** If false, the process sees the limit, but the kernel doesn't enforce it. */
  readonly isEnforced: boolean;
}

/** A control group inside this process's own, or else an imitation of one in `folder`, which `needsMounts`. */
export function memoryLimit(bytes: number, folder: string): MemoryLimit {
  const own = /^\d+:memory:(.*)$/m.exec(fs.readFileSync("/proc/self/cgroup", "utf8"))?.[1];
  // A run that was interrupted leaves its group, and the next run on the folder reuses it.
  const group = `/sys/fs/cgroup/memory${own}/tailrace-test${path.resolve(folder).replaceAll("/", "-")}`;
  try {
    if (!fs.existsSync(group)) fs.mkdirSync(group);
    fs.writeFileSync(`${group}/memory.limit_in_bytes`, String(bytes));
    const wrapper = ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', group];
    return { wrapper, isEnforced: true, [Symbol.dispose]: () => fs.rmdirSync(group) };
  } catch {
    // In version 2, a group that has processes can't limit groups inside it.
    fs.mkdirSync(path.join(folder, "memory"), { recursive: true });
    for (const file of ["memory.max", "memory/memory.limit_in_bytes"])
      fs.writeFileSync(path.join(folder, file), String(bytes));
    return { wrapper: withControlGroups(folder, []), isEnforced: false, [Symbol.dispose]() {} };
  }
}

/** The most memory that a process has had. */
export function peakBytes(pid: number): number {
  return 1024 * Number(/VmHWM:\s+(\d+)/.exec(fs.readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]);
}
