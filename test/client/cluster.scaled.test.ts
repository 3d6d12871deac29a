/** The client and a cluster of three nodes: which node it calls, and what it does when nodes fail. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, json, nearest, type Picker, type Tailrace, text } from "../../src/client/index.ts";
import { between, client } from "../cluster/support/host.ts";
import { separateHosts, whyNoCuts } from "../cluster/support/hosts.ts";
import type { ClusterNode } from "../support/cluster-node.ts";
import { isLong, variantsOf } from "../support/long.ts";
import { ServerProcess } from "../support/node-process.ts";
import { runtimeCommand } from "../support/runtime.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { shareCluster } from "../support/with-cluster.ts";
import { callsOf } from "./support/calls.ts";
import { assertExact, killLeaders, startWorkers } from "./support/workers.ts";

const timeout = 240_000;
const withCluster = shareCluster({ nodes: 3, network: separateHosts });

async function valuesOf(tailrace: Tailrace, stream: string): Promise<string[]> {
  const values: string[] = [];
  for await (const { value } of tailrace.stream(stream, { codec: text }).read()) values.push(value);
  return values;
}

const calls = 20;

async function repeat(call: () => Promise<unknown>): Promise<void> {
  for (let i = 0; i < calls; i++) await call();
}

test("appends go to each stream's leader, and reads spread over its followers", { timeout }, async () => {
  await withCluster(async (cluster) => {
    const [first] = cluster.nodes;
    assert.ok(first);
    const readers = new Set<string>();
    // The follower is chosen at random, so a few clients may all choose the same one.
    for (let i = 0; i < 3 || (readers.size < 2 && i < 40); i++) {
      const name = `spread/${i}`;
      let known = { nodes: 0, leaderUrl: "" };
      const picker: Picker = (call, nodes) => {
        known = { nodes: nodes.length, leaderUrl: call.leader?.url ?? "" };
        return nearest()(call, nodes);
      };
      // Each client stands for a separate program that knows one address.
      await using tailrace = connect(first.url, { picker });
      const stream = tailrace.stream(name, { codec: text });
      let { nextOffset } = await stream.append("first");
      const append = async () => {
        nextOffset = (await stream.append("a")).nextOffset;
      };
      let leader: ClusterNode = first;
      let appends = new Map<string, number>();
      // Appends can reach the leader before discovery is complete. Wait for discovery too: the client picks a node for
      // reads again whenever it finds a node, and avoids the leader only if it knows it. A new stream may also change
      // its leader.
      await until(
        async () => {
          leader = await cluster.leaderOf(name);
          appends = await callsOf(cluster, "Append", () => repeat(append));
          return appends.get(leader.id) === calls && known.nodes === 3 && known.leaderUrl === leader.url;
        },
        () => `${leader.id} leads ${name}, appends went to ${JSON.stringify([...appends])}, ${JSON.stringify(known)}`,
      );
      const reads = await callsOf(cluster, "Read", () =>
        repeat(async () => assert.equal((await valuesOf(tailrace, name)).length, nextOffset)),
      );
      // Balancing may have moved the leadership to the node that the client reads from.
      if ((await cluster.leaderOf(name)) !== leader) continue;
      const [reader] = [...reads].filter(([, count]) => count > 0).map(([id]) => id);
      // A client leaves a node that stalls, so only undisturbed rounds count.
      if (reader === undefined || reads.get(reader) !== calls) continue;
      assert.ok(reader !== leader.id, `${reader} reads, ${leader.id} leads`);
      readers.add(reader);
    }
    assert.ok(readers.size > 1, `all reads were at ${[...readers]}`);
  });
});

test("an idle program exits even if it doesn't close its client", { timeout }, async () => {
  await withCluster(async ({ nodes }) => {
    const program = new ServerProcess([
      ...runtimeCommand("./support/idle-client", import.meta.url),
      nodes[0]?.url ?? "",
    ]);
    assert.equal(await program.ended, 0, program.output());
  });
});

test("a client that reaches only one node appends, reads and follows through it", {
  ...unless(whyNoCuts === undefined, whyNoCuts ?? ""),
  timeout,
}, async () => {
  await withCluster(async ({ nodes: [reached, ...others], hosts }) => {
    assert.ok(reached);
    const hidden = others.map(({ host }) => host.name);
    await hosts.cut(between([client], hidden));
    await using tailrace = connect(reached.url);
    // Some of these streams have their leader on an unreachable node.
    for (let i = 0; i < 6; i++) {
      const stream = tailrace.stream(`hidden/${i}`, { codec: text });
      for (const value of ["a", "b", "c"]) await stream.append(value);
      const { nextOffset } = await stream.append("d");
      const read: string[] = [];
      for await (const { value } of stream.read({ follow: true, after: { nextOffset } })) {
        read.push(value);
        if (value === "d") await stream.append("e");
        if (value === "e") break;
      }
      assert.deepEqual(read, ["a", "b", "c", "d", "e"]);
    }
    await hosts.heal(between([client], hidden));
  });
});

test("workers process each record, and continue when nodes are killed", { timeout }, async () => {
  await withCluster(async (cluster) => {
    const clients = cluster.nodes.map(({ url }) => connect(url));
    const streams = clients.map((client) => client.stream("worked", { codec: text }));
    const values = Array.from({ length: 300 }, (_, i) => `${i}`);
    await streams[0]?.appendAll(values.map((value) => ({ value })));
    const worked = new Set<string>();
    const stop = new AbortController();
    const work = async ({ value }: { readonly value: string }) => {
      await new Promise((resolve) => setTimeout(resolve, 40));
      worked.add(value);
    };
    const working = streams.map((stream) =>
      stream.work("all", work, { concurrency: 3, leaseMs: 5_000, signal: stop.signal }),
    );
    // One of the nodes leads the stream, and one leads `_consumers`.
    for (const [i, node] of variantsOf(cluster.nodes).entries()) {
      await until(() => worked.size >= 75 * i + 25);
      await node.end("SIGKILL");
      await until(() => worked.size >= 75 * i + 50);
      node.start();
      await node.ready();
    }
    await until(() => worked.size === values.length);
    stop.abort();
    await Promise.all(working);
    await Promise.all(clients.map((client) => client.close()));
  });
});

test("the leader is killed repeatedly: each record is stored once, and each reader gets it once, in order", {
  timeout: 600_000,
}, async () => {
  await withCluster(async (cluster) => {
    const stream = "killed";
    const urls = cluster.nodes.map(({ url }) => url);
    await connect(urls).stream(stream).create();
    const workers = startWorkers({ connect, json }, urls, stream);
    await killLeaders(cluster, { stream, kills: isLong ? 20 : 1, appended: async () => [...workers.appended] });
    await workers.stop();
    assertExact(workers);
  });
});
