/** Runs the commands and the programs of the README. `.ci/run` is its test command. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { shellWord } from "../src/base/shell-word.ts";
import { ifChromium, startPages } from "./browser/support/pages.ts";
import { temporaryFolder } from "./support/data-folder.ts";
import { commandLinesOf, read, root, spansOf } from "./support/doc-pages.ts";
import { Reader } from "./support/reader.ts";
import { compileForNode } from "./support/runtimes.ts";
import { needsPrograms } from "./support/tools.ts";
import { until } from "./support/until.ts";
import { bundlePage, linkPackages } from "./support/web-app.ts";

const readme = "../README.md";
const wordsMax = 1_300;
const programs = [...read("README.md").matchAll(/^```ts\n(.*?)^```$/gms)].map(([, code = ""]) => code);
const [browser = "", backend = "", ...morePrograms] = programs;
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

test("curl appends to a node", options, async () => {
  await reader.serve(readme);
  await reader.follow(readme);
});

test("the backend appends by gRPC", options, async () => {
  shell.write("backend.ts", reader.adapted(backend));
  assert.deepEqual(await protocolsOfAppends(), ["rest"]);
  shell.sh(`${shellWord(process.execPath)} backend.ts`);
  assert.deepEqual(await protocolsOfAppends(), ["grpc", "rest"]);
  assert.equal(shell.sh("tailrace read greetings"), "hello\nworld\n");
});

test("the browser follows by gRPC-Web", { ...options, ...ifChromium }, async (t) => {
  fs.mkdirSync(path.join(shell.folder, "node_modules", "@connectrpc"));
  linkPackages(shell.folder, ["@connectrpc/connect-web"]);
  const pages = await startPages({ script: "" });
  t.after(() => pages.close());
  const page = await pages.open();
  const printed: string[] = [];
  const contentTypes = new Set<string | undefined>();
  page.on("console", (message) => printed.push(message.text()));
  page.on("pageerror", (error) => printed.push(String(error)));
  page.on("request", (request) => request.method() === "POST" && contentTypes.add(request.headers()["content-type"]));
  const untilPrinted = (line: string) => until(() => printed.includes(line), printed.join.bind(printed));

  pages.script = bundlePage(shell.folder, reader.adapted(browser));
  // By default, a node on loopback accepts only local pages.
  await page.goto(`http://127.0.0.1:${new URL(pages.origin).port}`);
  await untilPrinted("1 world");
  shell.sh("echo live | tailrace append greetings");
  await untilPrinted("2 live");

  assert.deepEqual(printed, ["0 hello", "1 world", "2 live"]);
  assert.deepEqual([...contentTypes], ["application/grpc-web+proto"]);
});

test("every program has a test, and the page stays short", () => {
  assert.deepEqual(morePrograms, []);
  const words = read("README.md").trim().split(/\s+/).length;
  assert.ok(words <= wordsMax, `the README has ${words} words`);
});

test("CI runs the README's test command, and no other command is left out", () => {
  const commands = commandLinesOf("README.md").filter((line) => line !== "" && !line.startsWith("curl "));
  assert.deepEqual(commands, ["npm ci && npm install --global .", "tailrace serve"]);
  assert.ok(spansOf("README.md").includes("npm ci && npm test"));
  assert.ok(read(".ci/run").includes("\nrun 'npm ci && npm test'\n"));
});

/** The protocols by which the node has served appends so far, according to its metrics. */
async function protocolsOfAppends(): Promise<string[]> {
  const metrics = await (await fetch(reader.adapted("http://127.0.0.1:8400/metrics"))).text();
  const series = metrics.matchAll(/^tailrace_calls_total\{rpc="[^"]*append[^"]*",protocol="([^"]+)".* [1-9]\d*$/gim);
  return [...new Set([...series].map(([, protocol = ""]) => protocol))].sort();
}
