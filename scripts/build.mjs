/**
 * `npm run build`: compiles the sources to dist/, which the published package runs on Node. npm runs it as `prepare`
 * after an install in a checkout, before it packs, and when another project depends on the repository.
 */
import { existsSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { buildConsole, root, run } from "./run.mjs";

const hasCompiler = existsSync(join(root, "node_modules", ".bin", "tsc"));
if (!hasCompiler) {
  console.error('Did not build dist/: the development dependencies are missing. "npm ci --include=dev" installs them.');
  // An install may omit them, but a tarball without dist/ is useless.
  const { npm_lifecycle_event: script, npm_command: command } = process.env;
  process.exit(script === "prepare" && command !== "pack" && command !== "publish" ? 0 : 1);
}
await buildConsole();
await rm(join(root, "dist"), { recursive: true, force: true });
for (const [command, ...args] of [
  ["tsc", "-p", "tsconfig.build.json", "--checkers", "1"],
  ["node", join("scripts", "descriptors.mjs"), join("dist", "wire", "gen")],
]) {
  const { status, output } = await run(command, args, { env: { GOGC: "400" } });
  if (status === 0) continue;
  console.error(output.trimEnd());
  process.exit(1);
}
console.log("Built dist/");
