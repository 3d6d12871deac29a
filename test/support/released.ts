/**
 * The sources of the released versions, taken from the git history, so that tests can run their nodes beside nodes of
 * the current version.
 * @module
 */
import { execFileSync, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";

/** Version 0.1.0. */
export const releasedCommit = "675f75e";
/** The first release with TLS, access control, consumer groups and backups. */
export const secondReleasedCommit = "1e7a800";
export const repository = fileURLToPath(new URL("../../", import.meta.url));

/** Whether this clone has those sources. A shallow one does not. */
export function hasReleased(commit = releasedCommit): boolean {
  return spawnSync("git", ["cat-file", "-e", `${commit}^{tree}`], { cwd: repository }).status === 0;
}

/** Writes the released sources to an empty folder, with the dependencies that the release had. */
export function unpackReleased(folder: string, commit = releasedCommit): void {
  const source = execFileSync("git", ["archive", commit], { cwd: repository, maxBuffer: 1 << 28 });
  execFileSync("tar", ["-x", "-C", folder], { input: source });
  fs.symlinkSync(dependenciesOf(folder, commit), path.join(folder, "node_modules"));
}

/** Installs a release's dependencies once for all tests, and returns their folder. */
function dependenciesOf(sources: string, commit: string): string {
  const installed = path.join(repository, "node_modules", ".cache", `tailrace-released-${commit}`);
  if (!fs.existsSync(installed)) {
    // Test files run in parallel, so each installs in a folder of its own. The first to finish renames it.
    const own = `${installed}-${process.pid}`;
    fs.mkdirSync(own, { recursive: true });
    for (const name of ["package.json", "package-lock.json"]) fs.cpSync(path.join(sources, name), path.join(own, name));
    const flags = ["--omit=dev", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"];
    execFileSync("npm", ["ci", ...flags], { cwd: own, stdio: "pipe" });
    try {
      fs.renameSync(own, installed);
    } catch (error) {
      if (!fs.existsSync(installed)) throw error;
      fs.rmSync(own, { recursive: true });
    }
  }
  return path.join(installed, "node_modules");
}
