/**
 * Runs our programs, such as the command line, on each runtime. Bun and Deno run the sources, and Node runs a bundle.
 * @module
 */

import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { isLong } from "./long.ts";
import { cliCommand } from "./node-process.ts";

const root = fileURLToPath(new URL("../../", import.meta.url));
/** Inside node_modules, because Node resolves packages relative to the compiled files. */
const compiled = path.join(root, "node_modules", ".cache", `tailrace-runtimes-${process.pid}`);
const bun = path.join(root, "node_modules", ".bin", "bun");
const deno = path.join(root, "node_modules", "deno", "deno");

/** npm installs Deno as an optional package. */
export const hasDeno = fs.existsSync(deno);

export interface RuntimeProgram {
  readonly runtime: "bun" | "node" | "deno";
  /** Command and first arguments. */
  readonly program: readonly string[];
}

/** The commands that run a source file of ours on each runtime. */
export function programsOf(source: string): readonly RuntimeProgram[] {
  return [
    { runtime: "bun", program: [bun, path.join(root, source)] },
    { runtime: "node", program: ["node", compiledPath(source)] },
    { runtime: "deno", program: [deno, "run", "-A", "--no-check", path.join(root, source)] },
  ];
}

const cli = "src/cli/main.ts";
/** On Bun, this is the executable if other tests run it too, because it starts faster. */
export const runtimePrograms = programsOf(cli).map((each) =>
  each.runtime === "bun" ? { ...each, program: cliCommand } : each,
);

/** For a scaled file that starts many nodes. Deno starts slowly, so it runs only in the long tier. */
export const scaledPrograms = runtimePrograms.filter(({ runtime }) => isLong || runtime !== "deno");

/** Bundles the program for Node, which is ten times as fast as compiling it. `removeCompiled` deletes it. */
export function compileForNode(source = cli, outdir = compiled): void {
  execFileSync(bun, ["build", path.join(root, source), "--target=node", "--packages=external", "--outdir", outdir]);
}

function compiledPath(source: string): string {
  return path.join(compiled, path.basename(source).replace(/\.ts$/, ".js"));
}

export function removeCompiled(): void {
  fs.rmSync(compiled, { recursive: true, force: true });
}
