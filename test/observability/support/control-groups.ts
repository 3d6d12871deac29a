import { spawnSync } from "node:child_process";
import * as os from "node:os";
import { cliCommand } from "../../support/node-process.ts";
import { unless } from "../../support/skip.ts";

/**
 * A command that runs `program` with a folder in the place of /sys/fs/cgroup. Nothing enforces the limits in its files.
 */
export function withControlGroups(folder: string, program: readonly string[] = cliCommand): string[] {
  return ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /sys/fs/cgroup && exec "$@"', folder, ...program];
}

export const needsMounts = unless(
  spawnSync("unshare", ["--mount", "mount", "--bind", os.tmpdir(), "/sys/fs/cgroup"]).status === 0,
  "a process can't get mounts of its own",
);
