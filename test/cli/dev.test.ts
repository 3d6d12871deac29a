/** `tailrace dev`: nodes as processes, restarted when they are killed, and stopped together. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as http from "node:http";
import * as path from "node:path";
import { test } from "node:test";
import { runCli } from "../support/cli.ts";
import { type DevCluster, startDev } from "../support/dev-cluster.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();

test("a node that is killed restarts, and SIGTERM stops all nodes", { timeout }, async () => {
  const data = path.join(folder, "killed");
  const cluster = await startDev({ data, nodes: 3 });
  assert.equal(cluster.urls.length, 3);
  assert.ok(cluster.output().includes(`\nOpen the console: ${cluster.urls[2]}/console/\n`));
  const pids = ["n1", "n2", "n3"].map((name) => pidOf(data, name));
  process.kill(pids[1] ?? 0, "SIGKILL");
  await until(() => cluster.output().includes("n2 | The process ended by SIGKILL. Restarting it in 1 s"));
  await until(() => cluster.output().includes(`n2 | Ready again at ${cluster.urls[1]}`));
  assert.equal((await fetch(`${cluster.urls[1]}/readyz`)).status, 200);
  pids[1] = pidOf(data, "n2");
  assert.equal(await cluster.end("SIGTERM"), 0);
  assert.deepEqual(pids.filter(isRunning), []);
  assert.deepEqual(fs.readdirSync(data).sort(), ["n1", "n2", "n3"]);
});

test("nodes that require TLS become ready, and their URLs have https", { timeout }, async () => {
  const certs = path.join(folder, "certs");
  await runCli("", ["certs", "init", "--out", certs]);
  const serveFlags = ["--tls-cert", path.join(certs, "server.crt"), "--tls-key", path.join(certs, "server.key")];
  const cluster = await startDev({ nodes: 1, serveFlags });
  assert.match(cluster.urls.join(), /^https:\/\/127\.0\.0\.1:\d+$/);
  assert.doesNotMatch(cluster.output(), /connected without TLS/);
  assert.equal(await cluster.end("SIGINT"), 0);
});

test("a node that is about to restart stops cleanly, too", { timeout }, async () => {
  const data = path.join(folder, "starting");
  const cluster = await startDev({ data, nodes: 2 });
  const pid = pidOf(data, "n2");
  process.kill(pid, "SIGKILL");
  const file = path.join(data, "n2.pid");
  // The pid file of the next process is written as soon as that process exists.
  await until(() => fs.existsSync(file) && ![0, pid].includes(pidOf(data, "n2")));
  assert.equal(await cluster.end("SIGINT"), 0);
});

test("a node that can't start stops the others", { timeout }, async () => {
  const data = path.join(folder, "unable");
  fs.mkdirSync(data);
  fs.writeFileSync(path.join(data, "n1"), "not a folder");
  const cluster: DevCluster | Error = await startDev({ data, nodes: 2 }).catch((error) => error);
  assert.ok(cluster instanceof Error);
  assert.match(cluster.message, /ended with 1 before it was ready/);
  assert.match(cluster.message, /^n1 \| tailrace: .*n1/m);
  assert.deepEqual(
    fs.readdirSync(data).filter((name) => name.endsWith(".pid")),
    [],
  );
});

test("ends at once if another node uses a port", { timeout }, async () => {
  const other = http.createServer((_, response) => response.end('{"ready":true}'));
  await new Promise<void>((resolve) => other.listen(0, "127.0.0.1", resolve));
  const address = other.address();
  assert.ok(address !== null && typeof address === "object");
  const { port } = address;
  const { code, stdout, stderr } = await runCli("", ["dev", "--nodes", "2", "--port", `${port}`]);
  const why = `port ${port} of 127.0.0.1 is in use. Stop the program that uses it, or choose other ports with --port.`;
  assert.deepEqual([code, stdout.toString()], [1, ""]);
  assert.equal(stderr, `tailrace: Cannot start the cluster: ${why}\n`);
  await new Promise((resolve) => other.close(resolve));
});

test("without --data, the data is removed on exit", { timeout }, async () => {
  const cluster = await startDev({ nodes: 1 });
  const [, data = ""] = /is ready\. Its data is in (.*)$/m.exec(cluster.output()) ?? [];
  assert.ok(fs.existsSync(path.join(data, "n1")));
  assert.equal(await cluster.end("SIGINT"), 0);
  assert.ok(!fs.existsSync(data));
});

function pidOf(data: string, name: string): number {
  return Number(fs.readFileSync(path.join(data, `${name}.pid`), "utf8"));
}

function isRunning(pid: number): boolean {
  return fs.existsSync(`/proc/${pid}`);
}
