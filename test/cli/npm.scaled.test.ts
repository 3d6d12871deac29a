/** Stopping npm stops the node that it started, cleanly. */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { variantsOf } from "../support/long.ts";
import { cliCommand, ServerProcess } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const root = fileURLToPath(new URL("../..", import.meta.url));
const folder = temporaryFolder();
const hasPty = spawnSync("script", ["-qec", "true", "/dev/null"], { stdio: "ignore" }).status === 0;

const npmStart = (name: string) => ["npm", "--prefix", root, "start", "--", ...flags(name)];
const flags = (name: string) => ["--data", path.join(folder, name), "--listen", "127.0.0.1:0"];

async function started(command: readonly string[]): Promise<ServerProcess> {
  const npm = new ServerProcess(command, { lastSignal: "SIGTERM" });
  await npm.until("it was ready", () => /Ready at|tailrace is ready/.test(npm.output()) || undefined);
  return npm;
}

for (const signal of variantsOf(["SIGTERM", "SIGINT"] as const)) {
  test(`npm start: ${signal} to npm stops the node, and npm waits for it`, { timeout }, async () => {
    const npm = await started(npmStart(signal));
    assert.equal(await npm.end(signal), 0);
    assert.match(npm.output(), /"Stopped"/);
  });
}

test("npm start: one Ctrl-C, which reaches the node directly and through npm, is one signal", {
  timeout,
  ...unless(hasPty, "script can't create a pseudo-terminal here"),
}, async () => {
  const command = npmStart("terminal").map((word) => `'${word}'`);
  const terminal = spawn("script", ["-qec", command.join(" "), "/dev/null"], { stdio: ["pipe", "pipe", "inherit"] });
  let output = "";
  terminal.stdout.on("data", (chunk: Buffer) => {
    output += chunk;
  });
  await until(() => output.includes("tailrace is ready"));
  terminal.stdin.write("\u0003");
  await new Promise((resolve) => terminal.once("exit", resolve));
  assert.match(output, /Stopped/);
});

test("npx tailrace: SIGTERM to npx stops the node", { timeout }, async () => {
  const project = path.join(folder, "project");
  const program = path.join(project, "node_modules", ".bin", "tailrace");
  fs.mkdirSync(path.dirname(program), { recursive: true });
  fs.writeFileSync(path.join(project, "package.json"), '{ "private": true }');
  const words = cliCommand.map((word) => `'${word}'`).join(" ");
  fs.writeFileSync(program, `#!/bin/sh\nexec ${words} "$@"\n`, { mode: 0o755 });
  const npx = await started(["npx", "--prefix", project, "--no", "tailrace", "serve", ...flags("npx")]);
  void npx.end("SIGTERM");
  // The output is complete when the node has ended, too.
  await npx.ended;
  assert.match(npx.output(), /"Stopped"/);
});
