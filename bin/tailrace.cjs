#!/usr/bin/env node
// The installed command. It is CommonJS because Node creates its thread pool when the first ES module loads, and only then
// reads UV_THREADPOOL_SIZE. Reads and syncs share these threads. The default of 4 is too few.
const { existsSync } = require("node:fs");
const { join, sep } = require("node:path");

process.env.UV_THREADPOOL_SIZE ??= "16";

const root = join(__dirname, "..");
if (existsSync(join(root, "dist"))) {
  void import("../dist/cli/main.js");
} else {
  console.error(`tailrace: dist/ is missing, because ${causeAndRemedy()}`);
  console.error(`See ${join(root, "docs", "guide", "install.md")}`);
  process.exitCode = 1;
}

/** The files tell which package manager installed the package. The environment only tells which one runs it. */
function causeAndRemedy() {
  const [project, installed] = root.split(`${sep}node_modules${sep}`);
  if (installed === undefined) {
    return `the checkout is not built. In ${root}, run:
  npm ci --include=dev --ignore-scripts=false`;
  }
  if (installed.startsWith(".pnpm")) {
    return `pnpm did not run the build. Run:
  pnpm remove tailrace && pnpm add --ignore-scripts=false --allow-build=tailrace@GIT-URL GIT-URL`;
  }
  if (["bun.lock", "bun.lockb"].some((name) => existsSync(join(project, name)))) {
    return `Bun cannot build it, even if you trust the package. Make a tarball with "npm ci && npm pack" in a checkout, then run:
  bun remove tailrace && bun add TARBALL`;
  }
  return `npm did not run the build. Run:
  npm uninstall tailrace && npm install --ignore-scripts=false --allow-git=root GIT-URL`;
}
