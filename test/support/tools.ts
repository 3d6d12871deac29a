import * as fs from "node:fs";
import * as path from "node:path";
import { downloads } from "../tools/downloads.ts";
import { type Skip, unless } from "./skip.ts";

/** Debian keeps PostgreSQL's server out of the PATH, in a folder for each version. */
const postgresRoot = "/usr/lib/postgresql";
const postgresFolders = fs.existsSync(postgresRoot)
  ? fs.readdirSync(postgresRoot).map((version) => path.join(postgresRoot, version, "bin"))
  : [];

/** The path of a program: the one from `npm run test:tools`, or else the system's. Undefined if there is none. */
export function toolPath(command: string): string | undefined {
  const folders = [
    downloads.programs.path("env/bin"),
    ...(process.env["PATH"] ?? "").split(path.delimiter),
    ...postgresFolders,
  ];
  return folders.map((folder) => folder && path.join(folder, command)).find((file) => file && fs.existsSync(file));
}

/** Debian has `firefox-esr`, and most other systems have `firefox`. */
export const firefoxCommand = toolPath("firefox-esr") === undefined ? "firefox" : "firefox-esr";

export function needsPrograms(...commands: readonly string[]): Skip {
  const missing = commands.filter((command) => toolPath(command) === undefined);
  return unless(missing.length === 0, `not installed: ${missing.join(", ")}`);
}
