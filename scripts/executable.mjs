/**
 * Builds the command line as one file that includes Bun.
 * @module
 */
import { rm } from "node:fs/promises";
import { resolve } from "node:path";
import { buildConsole, root, run } from "./run.mjs";

/** The platforms of a release. A node doesn't run on Windows, and macOS is for development (docs/internals/disk.md). */
export const platforms = [
  "linux-x64",
  "linux-arm64",
  "linux-x64-musl",
  "linux-arm64-musl",
  "darwin-x64",
  "darwin-arm64",
];

/**
 * @param platform One of `platforms`, for which Bun downloads its runtime. Defaults to this machine's platform.
 * @throws {Error} with the output of the build.
 */
export async function buildExecutable(file, platform) {
  await buildConsole();
  const { status, output } = await run("bun", [
    ...["build", "src/cli/executable.ts", "--compile", "--outfile", file],
    // Parsing the sources would take two thirds of the CPU time of a start.
    ...["--bytecode", "--format=esm", "--sourcemap"],
    // Don't load settings or code from the current folder.
    ...["--no-compile-autoload-dotenv", "--no-compile-autoload-bunfig"],
    ...(platform === undefined ? [] : [`--target=bun-${platform}`]),
  ]);
  if (status !== 0) throw new Error(`Cannot build ${file}:\n${output}`);
  // The executable has its own copy.
  await rm(resolve(root, `${file}.map`), { force: true });
}
