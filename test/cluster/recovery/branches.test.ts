/** In a cluster too, a shortened stream gets a branch, its retention is paused, and its consumers move back. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect, text } from "../../../src/client/index.ts";
import { flip, segmentsOf } from "../../offline/folders.ts";
import { filesIn, run, runOk, valuesOf } from "../../support/backups.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { fourthReleasedCommit, needsRelease } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { eagerRetention, retentionRounds } from "../../support/retention.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { callRpc } from "../support/dormancy.ts";
import { agreed } from "../support/judge.ts";
import { lead } from "../support/servers.ts";
import { fillStream } from "../support/stored-batches.ts";

const timeout = 240_000;
const name = "orders";

/** A stream of ten records with one replica, and a cursor at its end. */
async function onlyCopy(cluster: Cluster) {
  const { url } = cluster.node("a");
  const id = await fillStream(url, name, 1n);
  await runOk(url, ["cursors", "set", name, "reader", "10"]);
  const holder = await cluster.leaderOf(name);
  return { id, holder, other: cluster.others(holder)[0] ?? assert.fail() };
}

async function repairFromOffset8(holder: ClusterNode, id: number): Promise<string> {
  await holder.end("SIGTERM");
  fs.rmSync(path.join(holder.data, segmentsOf(holder.data, id)[2] ?? assert.fail()));
  return await runOk("", ["repair", holder.data, "--accept-loss"]);
}

async function assertResumesAt({ url }: ClusterNode, offset: number): Promise<void> {
  await using client = connect(url);
  const orders = client.stream(name, { codec: text });
  assert.equal((await orders.append("next")).offset, offset);
  assert.equal(JSON.parse(await runOk(url, ["cursors", "ls", name, "--json"])).offset, offset);
  const { branches, retentionPaused } = (await orders.describe()) ?? assert.fail();
  assert.deepEqual([branches?.at(-1)?.offset, retentionPaused], [offset, true]);
}

test("a repaired only copy resumes by itself, beside a node that is down", { timeout }, () =>
  withCluster({ nodes: 3, args: eagerRetention }, async (cluster) => {
    const { id, holder, other } = await onlyCopy(cluster);
    const output = await repairFromOffset8(holder, id);
    await cluster.others(holder)[1]?.end("SIGTERM");
    holder.start();
    await assertResumesAt(other, 8);
    assert.match(output, /retention and expiry: paused/);
    await until(() => !fs.existsSync(path.join(holder.data, "repaired")));

    // The stream's leader must ask another node whether its catalogue is current.
    await until(async () => (await run(other.url, ["cluster", "transfer", "_meta", "--to", other.id])).code === 0);
    await using client = connect(holder.url);
    await client.services.streams.updateStream({ name, settings: { retentionAgeS: 1n } });
    await retentionRounds(client);
    assert.equal((await valuesOf(client, name)).length, 9);
    await runOk(holder.url, ["streams", "resume-retention", name]);
    await until(async () => (await client.stream(name).describe())?.startOffset === 9);
  }),
);

test("a repaired only copy outlasts a lifetime that ended while its node was down", { timeout }, () =>
  withCluster({ nodes: 3 }, async (cluster) => {
    const [holder, other] = [cluster.node("a"), cluster.node("b")];
    await lead(other, "_meta");
    const lifetimeS = 18;
    const expiresAt = new Date(Date.now() + lifetimeS * 1000).toISOString();
    const lifetimes = { fixed: { expiresAt }, idle: { idleTtlS: lifetimeS }, intact: { expiresAt } };
    // A stream is placed at the node of its first append.
    const append = (node: ClusterNode, stream: string, value: string, settings = {}) =>
      callRpc(node, "LogService/Append", { stream, records: [{ value: btoa(value) }], settings });
    for (const [stream, lifetime] of Object.entries(lifetimes)) {
      // Rebalancing would copy a stream to an emptier node, and that copy would survive the corruption.
      for (const node of cluster.others(holder))
        await append(node, `${stream}-${node.id}`, "", { replicationFactor: 1 });
      await append(holder, stream, "kept", { replicationFactor: 1, ...lifetime });
      await append(holder, stream, `end of ${stream}`.padEnd(600_000));
    }
    await holder.end("SIGTERM");
    await callRpc(other, "StreamService/CreateStream", { name: "witness", settings: { idleTtlS: lifetimeS } });
    for (const file of filesIn(path.join(holder.data, "groups"))) {
      const at = fs.readFileSync(file, "latin1").search(/end of (fixed|idle)/);
      if (at >= 0) flip(holder.data, path.relative(holder.data, file), at);
    }
    assert.match(await runOk("", ["repair", holder.data, "--accept-loss"]), /fixed.*idle.*expiry: paused/s);
    await using client = connect(other.url);
    await until(async () => (await client.stream("witness").describe()) === undefined);
    // A creation deletes the expired holder of its name first.
    await assert.rejects(client.services.streams.createStream({ name: "fixed" }, { timeoutMs: 1_000 }));

    holder.start();
    await until(() => !fs.existsSync(path.join(holder.data, "repaired")));
    for (const stream of ["fixed", "idle"]) assert.deepEqual(await valuesOf(client, stream), ["0:kept"]);
    await client.services.streams.resumeRetention({ streams: ["fixed"] });
    // "idle" remains, and the three streams of each other node.
    await until(async () => (await callRpc(other, "ClusterService/GetServers", {})).cluster.streams === "7");
  }),
);

test("a repaired only copy waits for an observer, whose longer copy wins, also after a lost journal", { timeout }, () =>
  withCluster({ nodes: ["a", "b", "c", { id: "o", role: "observer" }] }, async (cluster) => {
    const { id, holder, other } = await onlyCopy(cluster);
    const observer = cluster.node("o");
    await agreed([holder, observer], name);
    await observer.end("SIGTERM");
    await using client = connect(other.url);
    for (const value of ["in the journal", "after it"]) await client.stream(name, { codec: text }).append(value);
    await holder.end("SIGTERM");
    flip(holder.data, "journal/0", fs.readFileSync(path.join(holder.data, "journal/0")).indexOf("in the journal"));
    assert.match(await repairFromOffset8(holder, id), /disk id: replaced/);
    holder.start();
    await until(() => /Start o, which may have the lost records/.test(holder.output));
    await until(async () =>
      /^cluster .*\nproblem: .*Start o, which/.test((await run(other.url, ["cluster", "status"])).stdout),
    );
    observer.start();
    await assertResumesAt(other, 10);
  }),
);

test("a recovery pauses retention, and needs all nodes upgraded except the lost ones", {
  timeout,
  ...needsRelease(fourthReleasedCommit),
}, () => {
  const older = { program: releasedProgram(fourthReleasedCommit) };
  return withCluster({ nodes: ["a", "b", older] }, async (cluster) => {
    const [a, c] = [cluster.node("a"), cluster.node("c")];
    const create = (at: number) =>
      callRpc(a, "StreamService/CreateStream", { name: `s${at}`, settings: { replicationFactor: 1 } });
    let at = 0;
    await until(() => create(++at).then(async () => (await cluster.leaderOf(`s${at}`)) === c));
    assert.match((await run(a.url, ["cluster", "recover", "--accept-loss"])).stderr, /too old to pause it: c/);
    await c.end("SIGKILL");
    await until(async () => (await run(a.url, ["cluster", "recover", "c", "--accept-loss"])).code === 0);
    assert.deepEqual((await callRpc(a, "StreamService/ResumeRetention", { streams: ["*"] })).streams, [`s${at}`]);
  });
});
