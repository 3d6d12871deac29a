/**
 * Runs the commands of the reference pages that a standalone node can serve, and expects exit code 0. Pages that show
 * the output of their commands have tests of their own, which compare it.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { shellWord } from "../../src/cli/shell-word.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { commandLinesOf, read, spansOf } from "../support/doc-pages.ts";
import { cliCommand, type NodeProcess, startNode } from "../support/node-process.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const env = { ...process.env };
let node: NodeProcess;

before(async () => {
  run("security.md", "tailrace certs init");
  const [, , ...flags] = find("security.md", "tailrace serve --tls-cert certs/").split(" ");
  node = await startNode({
    data: path.join(folder, "data"),
    args: flags.map((word) => (word.startsWith("certs/") ? path.join(folder, word) : word)),
    ca: fs.readFileSync(path.join(folder, "certs/ca.crt"), "utf8"),
  });
  const exports = ["export TAILRACE_SERVER", "export TAILRACE_CERT"].map((start) => find("security.md", start));
  for (const [, name = "", value] of exports.join(" ").matchAll(/(\w+)=(\S+)/g)) env[name] = value;
  env["TAILRACE_SERVER"] = node.url;
});
after(() => node.end("SIGTERM"));

test("docs/security.md: a backend gets a certificate and permissions", { timeout }, () => {
  run("security.md", "tailrace certs issue client billing");
  run("security.md", "tailrace acl allow cert:billing");
  assert.match(run("security.md", "echo paid"), /^appended 1 record/);
  run("security.md", "tailrace acl allow cert:auditor");
  run("security.md", "tailrace streams set _audit");
});

test("docs/access.md: the policy is checked, changed and replaced", { timeout }, () => {
  run("access.md", "tailrace acl check cert:billing read invoices/eu");
  run("access.md", "tailrace acl remove cert:billing");
  const [, example = ""] = /```json\n(.*?)```/s.exec(read("docs/access.md")) ?? [];
  fs.writeFileSync(path.join(folder, "policy.json"), example);
  run("access.md", "tailrace acl set");
  run("access.md", "tailrace acl show");
});

test("docs/access.md: a token is created, listed, checked and revoked", { timeout }, () => {
  const [, ID = ""] = /tailrace_([0-9a-f]{16})_/.exec(run("access.md", "tailrace tokens create --allow read")) ?? [];
  assert.ok(run("access.md", "tailrace tokens ls").includes(ID));
  run("access.md", "tailrace acl check token:ID", { ID });
  run("access.md", "tailrace tokens revoke", { ID });
});

test("docs/security.md: certificates are issued, renewed and blocked", { timeout }, () => {
  run("security.md", "tailrace certs issue server fra2");
  run("security.md", "tailrace certs issue peer fra2");
  run("security.md", "tailrace certs issue peer '*'");
  run("fly.md", "tailrace certs renew");
  run("security.md", "tailrace certs show certs/client-billing.crt");
  run("security.md", "tailrace acl block serial:");
  run("security.md", "tailrace acl block jwt:");
});

test("docs/settings.md and docs/offline.md: a stream is configured, and its receipt verified", { timeout }, () => {
  run("settings.md", "tailrace streams create orders");
  run("settings.md", "tailrace streams set orders");
  run("settings.md", "tailrace streams describe orders");
  fs.writeFileSync(path.join(folder, "today.log"), "one\n");
  run("offline.md", "tailrace append orders");
  run("offline.md", "tailrace verify orders", { "http://127.0.0.1:8400": node.url });
});

test("docs/runbook.md: a running node is examined, and then its data folder", { timeout }, async () => {
  run("runbook.md", "tailrace cluster status");
  run("runbook.md", "tailrace cluster members");
  run("runbook.md", "tailrace debug bundle");
  run("runbook.md", "tailrace streams set STREAM --retention-age", { STREAM: "orders" });
  run("runbook.md", "tailrace streams rm", { STREAM: "orders" });
  assert.equal(await node.end("SIGTERM"), 0);
  run("runbook.md", "tailrace verify DIR", { DIR: "data" });
  run("runbook.md", "tailrace repair DIR", { DIR: "data" });
});

/** Runs a command of a page, with its placeholders replaced, and returns its standard output. */
function run(page: string, start: string, placeholders: Readonly<Record<string, string>> = {}): string {
  let command = find(page, start);
  for (const [name, value] of Object.entries(placeholders)) command = command.replaceAll(name, value);
  const script = `tailrace() { ${cliCommand.map(shellWord).join(" ")} "$@"; }; ${command}`;
  const { status, stdout, stderr } = spawnSync("bash", ["-c", script], { cwd: folder, env, encoding: "utf8", timeout });
  assert.equal(status, 0, `docs/${page}: ${command}\n${stdout}${stderr}`);
  return stdout;
}

/** The first command of a page that begins with `start`. Blocks take precedence over inline code. */
function find(page: string, start: string): string {
  const commands = [...commandLinesOf(`docs/${page}`), ...spansOf(`docs/${page}`)];
  return commands.find((command) => command.startsWith(start)) ?? assert.fail(`docs/${page} has no command "${start}"`);
}
