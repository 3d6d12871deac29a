/**
 * The sources of the released version, taken from the git history, so that tests can run its nodes beside nodes of the
 * current version.
 * @module
 */
import { execFileSync, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";

export const releasedCommit = "675f75e";
export const repository = fileURLToPath(new URL("../../", import.meta.url));

/** Whether this clone has those sources. A shallow one does not. */
export function hasReleased(): boolean {
  return spawnSync("git", ["cat-file", "-e", `${releasedCommit}^{tree}`], { cwd: repository }).status === 0;
}

/** Writes the released sources to an empty folder. They use the current version's node_modules. */
export function unpackReleased(folder: string): void {
  const source = execFileSync("git", ["archive", releasedCommit], { cwd: repository, maxBuffer: 1 << 28 });
  execFileSync("tar", ["-x", "-C", folder], { input: source });
  fs.symlinkSync(path.join(repository, "node_modules"), path.join(folder, "node_modules"));
}
