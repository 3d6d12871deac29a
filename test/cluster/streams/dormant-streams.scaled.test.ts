/** Dormant streams in clusters of real processes. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { runCli, untilPrints } from "../../support/cli.ts";
import { type Cluster, type NodeSpec, patientArgs, startCluster } from "../../support/cluster.ts";
import { eventually } from "../../support/eventually.ts";
import { longTest } from "../../support/long.ts";
import { useManyStreams } from "../../support/many-streams.ts";
import { until } from "../../support/until.ts";
import { appendValue, callRpc, ledBy, metricAt, untilMetric, valuesAt, voters } from "../support/dormancy.ts";
import { storedEnds } from "../support/stored-ends.ts";

const options = { timeout: 300_000 };
const names = Array.from({ length: 12 }, (_, i) => `s${i}`);

/** A cluster whose streams have one record each, except for the stream "empty". */
async function filled(t: TestContext, more: readonly NodeSpec[] = []): Promise<Cluster> {
  const cluster = await startCluster({ nodes: [...voters, ...more], args: patientArgs });
  t.after(() => cluster.close());
  await useManyStreams(cluster.urls);
  // On a starved machine, many elections at once can outlast the wait for a leader.
  for (const name of names) await appendValue(cluster.node("a"), name, "first");
  await callRpc(cluster.node("a"), "StreamService/CreateStream", { name: "empty" });
  return cluster;
}

test("after a restart no stream elects a leader until it is used, through any node", options, async (t) => {
  const cluster = await filled(t, [{ id: "o", region: "there", role: "observer" }]);
  await callRpc(cluster.node("a"), "StreamService/CloseStream", { name: "s0" });
  await cluster.restart([...voters, "o"]);
  await cluster.end("SIGTERM", [...voters, "o"]);
  await cluster.start(["a", "b", "o"]);
  // The others ask c for the ends of its logs while it is still opening them.
  await cluster.start(["c"]);
  await untilPrints(cluster.node("a"), ["cluster", "status"], /nothing is wrong/);
  // A count of elections would include those of `_meta`, which a busy machine causes at any time.
  assert.deepEqual(await ledBy(cluster, voters), []);
  assert.equal(await metricAt(cluster.node("a"), "tailrace_groups_dormant"), names.length + 1);
  await eventually(async () => {
    assert.equal(await metricAt(cluster.node("a"), "tailrace_groups_leaderless"), 0);
    const { servers } = await callRpc(cluster.node("a"), "ClusterService/GetServers", {});
    const leads = servers.map(({ leads = 0 }) => Number(leads));
    assert.deepEqual(leads.toSorted(), [0, 4, 4, 5], "the next leaders stand in");
  });
  // A node may be ready before it has compared its logs with those of a voter that started later. Until then a read
  // elects a leader, so each try needs a stream of its own.
  const elected: string[] = [];
  for (const name of names.slice(5)) {
    for (const id of [...voters, "o"]) assert.deepEqual(await valuesAt(cluster.node(id), name), ["first"]);
    if (!(await ledBy(cluster, voters)).includes(name)) break;
    elected.push(name);
    await sleep(1_000);
  }
  assert.notDeepEqual(elected, names.slice(5), "equal logs are read without a leader");
  const { streams } = await callRpc(cluster.node("a"), "StreamService/ListStreams", { prefix: "s" });
  assert.deepEqual(
    streams.map(({ highWatermark }: { highWatermark: string }) => highWatermark),
    names.map(() => "1"),
  );
  const electedByListing = (await ledBy(cluster, voters)).filter((name) => !elected.includes(name));
  assert.deepEqual(electedByListing, [], "a listing needs no leader");

  for (const [at, id] of [...voters, "o"].entries()) await appendValue(cluster.node(id), `s${at + 1}`, "second");
  let led: string[] = [];
  await until(async () => {
    led = (await ledBy(cluster, voters)).filter((name) => !elected.includes(name));
    return led.length >= 4;
  });
  assert.deepEqual(led, ["s1", "s2", "s3", "s4"]);

  await cluster.end("SIGTERM", ["c"]);
  await cluster.restart(["a", "b", "o"]);
  assert.deepEqual(await valuesAt(cluster.node("b"), "s0"), ["first"]);
  assert.ok(!(await ledBy(cluster, ["a", "b"])).includes("s0"), "a closed stream is read without a leader");
  for (const [at, id] of ["a", "b", "o"].entries()) {
    assert.deepEqual(await valuesAt(cluster.node(id), `s${at + 1}`), ["first", "second"]);
  }
});

test("a node that was down, restored or wiped gets its dormant streams back before it is ready", options, async (t) => {
  const cluster = await filled(t);
  const expected = (end: number) => [...names.map(() => end), 0];
  const appendToAll = (value: string) => Promise.all(names.map((name) => appendValue(cluster.node("a"), name, value)));
  /** The others forget that c is behind. Then c starts, and is killed as soon as it is ready. */
  const endsOfC = async () => {
    await cluster.restart(["a", "b"]);
    await cluster.start(["c"]);
    await cluster.end("SIGKILL", ["c"]);
    return await storedEnds(cluster.node("c").data);
  };
  await cluster.end("SIGTERM", ["c"]);
  const copy = `${cluster.node("c").data}-copy`;
  fs.cpSync(cluster.node("c").data, copy, { recursive: true });
  await appendToAll("second");
  assert.deepEqual(await endsOfC(), expected(2), "down");

  fs.rmSync(cluster.node("c").data, { recursive: true });
  fs.renameSync(copy, cluster.node("c").data);
  assert.deepEqual(await endsOfC(), expected(2), "restored");

  fs.rmSync(cluster.node("c").data, { recursive: true });
  assert.deepEqual(await endsOfC(), expected(2), "wiped");

  // Only if its new replicas vote do b and c have a majority.
  await cluster.start(["c"]);
  await cluster.end("SIGKILL", ["a"]);
  for (const name of [...names, "empty"]) await appendValue(cluster.node("b"), name, "third");
});

longTest(
  "status counts dormant streams that are behind or lack a majority, and recover resumes them",
  options,
  async (t) => {
    const observer = { id: "o", region: "there", role: "observer" } as const;
    const cluster = await startCluster({ nodes: [...voters, observer] });
    t.after(() => cluster.close());
    await useManyStreams(cluster.urls);
    const pairs = names.slice(0, 6);
    let onC = 0;
    for (const name of pairs) {
      const settings = { replicationFactor: 2 };
      await callRpc(cluster.node("a"), "StreamService/CreateStream", { name, settings });
      const { stream } = await callRpc(cluster.node("a"), "StreamService/GetStream", { name });
      if (stream.replicas.voters.includes("c")) onC += 1;
    }
    assert.equal(onC, 4);
    await cluster.end("SIGTERM", ["o"]);
    for (const name of pairs) await appendValue(cluster.node("a"), name, "first");
    await cluster.end("SIGTERM", voters);
    await cluster.start(["a", "b"]);
    await cluster.start(["o"]);

    await untilMetric(cluster.node("o"), "tailrace_groups_leaderless", onC);
    await untilMetric(cluster.node("o"), "tailrace_groups_queued", onC);
    await untilPrints(
      cluster.node("a"),
      ["cluster", "status"],
      /Node o is getting a copy of s\d, and is behind in 3 other streams/,
    );
    await untilPrints(cluster.node("a"), ["cluster", "status"], /4 streams have no leader/);

    const { code, stdout } = await runCli(cluster.node("a").url, [
      "cluster",
      "recover",
      "c",
      "--accept-loss",
      "--json",
    ]);
    assert.deepEqual([code, stdout.toString().trim().split("\n").length], [0, onC]);
    await untilMetric(cluster.node("o"), "tailrace_groups_queued", 0);
    await cluster.end("SIGTERM", ["o"]);
    assert.deepEqual(await storedEnds(cluster.node("o").data), [1, 1, 1, 1, 1, 1]);
    for (const name of pairs) await appendValue(cluster.node("b"), name, "second", { expectedOffset: "1" });
  },
);

test("with new disks on a majority, no node stands in as the leader of a dormant stream", options, async (t) => {
  const cluster = await filled(t);
  const a = cluster.node("a");
  await cluster.end("SIGTERM");
  await cluster.start(voters);
  await untilMetric(a, "tailrace_groups_dormant", names.length + 1);
  await cluster.end("SIGKILL", ["b", "c"]);
  for (const id of ["b", "c"]) {
    fs.rmSync(cluster.node(id).data, { recursive: true });
    cluster.node(id).start();
  }
  await untilPrints(a, ["cluster", "status"], /^b .* \(new disk\) .*\nc .* \(new disk\) /m);
  await eventually(async () => {
    const { servers, cluster: status } = await callRpc(a, "ClusterService/GetServers", { namesMax: 100 });
    const leaderless = status.leaderlessStreams.map(({ name }: { name: string }) => name);
    const led = servers.flatMap(({ leadsStreams = [] }) => leadsStreams);
    assert.deepEqual({ leaderless, led }, { leaderless: ["_meta", ...names, "empty"], led: [] });
  });
});
