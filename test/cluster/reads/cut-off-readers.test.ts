/** Each kind of live read on a node that is cut off from its peers continues elsewhere, or learns that it is stale. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, text } from "../../../src/client/index.ts";
import { runCli, startCli } from "../../support/cli.ts";
import { eventually } from "../../support/eventually.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { separateHosts, whyNoCuts } from "../support/hosts.ts";
import { agreed } from "../support/judge.ts";

const options = { ...unless(whyNoCuts === undefined, whyNoCuts ?? ""), timeout: 200_000 };
/** Readers must notice before a long poll would end by itself. */
const noticeMaxMs = 30_000;
const staleNotice = /the node has lost contact with the leader/;
const name = "cut/s";

test("the readers of a cut-off node move on, or learn that they are stale", options, async () => {
  await withCluster({ nodes: 3, network: separateHosts }, async (cluster) => {
    const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
    const onlyConfigured = { picker: "configured", resolver: async function* () {} } as const;
    await using writer = connect(b.url, onlyConfigured);
    await using confined = connect(a.url, onlyConfigured);
    await using reader = connect(a.url, { picker: (_, nodes) => nodes.find(({ url }) => url === a.url) ?? nodes[0] });
    await using follower = connect(a.url, { picker: "configured" });
    await using worker = connect(cluster.urls, onlyConfigured);
    const append = (stream: string, value: string) => writer.stream(stream, { codec: text }).append(value);
    await append(name, "before");
    await agreed(cluster.nodes, name);

    const seen = new Set<string>();
    const collect = async (who: string, records: AsyncIterable<{ readonly value: string }>) => {
      for await (const { value } of records) seen.add(`${who} ${value}`);
    };
    const untilSeen = (...entries: string[]) => until(() => entries.every((entry) => seen.has(entry)));
    void collect("confined", confined.stream(name, { codec: text }).read({ follow: true }));
    void collect("reader", reader.stream(name, { codec: text }).read({ follow: true }));
    void collect("follower", follower.follow("cut/", { codec: text }));
    void worker.stream(name, { codec: text }).work("group", ({ value }) => seen.add(`worker ${value}`));
    await untilSeen("confined before", "reader before", "follower before", "worker before");
    const [rest, durable] = [`${a.url}/v1/streams/${name}/records`, `${a.url}/v1/stream/${name}`];
    const events = await fetch(`${rest}?follow=true`);
    const severalEvents = await fetch(`${a.url}/v1/events?stream=${name}&stream=cut/new`);
    const durableEvents = await fetch(`${durable}?offset=-1&live=sse`);
    const { headers } = await fetch(`${durable}?offset=-1&live=long-poll`);
    const position = `offset=${headers.get("stream-next-offset")}&cursor=${headers.get("stream-cursor")}`;
    assert.deepEqual([events.status, durableEvents.status], [200, 200]);

    const links = cluster.linksBetween([a], [b, c]);
    await cluster.hosts.cut(links);
    const cutAtMs = performance.now();
    const poll = fetch(`${rest}?from=1&wait_ms=30000`);
    const durablePoll = fetch(`${durable}?live=long-poll&${position}`);
    await append(name, "after");
    await append("cut/new", "new");
    assert.deepEqual([(await poll).headers.get("tailrace-stale"), (await durablePoll).status], ["true", 503]);
    for (const response of [events, severalEvents])
      assert.match(await response.text(), /"stale":true.*event: reconnect/s);
    await durableEvents.text();
    await untilSeen("reader after", "follower after", "follower new", "worker after");
    await until(() => confined.connection.state === "offline");
    const tookMs = performance.now() - cutAtMs;
    assert.ok(tookMs < noticeMaxMs, `${tookMs} ms`);
    // A load balancer may choose this node again.
    assert.match(await (await fetch(`${rest}?follow=true`)).text(), /"stale":true.*event: reconnect/s);

    await collect("late", confined.stream(name, { codec: text }).read());
    assert.ok(seen.has("late before"));
    await using newcomer = connect(cluster.urls, onlyConfigured);
    await collect("newcomer", newcomer.stream(name, { codec: text }).read());
    assert.ok(seen.has("newcomer after"));

    assert.match(await (await fetch(`${a.url}/v1/streams`)).text(), /"stale":true/);
    assert.match((await runCli(a.url, ["streams", "ls"])).stderr, staleNotice);

    await cluster.hosts.heal(links);
    await untilSeen("confined after");
    await until(() => confined.connection.state === "online");
  });
});

test("a node that reaches the cluster's leader tells the readers of a stream without one", options, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const { url } = cluster.node("a");
    await fetch(`${url}/v1/streams/${name}`, { method: "PUT", body: '{"replicationFactor":2}' });
    await fetch(`${url}/v1/streams/${name}/records`, { method: "POST", body: "before" });
    for (const node of cluster.nodes)
      assert.ok((await fetch(`${node.url}/v1/streams/${name}/records?consistency=linearizable`)).ok);
    const leader = await cluster.leaderOf(name);
    // One of them has the other replica, and one has none.
    const left = cluster.nodes.filter((node) => node !== leader);
    const events = await Promise.all(left.map((node) => fetch(`${node.url}/v1/streams/${name}/records?follow=true`)));
    const following = startCli(left.map((node) => node.url).join(), ["read", name, "--follow"]);
    try {
      await until(() => following.stdout().includes("before"));
      await leader.end("SIGKILL");
      for (const response of events) assert.match(await response.text(), /"stale":true.*event: reconnect/s);
      for (const node of left) {
        const { code, stdout, stderr } = await runCli(node.url, ["read", name]);
        assert.deepEqual([code, String(stdout).trim()], [0, "before"]);
        assert.match(stderr, staleNotice);
        assert.match((await runCli(node.url, ["streams", "describe", name])).stderr, staleNotice);
        const { headers } = await fetch(`${node.url}/v1/streams/${name}`, { method: "HEAD" });
        assert.equal(headers.get("tailrace-stale"), "true");
        await eventually(async () => {
          assert.doesNotMatch(await (await fetch(`${node.url}/v1/streams`)).text(), /"stale"/);
        });
      }
      await until(() => /may lack records\. Waiting/.test(following.stderr()));
      leader.start();
      await until(() => following.stderr().includes("in contact with the leader again"));
    } finally {
      following.kill("SIGKILL");
    }
  });
});
