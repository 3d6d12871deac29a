/**
 * The static checks: types, lint, format, generated code, and the markers that mutants refer to.
 */
import { mkdtemp, readdir, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { root, run } from "./run.mjs";

const generatedFolder = join("src", "wire", "gen");
const generatedFiles = [
  ...["command-line", "metrics", "performance", "rpc", "settings"].map((name) => `docs/reference/${name}.md`),
  "docs/reference/performance.svg",
  "bench/README.md",
  "README.md",
  "deploy/observability/rules.yaml",
];

/**
 * `tsc` is a Go program. With fewer garbage collections and one checker it takes half the CPU time, because several
 * checkers each resolve the same types.
 */
const toolEnvironment = { GOGC: "400" };

/** `findProblems` resolves with a description of the problems, or with an empty string. */
export const staticChecks = [
  { name: "types", findProblems: () => tool("tsc", ["-p", ".", "--checkers", "1"]) },
  { name: "lint and format", findProblems: () => tool("biome", ["check", "--error-on-warnings", "."]) },
  { name: "buf lint", findProblems: () => tool("buf", ["lint"]) },
  { name: "generated code", findProblems: generatedIsStale },
  { name: "mutants", findProblems: () => tool("bun", ["test/sim/mutants/check.ts"]) },
];

async function tool(command, args) {
  const { status, output } = await run(command, args, { env: toolEnvironment });
  return status === 0 ? "" : output || `${command} exited with ${status}`;
}

/** Generates the code and the pages in another folder, and compares them with the committed ones. */
async function generatedIsStale() {
  const folder = await mkdtemp(join(tmpdir(), "tailrace-generated-"));
  try {
    const problems = await Promise.all([
      tool("buf", ["generate", "--output", folder]),
      tool("bun", [join("scripts", "pages", "main.ts"), folder]),
      tool("node", [join("scripts", "alert-rules.mjs"), folder]),
    ]);
    if (problems.join("") !== "") return problems.join("\n");
    const [fresh, committed] = await Promise.all([generatedBelow(folder), generatedBelow(root)]);
    const names = [...new Set([...fresh.keys(), ...committed.keys()])].sort();
    const stale = names.filter((name) => fresh.get(name) !== committed.get(name));
    if (stale.length === 0) return "";
    return [
      "These files differ from what `npm run generate` writes. Run it, and commit the result:",
      ...stale.map((name) => `  ${name}`),
    ].join("\n");
  } finally {
    await rm(folder, { recursive: true });
  }
}

/** The generated files below a folder, by their paths in it. */
async function generatedBelow(folder) {
  const entries = await readdir(join(folder, generatedFolder), { recursive: true, withFileTypes: true });
  const code = entries.filter((entry) => entry.isFile()).map((entry) => join(entry.parentPath, entry.name));
  const files = [...code, ...generatedFiles.map((file) => join(folder, file))];
  const texts = files.map(async (file) => [relative(folder, file), await readFile(file, "utf8")]);
  return new Map(await Promise.all(texts));
}
