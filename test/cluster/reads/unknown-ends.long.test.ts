/** A node that doesn't know where a stream ends says so. The simulator's workload `reads` covers many more executions. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { runCli } from "../../support/cli.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import { passed } from "../support/under-load.ts";

const options = { timeout: 240_000 };
const args = ["--voters-wanted", "5"];
/** Long enough for the streams of dead nodes to be placed elsewhere. */
const watchMs = 45_000;

const recordsUrl = (node: ClusterNode, stream: string) => `${node.url}/v1/streams/${stream}/records`;

test("a stream without a majority never reads as empty", options, async () => {
  await withCluster({ nodes: [..."bacca"].map((region) => ({ region })), args }, async (cluster) => {
    const a = cluster.node("a");
    const streams = Array.from({ length: 24 }, (_, i) => `s${i}`);
    for (const stream of streams) await append(a, stream);
    await cluster.end("SIGTERM");
    for (const node of cluster.nodes.slice(0, 3)) node.start();
    await a.process.untilPrinted("Serving at");
    const answers = new Set<string>();
    for (const endMs = performance.now() + watchMs; performance.now() < endMs; await passed(1_000))
      for (const answer of await Promise.all(streams.map((stream) => endAt(a, stream)))) answers.add(answer);
    assert.deepEqual([...answers].sort(), ["1", "status 503"]);
  });
});

test("after a recovery, nodes without a replica forget the lost end and close", options, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
    const run = async (...words: string[]) => {
      const { code, stderr } = await runCli(a.url, words);
      assert.equal(code, 0, stderr);
    };
    const lost: string[] = [];
    for (let i = 0; lost.length < 2; i++) {
      await run("streams", "create", `s${i}`, "--replication-factor", "1");
      await append(a, `s${i}`);
      if ((await cluster.leaderOf(`s${i}`)) === c) lost.push(`s${i}`);
    }
    const [open = "", closed = ""] = lost;
    await fetch(`${a.url}/v1/stream/${closed}`, { method: "POST", headers: { "stream-closed": "true" } });
    const ends = () => Promise.all([a, b].flatMap((node) => [endAt(node, open), endAt(node, closed)]));
    assert.deepEqual(await ends(), ["1", "1 closed", "1", "1 closed"]);
    // A response for two streams stays open while one of them is stale.
    const tails = await Promise.all(
      [a, b].map(({ url }) => fetch(`${url}/v1/events?stream=${open}&stream=absent&from=1&from=0`)),
    );

    await c.end("SIGKILL");
    const recover = ["cluster", "recover", "c", "--accept-loss"];
    await until(async () => (await runCli(a.url, recover)).code === 0);
    assert.deepEqual(await ends(), ["0", "0", "0", "0"]);
    for (const tail of tails) assert.match(await tail.text(), /event: failure.*(PAST_END|HISTORY_CHANGED)/s);
  });
});

test("a frozen observer must be named, and then stays out with its longer copy", options, async () => {
  await withCluster({ nodes: 4, voters: 3, start: 3 }, async (cluster) => {
    const [a, c, observer] = [cluster.node("a"), cluster.node("c"), cluster.node("d")];
    let stream = "s";
    do {
      stream += "s";
      await fetch(`${a.url}/v1/streams/${stream}`, { method: "PUT", body: '{"replicationFactor":1}' });
      for (let i = 0; i < 3; i++) await append(a, stream);
    } while ((await cluster.leaderOf(stream, cluster.nodes.slice(0, 3))) !== c);
    observer.start({ role: "observer" });
    await observer.ready();
    await agreed([c, observer], stream);
    observer.process.pause();
    await c.end("SIGKILL");
    const recover = (...named: string[]) => runCli(a.url, ["cluster", "recover", ...named, "--accept-loss"]);
    await until(async () => (await recover("c")).stderr.includes("first start or name d"));
    await until(async () => (await recover("c", "d")).code === 0);
    await append(a, stream);

    observer.process.resume();
    await until(() => !observer.isUp && observer.output.includes("was declared lost"));
    assert.equal(await endAt(a, stream), "1");
  });
});

async function append(node: ClusterNode, stream: string): Promise<void> {
  const response = await fetch(recordsUrl(node, stream), { method: "POST", body: "record" });
  assert.ok(response.ok, await response.text());
}

async function endAt(node: ClusterNode, stream: string): Promise<string> {
  const response = await fetch(recordsUrl(node, stream));
  await response.arrayBuffer();
  const { ok, status, headers } = response;
  if (!ok) return `status ${status}`;
  return `${headers.get("tailrace-high-watermark")}${headers.has("tailrace-closed") ? " closed" : ""}`;
}
