import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { temporaryFolder } from "./data-folder.ts";
import { hasReleased, releasedCommit, unpackReleased } from "./released.ts";

const executable = process.env["TAILRACE_TEST_EXECUTABLE"];

/**
 * The command line of a release, or none if tests can't run it. Like the current version, it is an executable in the
 * tiers. The first file of a run that needs it builds it.
 */
export function releasedProgram(commit = releasedCommit): string[] {
  if (!hasReleased(commit)) return [];
  const folder = path.join(executable === undefined ? temporaryFolder() : path.dirname(executable), commit);
  // The first release had no executable.
  const isCompiled = executable !== undefined && commit !== releasedCommit;
  if (!fs.existsSync(folder)) {
    const cwd = fs.mkdtempSync(`${folder}-`);
    unpackReleased(cwd, commit);
    const build = ["build", "src/cli/executable.ts", "--compile", "--bytecode", "--format=esm", "--outfile=tailrace"];
    const flags = ["--no-compile-autoload-dotenv", "--no-compile-autoload-bunfig", "--external=*/document.gen.ts"];
    if (isCompiled) execFileSync(process.execPath, [...build, ...flags], { cwd });
    // Another file may be building it too.
    fs.symlinkSync(cwd, `${cwd}.link`);
    fs.renameSync(`${cwd}.link`, folder);
  }
  return isCompiled ? [path.join(folder, "tailrace")] : [process.execPath, path.join(folder, "src/cli/main.ts")];
}
