/** A journal whose end was overwritten with zeros after a crash. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { runCli } from "../../support/cli.ts";
import { type Cluster, patientArgs } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { appendLines } from "../../support/events.ts";
import { startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import { lead, votesIn } from "../support/servers.ts";

const timeout = 120_000;
const stream = "s";
const values = Array.from({ length: 50 }, (_, offset) => `"record-${offset}"`);
const isRejected = /The journal is corrupt: \S+journal.0, from byte \d+: .*Acknowledged appends may be missing/;

async function appendEach(url: string, from: number, end: number): Promise<void> {
  for (const value of values.slice(from, end)) await appendLines(url, stream, value);
}

/** Overwrites the journal from the frame with the record at offset 20 on. */
function zeroEnd(data: string): void {
  const file = path.join(data, "journal/0");
  const bytes = fs.readFileSync(file);
  fs.writeFileSync(file, bytes.fill(0, bytes.indexOf('"record-20"') & -4096));
}

async function recordsAt(url: string): Promise<string[]> {
  const { code, stdout, stderr } = await runCli(url, ["read", stream]);
  assert.equal(code, 0, stderr);
  return stdout.toString().trimEnd().split("\n");
}

test("a standalone node doesn't start until the loss is accepted", { timeout }, async () => {
  const data = temporaryFolder();
  const killed = await startNode({ data });
  await appendEach(killed.url, 0, 50).finally(() => killed.end("SIGKILL"));
  zeroEnd(data);
  await assert.rejects(
    startNode({ data }).then((node) => node.end("SIGKILL")),
    isRejected,
  );
  assert.equal((await runCli(killed.url, ["verify", data])).code, 1);
  assert.equal((await runCli(killed.url, ["repair", data, "--accept-loss"])).code, 0);
  const repaired = await startNode({ data });
  assert.deepEqual(await recordsAt(repaired.url).finally(() => repaired.end("SIGKILL")), values.slice(0, 20));
});

/** Only a and b get the last 30 records. Then they crash, and a loses those records. */
async function loseEndOfOne(cluster: Cluster): Promise<void> {
  const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
  await appendEach(a.url, 0, 20);
  for (const node of cluster.nodes) await until(() => votesIn(node, stream));
  await lead(a, stream);
  await agreed(cluster.nodes, stream);
  await c.end("SIGKILL");
  await appendEach(a.url, 20, 50);
  await Promise.all([a.end("SIGKILL"), b.end("SIGKILL")]);
  zeroEnd(a.data);
}

test("with one node down, a node that lost acknowledged records stays out, and the cluster keeps them", {
  timeout,
}, async () => {
  await withCluster({ nodes: 3, args: patientArgs }, async (cluster) => {
    const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
    await loseEndOfOne(cluster);
    a.start();
    c.start();
    await until(() => !a.isUp || a.output.split("Recovered the data folder").length > 1);
    assert.match(a.output, isRejected);
    fs.renameSync(a.data, `${a.data}.away`);
    a.start();
    b.start();
    await Promise.all(cluster.nodes.map((node) => node.ready()));
    assert.deepEqual(await recordsAt(a.url), values);
  });
});

test("if the number of the newest frame is lost too, both nodes warn", { timeout }, async () => {
  await withCluster({ nodes: 3, args: patientArgs }, async (cluster) => {
    const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
    await loseEndOfOne(cluster);
    fs.rmSync(path.join(a.data, "journal/synced"), { force: true });
    a.start();
    c.start();
    await Promise.all([a.ready(), c.ready()]);
    assert.match(a.output, /Cannot check that the journal still has its newest appends/);
    await cluster.leaderOf(stream);
    await appendLines(a.url, stream, 1);
    b.start();
    await until(() => /this node discarded its records at offsets 20 to 49/.test(b.output));
  });
});
