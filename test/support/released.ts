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

/** Writes the released sources to an empty folder. They use the current version's node_modules. */
export function unpackReleased(folder: string, commit = releasedCommit): void {
  const source = execFileSync("git", ["archive", commit], { cwd: repository, maxBuffer: 1 << 28 });
  execFileSync("tar", ["-x", "-C", folder], { input: source });
  fs.symlinkSync(path.join(repository, "node_modules"), path.join(folder, "node_modules"));
}
