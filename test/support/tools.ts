/**
 * Programs that `npm test` installs outside of the PATH (scripts/tools.mjs).
 * @module
 */
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";

const installed = process.env["TAILRACE_TEST_TOOLS"] ?? path.join(os.homedir(), ".cache", "tailrace-test-tools", "bin");

/** The path of a program: the installed one, or else the system's. Undefined if there is none. */
export function toolPath(command: string): string | undefined {
  const folders = [installed, ...(process.env["PATH"] ?? "").split(path.delimiter)];
  return folders.map((folder) => folder && path.join(folder, command)).find((file) => file && fs.existsSync(file));
}
