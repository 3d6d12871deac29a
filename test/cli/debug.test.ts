/**
 * `tailrace debug` and SIGHUP with a standalone node. test/cluster/status/debugging.test.ts covers clusters, permissions and
 * secrets.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { Code } from "@connectrpc/connect";
import { shellWord } from "../../src/base/shell-word.ts";
import { type Connection, connectTo } from "../../src/cli/common/connection.ts";
import { parseCpuProfile, unpackBundle } from "../support/bundle.ts";
import { runCli } from "../support/cli.ts";
import { check, stepsIn } from "../support/console-steps.ts";
import { cliCommand, type NodeProcess, ServerProcess, startNode } from "../support/node-process.ts";
import { needsRelease, unpackReleased } from "../support/released.ts";
import { runtimeCommand } from "../support/runtime.ts";
import { unless } from "../support/skip.ts";
import { Tmux, withTmux } from "../support/tmux.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 180_000;
const folder = temporaryFolder();
const config = path.join(folder, "tailrace.yaml");
let node: NodeProcess;
let connection: Connection;

before(
  async () => {
    fs.writeFileSync(config, "node-id: n1\n");
    node = await startNode({ data: path.join(folder, "data"), args: ["--config", config] });
    connection = connectTo(node.url);
  },
  { timeout },
);
after(async () => {
  connection.close();
  await node.end("SIGKILL");
});

const level = async () => (await connection.client.debug.getLogLevel({})).logLevel?.level;
const logs = (text: string) =>
  until(
    () => node.output().includes(text),
    () => node.output(),
  );

test("the commands of docs/reference/tracing.md change the level", { timeout }, async () => {
  const page = fs.readFileSync(new URL("../../docs/reference/tracing.md", import.meta.url), "utf8");
  for (const step of stepsIn(page, "Log levels")) {
    const command = step.command.replace("tailrace", cliCommand.map(shellWord).join(" "));
    await check(step, command, { ...process.env, TAILRACE_SERVER: node.url }, folder);
  }
  assert.equal(await level(), "warn");
});

test("a level with a time limit reverts automatically", { timeout }, async () => {
  await connection.client.debug.setLogLevel({ level: "error" });
  const { stdout } = await runCli(node.url, ["debug", "log-level", "trace", "--for", "1s", "--json"]);
  const { until: end, ...rest } = JSON.parse(stdout.toString());
  assert.deepEqual([rest, typeof end], [{ node: "n1", level: "trace", returnsTo: "error" }, "string"]);
  await logs("The log level is error: the time limit has expired");
  assert.equal(await level(), "error");
});

test("bad requests are rejected, and change nothing", { timeout }, async () => {
  const { debug } = connection.client;
  await debug.setLogLevel({ level: "info" });
  const invalid = { code: Code.InvalidArgument };
  await assert.rejects(debug.setLogLevel({ level: "loud" }), invalid);
  await assert.rejects(debug.setLogLevel({ level: "debug", durationS: 604_801 }), invalid);
  await assert.rejects(debug.setLogLevel({ level: "debug", nodeId: "n2" }), /the request reached node "n1"/);
  await assert.rejects(debug.profile({ kind: { case: "cpuMs", value: 60_001 } }), invalid);
  const unknown = await runCli(node.url, ["debug", "log-level", "debug", "--node", "n2"]);
  assert.deepEqual([unknown.code, /no running node "n2".*--node: n1/.test(unknown.stderr)], [1, true]);
  assert.equal(await level(), "info");
});

test("the reload of the systemd unit applies the file's level, and an invalid file changes nothing", {
  timeout,
}, async () => {
  const unit = fs.readFileSync(new URL("../../deploy/systemd/tailrace.service", import.meta.url), "utf8");
  const [, script = ""] = /^ExecReload=\/bin\/sh -c '(.*)'$/m.exec(unit) ?? [];
  await connection.client.debug.setLogLevel({ level: "trace", durationS: 600 });
  fs.writeFileSync(config, "node-id: n1\nlog-level: debug\nretention-age: 1d\n");
  execFileSync("/bin/sh", ["-c", script], { env: { MAINPID: String(node.pid), PATH: "/nonexistent" } });
  await logs(`The log level is debug: SIGHUP, from ${config}:2:1`);
  await logs("need a restart: retention-age");

  fs.writeFileSync(config, "log-level: loud\n");
  process.kill(node.pid, "SIGHUP");
  await logs("Cannot reload the settings");
  const { settings, logLevel } = await connection.client.debug.getDiagnostics({});
  const inForce = (wanted: string) => settings.find(({ name }) => name === wanted)?.value;
  assert.deepEqual([inForce("log-level"), inForce("retention-age"), logLevel?.until], ["debug", "none", undefined]);
});

test("a node in a terminal survives SIGHUP, but stops when the terminal closes", {
  timeout,
  ...withTmux(),
}, async () => {
  const log = path.join(folder, "terminal.log");
  const logged = () => (fs.existsSync(log) ? fs.readFileSync(log, "utf8") : "");
  const terminal = new Tmux(folder, 80, 24);
  try {
    const serve = [...cliCommand, "serve", "--data", path.join(folder, "terminal"), "--listen", "127.0.0.1:0"];
    terminal.start(serve, ` > ${shellWord(log)}`);
    await until(() => logged().includes("Created the data folder"), logged);
    const url = /http:\/\/[\d.:]+/.exec(logged())?.[0] ?? "";
    process.kill(Number(/"pid":(\d+)/.exec(logged())?.[1]), "SIGHUP");
    await until(() => logged().includes("SIGHUP, from default"), logged);
    assert.equal((await runCli(url, ["top", "--once", "--interval", "500ms"])).code, 0);
  } finally {
    terminal.close();
  }
  await until(() => logged().includes('"msg":"Stopped"'), logged);
});

test("one profile runs at a time, and it ends early if its client disconnects", { timeout }, async () => {
  const { debug } = connection.client;
  const cpu = (value: number, signal?: AbortSignal) =>
    debug.profile({ kind: { case: "cpuMs", value } }, signal && { signal });
  const leave = new AbortController();
  // Whichever comes second is rejected.
  const both = [cpu(60_000, leave.signal), cpu(60_000, leave.signal)];
  await assert.rejects(Promise.race(both), /the limit profiles_max is 1/);
  await assert.rejects(debug.profile({ kind: { case: "heap", value: true } }), { code: Code.ResourceExhausted });
  const leftMs = performance.now();
  leave.abort();
  await Promise.allSettled(both);
  await until(() => cpu(1).then(Boolean, () => false));
  assert.ok(performance.now() - leftMs < 45_000);
});

test("profile covers the requested duration, and doesn't overwrite an existing file", { timeout }, async () => {
  const file = path.join(folder, "node.cpuprofile");
  const args = ["debug", "profile", "--for", "300ms", "--output", file];
  assert.equal((await runCli(node.url, args)).code, 0);
  const text = fs.readFileSync(file, "utf8");
  const { startTime, endTime } = parseCpuProfile(text);
  assert.ok(endTime - startTime >= 290_000, `${endTime - startTime}`);
  const again = await runCli(node.url, args);
  assert.deepEqual([again.code, /already exists/.test(again.stderr), fs.readFileSync(file, "utf8")], [1, true, text]);
});

test("a bundle can be collected from a node that waits for its cluster, also on standard output", {
  timeout,
}, async () => {
  const waiting = new ServerProcess([
    ...[...cliCommand, "serve", "--data", path.join(folder, "waiting"), "--listen", "127.0.0.1:0"],
    ...["--peer-listen", "127.0.0.1:0", "--bootstrap-expect", "3"],
  ]);
  const url = await waiting.until("it listened", () => /Listening at (http:[^,]+)/.exec(waiting.output())?.[1]);
  const { code, stdout, stderr } = await runCli(url, ["debug", "bundle", "--output", "-"]);
  await waiting.end("SIGKILL");
  assert.equal(code, 0, stderr);
  assert.match(stderr, /Missing:\n {2}the cluster, its streams and the other nodes: .*starting/);
  fs.writeFileSync(path.join(folder, "waiting.tar.gz"), stdout);
  const files = unpackBundle(path.join(folder, "waiting.tar.gz"));
  assert.match(files.get("nodes/unknown/node.json") ?? "", /"state": "starting: /);
  assert.match(files.get("nodes/unknown/log.ndjson") ?? "", /Listening at/);
});

test("a node of the released version gets a note in top and in a bundle", {
  timeout,
  ...needsRelease(),
}, async () => {
  const sources = fs.mkdtempSync(path.join(folder, "released-"));
  unpackReleased(sources);
  const program = runtimeCommand("./src/cli/main", `file://${sources}/`);
  const old = await startNode({ data: path.join(folder, "old"), program });
  const bundle = await runCli(old.url, ["debug", "bundle", "--output", path.join(folder, "old.tar.gz")]);
  const top = await runCli(old.url, ["top", "--once", "--interval", "200ms"]);
  const push = await runCli(old.url, ["push", "ls"]);
  await old.end("SIGKILL");
  assert.match(push.stderr, /too old for push/);
  for (const { code, stdout, stderr } of [bundle, top]) {
    assert.equal(code, 0, stderr);
    assert.match(stdout.toString(), /the node runs an older version without DebugService/);
  }
  assert.match(unpackBundle(path.join(folder, "old.tar.gz")).get("cluster.json") ?? "", /"version": "0\.1\.0/);
});

test("in a read-only folder, a bundle goes to the temporary folder, or else to shared memory", {
  timeout,
  ...unless(process.platform === "linux", "it needs /proc and /dev/shm"),
}, async () => {
  // Even root can't write there.
  const readOnly = "/proc/self";
  for (const [temporary, expected] of [
    [folder, folder],
    [readOnly, "/dev/shm"],
  ]) {
    const program = ["env", "-C", readOnly, `TMPDIR=${temporary}`, ...cliCommand];
    const { code, stdout, stderr } = await runCli(node.url, ["debug", "bundle", "--json"], undefined, program);
    assert.equal(code, 0, stderr);
    const { file, bytes } = JSON.parse(stdout.toString());
    const { size, mode } = fs.statSync(file);
    fs.rmSync(file);
    assert.deepEqual([path.dirname(file), size, mode & 0o777], [expected, bytes, 0o600]);
  }
});
