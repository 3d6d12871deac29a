/**
 * The conformance programs, which are written in Go. `go.mod` pins their versions, and those of their dependencies.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as path from "node:path";
import { fileURLToPath } from "node:url";

const root = fileURLToPath(new URL("../../", import.meta.url));
const programs = path.join(root, "node_modules", ".cache", "tailrace-conformance");

/** Paths of the programs. */
export const h2spec = path.join(programs, "h2spec");
export const connectConformance = path.join(programs, "connectconformance");

/**
 * Builds the programs. The first build takes minutes, and later ones a second.
 * @throws {Error} if Go is missing or the build fails.
 */
export function buildPrograms(): void {
  const cwd = path.dirname(fileURLToPath(import.meta.url));
  const env = { ...process.env, GOBIN: programs };
  const { status, stderr, error } = spawnSync("go", ["install", "tool"], { cwd, env, encoding: "utf8" });
  if (error !== undefined) {
    const why = "code" in error && error.code === "ENOENT" ? "Go is not installed" : error.message;
    throw new Error(
      `Cannot build the conformance programs: ${why}. Install Go 1.24 or later: https://go.dev/doc/install`,
    );
  }
  if (status !== 0) throw new Error(`Cannot build the conformance programs: "go install tool" failed:\n${stderr}`);
}
