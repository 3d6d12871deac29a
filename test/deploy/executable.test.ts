/** Behaviour that is specific to the executable. Most other tests run it, too. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { assertServesConsole } from "../console/support/served.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { executableIn, root } from "./support/executable.ts";

const timeout = 60_000;
const folder = temporaryFolder();
const executable = executableIn(folder);
const isLinux = unless(process.platform === "linux", "only Linux shows the environment of a process");

// image.test.ts checks that the executable runs without a checkout.
for (const { given, threads } of [
  { given: [], threads: 16 },
  { given: ["UV_THREADPOOL_SIZE=9"], threads: 9 },
]) {
  test(`the process that was started has ${threads} threads with [${given}]`, { timeout, ...isLinux }, async () => {
    const program = ["env", "-u", "UV_THREADPOOL_SIZE", ...given, executable];
    // An argument with a space must survive when the executable re-executes itself.
    const node = await startNode({ data: path.join(folder, "with space"), program });
    // This file shows the environment at process start, which is when the runtime reads it.
    const environment = fs.readFileSync(`/proc/${node.pid}/environ`, "utf8").split("\0");
    assert.equal(await node.end("SIGTERM"), 0);
    assert.ok(environment.includes(`UV_THREADPOOL_SIZE=${threads}`));
    assert.match(node.output(), new RegExp(`"pid":${node.pid},.*with space`));
  });
}

const hasStrace = unless(spawnSync("strace", ["-qq", "-o", "/dev/null", "true"]).status === 0, "strace is missing");

test("if the executable can't re-execute itself, it continues with a warning", { timeout, ...hasStrace }, () => {
  const failExec = ["-qq", "-o", "/dev/null", "-e", "trace=execve", "-e", "inject=execve:error=ENOEXEC"];
  const doctor = [executable, "doctor", "--data", "/dev/null/data", "--listen", "127.0.0.1:0"];
  const { stdout, stderr } = spawnSync("strace", [...failExec, "-E", "UV_THREADPOOL_SIZE", ...doctor], {
    encoding: "utf8",
  });
  assert.equal(stderr, "");
  assert.match(stdout, /warning +threads .*\n +Start the node with UV_THREADPOOL_SIZE=16/);
});

test("the executable ignores .env and bunfig.toml of the current folder", { timeout }, async () => {
  // This invalid value would prevent the start.
  fs.writeFileSync(path.join(folder, ".env"), "TAILRACE_SHUTDOWN_GRACE=read-from-env-file\n");
  fs.writeFileSync(path.join(folder, "bunfig.toml"), 'preload = ["./preload.ts"]\n');
  fs.writeFileSync(path.join(folder, "preload.ts"), "process.exit(9);\n");
  const program = ["sh", "-c", 'cd "$0" && exec "$@"', folder, executable];
  const node = await startNode({ data: path.join(folder, "data"), program });
  assert.equal(await node.end("SIGTERM"), 0, node.output());
});

test("the executable includes the console", { timeout }, async () => {
  const node = await startNode({ data: path.join(folder, "console"), program: [executable] });
  await assertServesConsole(node.url);
  assert.equal(await node.end("SIGTERM"), 0, node.output());
});

test("the build rejects a platform that a node doesn't run on", { timeout }, () => {
  const args = ["scripts/build-executable.mjs", "windows-x64"];
  const { status, stderr } = spawnSync("node", args, { cwd: root, encoding: "utf8" });
  assert.equal(status, 2);
  assert.match(stderr, /^Cannot build for windows-x64: choose from linux-x64, /);
});
