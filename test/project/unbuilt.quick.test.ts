/** The messages of a package that was not built. install.online.long.test.ts runs the remedies. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { root } from "../support/doc-pages.ts";
import { linkPackages } from "../support/web-app.ts";

const folder = temporaryFolder();
const options = { timeout: 120_000 };

for (const [installedAt, lockFile, remedy] of [
  [".", "package-lock.json", "npm ci"],
  ["node_modules/tailrace", "package-lock.json", "npm uninstall"],
  ["node_modules/.pnpm/tailrace@git/node_modules/tailrace", "pnpm-lock.yaml", "pnpm remove"],
  ["node_modules/tailrace", "bun.lock", "bun remove"],
] as const) {
  test(`without dist/, the command in ${installedAt} of a project with ${lockFile} suggests ${remedy}`, options, () => {
    const project = fs.mkdtempSync(path.join(folder, "project-"));
    const bin = path.join(project, installedAt, "bin");
    fs.cpSync(path.join(root, "bin"), bin, { recursive: true });
    fs.writeFileSync(path.join(project, lockFile), "");
    const { status, stderr } = spawnSync("node", [path.join(bin, "tailrace.cjs")], { encoding: "utf8" });
    assert.equal(status, 1);
    assert.match(stderr, new RegExp(`^tailrace: dist/ is missing.*\n  ${remedy} `));
  });
}

test("without development dependencies, installing succeeds and packing fails", options, () => {
  fs.cpSync(path.join(root, "scripts"), path.join(folder, "scripts"), { recursive: true });
  const statuses = ["ci", "pack"].map((command) => {
    const env = { ...process.env, npm_lifecycle_event: "prepare", npm_command: command };
    const { status, stderr } = spawnSync("node", ["scripts/build.mjs"], { cwd: folder, env, encoding: "utf8" });
    assert.match(stderr, /npm ci --include=dev/);
    return status;
  });
  assert.deepEqual(statuses, [0, 1]);
});

test("the build starts its tools without npm's commands, which need a shell on Windows", options, () => {
  const checkout = fs.mkdtempSync(path.join(folder, "checkout-"));
  fs.cpSync(path.join(root, "scripts"), path.join(checkout, "scripts"), { recursive: true });
  fs.mkdirSync(path.join(checkout, "node_modules"));
  linkPackages(checkout, ["bun", "typescript"]);
  const script = `
    process.env.PATH = (await import("node:path")).dirname(process.execPath);
    const { run } = await import("./scripts/run.mjs");
    for (const tool of ["bun", "tsc"]) console.log((await run(tool, ["--version"])).output);`;
  const { stdout, stderr } = spawnSync("node", ["--input-type=module", "-e", script], {
    cwd: checkout,
    encoding: "utf8",
  });
  assert.match(stdout, /^\d\S+\s+Version \d/, stdout + stderr);
});
