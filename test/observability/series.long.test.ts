/** Metric series appear and disappear with streams, consumers and nodes. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { withClient } from "../../src/cli/common/connection.ts";
import { runCli } from "../support/cli.ts";
import type { ClusterNode } from "../support/cluster-node.ts";
import { Metrics } from "../support/metrics.ts";
import { until } from "../support/until.ts";
import { withCluster } from "../support/with-cluster.ts";
import { despiteElections } from "./support/scene.ts";

const timeout = 900_000;

test("C119: the series of 5,000 deleted streams are gone", { timeout }, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const { nodes } = cluster;
    // The leader of a stream has more series than its followers, so the test adds up the lines of all nodes.
    const count = async () => (await linesOf(nodes, /^[a-z]/)).length;
    const createAndDelete = (streams: number) =>
      withClient(cluster.node("a").url, async (client) => {
        await forEach(streams, (name) => client.streams.createStream({ name }));
        await forEach(Math.min(streams, 150), async (stream) => {
          await client.consumers.commitCursor({ stream, cursor: "c" });
          await client.consumers.setGroup({ stream, group: "g" });
        });
        const most = await count();
        await forEach(streams, (name) => client.streams.deleteStream({ name }).catch(unlessDeleted));
        await until(async () => (await linesOf(nodes, /stream="s\d/)).length === 0);
        return most;
      });
    // The first call of an RPC adds its series, on the node that serves it. So does the first heartbeat to a follower.
    await createAndDelete(30);
    const ofFirstUse = async () => (await linesOf(nodes, /^tailrace_(call|session_round_trip)/)).length;
    const before = (await count()) - (await ofFirstUse());
    const most = (await createAndDelete(5_000)) - (await ofFirstUse());
    const after = (await count()) - (await ofFirstUse());
    console.log(
      `lines without those of calls and heartbeats: ${before} before, ${most} with the streams, ${after} after`,
    );
    assert.ok(most > before + 200 && most < before + 1_000);
    assert.ok(Math.abs(after - before) <= before / 100);
  });
});

test("a scrape of 10,000 streams with a cursor each stays small and cheap", { timeout }, async () => {
  await withCluster({ nodes: 1, standalone: true }, async (cluster) => {
    const node = cluster.node("a");
    await withClient(node.url, ({ log, consumers }) =>
      forEach(10_000, async (stream) => {
        await log.append({ stream, records: [{}] });
        await consumers.commitCursor({ stream, cursor: "c" });
      }),
    );
    const before = await Metrics.settled(node.url);
    const scrapes = 20;
    for (let i = 1; i < scrapes; i++) assert.ok((await linesOf([node], /^[a-z]/)).length < 600);
    const seconds = (await Metrics.of(node.url)).since(before).get("process_cpu_seconds_total") / scrapes;
    console.log(`a scrape takes ${(seconds * 1000).toFixed(0)} ms of CPU`);
    assert.ok(seconds < 0.5);
  });
});

test("one node reports each consumer, wherever its stream is, and no node reports a removed one", {
  timeout,
}, async () => {
  await withCluster({ nodes: 3 }, async ({ nodes }) => {
    const [a, b, c] = nodes;
    assert.ok(a && b && c);
    const names = Array.from({ length: 6 }, (_, at) => `s${at}`);
    await withClient(a.url, async ({ streams, log, consumers }) => {
      for (const stream of names) {
        await streams.createStream({ name: stream, settings: { replicationFactor: 1n } });
        await log.append({ stream, records: [{}, {}, {}] });
        await consumers.commitCursor({ stream, cursor: "c", offset: 1n });
      }
      for (const node of nodes) assert.ok((await linesOf([node], /^tailrace_group_term\{stream="s/)).length < 6);
      const expected = names.map((stream) => `tailrace_cursor_lag_records{stream="${stream}",cursor="c"} 2`);
      await until(async () => (await linesOf(nodes, /^tailrace_cursor_lag/)).sort().join() === expected.join());
      for (const name of names) await streams.deleteStream({ name });
    });
    await c.end("SIGKILL");
    await until(async () => (await linesOf([a, b], /^tailrace_node_state\{node="c",state="dead"/)).length === 2);
    const { code, stderr } = await runCli(a.url, ["cluster", "remove", "c"]);
    assert.equal(code, 0, stderr);
    let left: string[] = [];
    const isGone = async () => {
      left = await linesOf([a, b], /node="c"/);
      return left.length === 0;
    };
    await until(isGone, () => left.join("\n"));
  });
});

/** An earlier attempt may have deleted the stream without a response. */
function unlessDeleted(error: unknown): void {
  if (ConnectError.from(error).code !== Code.NotFound) throw error;
}

async function linesOf(nodes: readonly ClusterNode[], pattern: RegExp): Promise<string[]> {
  const texts = await Promise.all(nodes.map(async ({ url }) => await (await fetch(`${url}/metrics`)).text()));
  return texts.flatMap((text) => text.split("\n").filter((line) => pattern.test(line)));
}

/** Works on the streams s0, s1 and so on, a hundred at a time. */
async function forEach(count: number, work: (stream: string) => Promise<unknown>): Promise<void> {
  let next = 0;
  const worker = async () => {
    while (next < count) {
      const stream = `s${next++}`;
      await despiteElections(() => work(stream));
    }
  };
  await Promise.all(Array.from({ length: 100 }, worker));
}
