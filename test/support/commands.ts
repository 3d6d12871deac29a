/**
 * Runs commands to their end, and installs packages outside the checkout.
 * @module
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { downloads } from "../tools/downloads.ts";

/** Returns the output of a command, which must succeed. */
export function run(cwd: string, ...[command = "", ...args]: string[]): string {
  const env = { ...process.env, NO_COLOR: "1" };
  const { status, stdout, stderr, error } = spawnSync(command, args, { cwd, env, encoding: "utf8" });
  assert.equal(status, 0, `${command} ${args.join(" ")}: ${error?.message ?? ""}\n${stdout}${stderr}`);
  return stdout;
}

/**
 * Unpacks a package into a project, which it creates if necessary. Dependencies come from `downloads.npmPackages`.
 * @returns the folder of the package's programs.
 */
export function install(project: string, what: string): string {
  if (fs.mkdirSync(project, { recursive: true })) fs.writeFileSync(path.join(project, "package.json"), "{}");
  run(project, "npm", "install", "--offline", `--cache=${downloads.npmPackages.path("cache")}`, "--no-audit", what);
  return path.join(project, "node_modules", ".bin");
}
