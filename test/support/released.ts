/**
 * The sources of the released versions, taken from the git history, so that tests can run their nodes beside nodes of
 * the current version.
 * @module
 */
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { present } from "../../src/base/assert.ts";
import { dependenciesAt } from "../tools/downloads.ts";
import { needs, type Skip, unless } from "./skip.ts";

/** Version 0.1.0. */
export const releasedCommit = "675f75e";
/** The first release with TLS, access control, consumer groups and backups. */
export const secondReleasedCommit = "1e7a800";
/** The first release with lifetimes, forks, the archive and subscriptions. */
export const thirdReleasedCommit = "6d80f5e";
/** The first release with rules for each user, quotas, snapshots, chats and a level. */
export const fourthReleasedCommit = "5ff75ab";
/** The first release with paused retention, quotas for shared streams, and chats in Postgres. */
export const fifthReleasedCommit = "9bee538";
export const releasedCommits = [
  releasedCommit,
  secondReleasedCommit,
  thirdReleasedCommit,
  fourthReleasedCommit,
  fifthReleasedCommit,
];
export const repository = fileURLToPath(new URL("../../", import.meta.url));

/** Whether tests can run a release. */
export function hasReleased(commit = releasedCommit): boolean {
  return dependenciesAt(commit)?.isInstalled === true;
}

export function needsRelease(commit = releasedCommit): Skip {
  const dependencies = dependenciesAt(commit);
  return dependencies ? needs(dependencies) : unless(false, `this checkout's history lacks commit ${commit}`);
}

/** Writes the released sources to an empty folder, with the dependencies that the release had. */
export function unpackReleased(folder: string, commit = releasedCommit): void {
  const source = execFileSync("git", ["archive", commit], { cwd: repository, maxBuffer: 1 << 28 });
  execFileSync("tar", ["-x", "-C", folder], { input: source });
  const dependencies = present(dependenciesAt(commit), "the commit has a package.json");
  fs.symlinkSync(dependencies.path("node_modules"), path.join(folder, "node_modules"));
}
