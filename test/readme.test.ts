/** Runs the commands and the programs of the README. `.ci/run` is its test command. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { shellWord } from "../src/base/shell-word.ts";
import { ifChromium } from "./browser/support/pages.ts";
import { temporaryFolder } from "./support/data-folder.ts";
import { commandLinesOf, read, root, spansOf } from "./support/doc-pages.ts";
import { appendByCurl, appendByGrpc, followByGrpcWeb, readme, untestedPrograms } from "./support/first-job.ts";
import { Reader } from "./support/reader.ts";
import { compileForNode } from "./support/runtimes.ts";
import { needsPrograms } from "./support/tools.ts";
import { linkPackages } from "./support/web-app.ts";

const wordsMax = 1_300;
const options = { ...needsPrograms("curl"), timeout: 120_000 };
const reader = new Reader();
const { shell } = reader;

test("the install line puts the checkout's command on the path", options, () => {
  // Not the real checkout, whose dist/ is missing while the test of the package rebuilds it.
  const [checkout, prefix] = [temporaryFolder(), temporaryFolder()];
  const { scripts: _, ...manifest } = JSON.parse(read("package.json"));
  fs.writeFileSync(path.join(checkout, "package.json"), JSON.stringify(manifest));
  fs.cpSync(path.join(root, "bin"), path.join(checkout, "bin"), { recursive: true });
  compileForNode("src/cli/main.ts", path.join(checkout, "dist/cli"));
  fs.symlinkSync(path.join(root, "node_modules"), path.join(checkout, "dist/node_modules"));
  const install = shell.command(readme, "npm ci && npm install", { "npm ci && ": "" });
  shell.sh(`cd ${shellWord(checkout)} && npm_config_offline=true npm_config_prefix=${shellWord(prefix)} ${install}`);
  assert.equal(shell.sh(`${shellWord(prefix)}/bin/tailrace --version`), `${manifest.version}\n`);
});

test("curl appends to a node", options, async () => void (await appendByCurl(reader)));

test("the backend appends by gRPC", options, () => appendByGrpc(reader, process.execPath));

test("the browser follows by gRPC-Web", { ...options, ...ifChromium }, async () => {
  fs.mkdirSync(path.join(shell.folder, "node_modules", "@connectrpc"));
  linkPackages(shell.folder, ["@connectrpc/connect-web"]);
  await followByGrpcWeb(reader);
});

test("every program has a test, and the page stays short", () => {
  assert.deepEqual(untestedPrograms, []);
  const words = read("README.md").trim().split(/\s+/).length;
  assert.ok(words <= wordsMax, `the README has ${words} words`);
});

test("CI runs the README's test command, and no other command is left out", () => {
  const commands = commandLinesOf("README.md").filter((line) => line !== "" && !line.startsWith("curl "));
  assert.deepEqual(commands, ["npm ci && npm install --global .", "tailrace serve"]);
  assert.ok(spansOf("README.md").includes("npm ci && npm test"));
  assert.ok(read(".ci/run").includes("\nrun 'npm ci && npm test'\n"));
});
