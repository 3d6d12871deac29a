/**
 * Python environments with packages that tests need. They are kept in the user's cache.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";

const installMaxMs = 180_000;
const cache = process.env["XDG_CACHE_HOME"] || path.join(os.homedir(), ".cache");

export interface PythonEnvironment {
  /** Its interpreter. */
  readonly python: string;
  /** Installs the packages unless they are there. Returns why that failed, or undefined. */
  install(): string | undefined;
}

/** @param name The cache key. It must change whenever `packages` does. */
export function pythonEnvironment(name: string, packages: readonly string[]): PythonEnvironment {
  const environment = path.join(cache, `tailrace-${name}`);
  const python = path.join(environment, "bin", "python");
  const installed = path.join(environment, "installed");
  const steps = [
    ["python3", "-m", "venv", "--clear", environment],
    [python, "-m", "pip", "install", "--quiet", "--retries", "1", ...packages],
  ];
  return {
    python,
    install() {
      if (fs.existsSync(installed) && fs.existsSync(python)) return undefined;
      for (const [command = "", ...args] of steps) {
        const { status, error, stdout, stderr } = spawnSync(command, args, { encoding: "utf8", timeout: installMaxMs });
        if (status === 0) continue;
        return `${name} can't be installed: ${error?.message ?? (stdout + stderr).trim().split("\n").at(-1)}`;
      }
      fs.writeFileSync(installed, "");
      return undefined;
    },
  };
}
