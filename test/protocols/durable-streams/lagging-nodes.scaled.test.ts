/** Through any node, a client reads what it has written, and never sees an offset go back. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { switchedHosts, whyNoSlowLinks } from "../../cluster/support/hosts.ts";
import { agreed } from "../../cluster/support/judge.ts";
import { lead } from "../../cluster/support/servers.ts";
import { patientArgs } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { runsOf } from "../../support/long.ts";
import { unless } from "../../support/skip.ts";
import { withCluster } from "../../support/with-cluster.ts";

const options = { ...unless(whyNoSlowLinks === undefined, whyNoSlowLinks ?? ""), timeout: 200_000 };
const name = "notes";
const delayMs = 200;
const rounds = runsOf(3);
const text = { "content-type": "text/plain" };

test("a follower and an observer that lag answer with everything that was acknowledged", options, async () => {
  await withCluster({ nodes: 4, voters: 3, start: 3, network: switchedHosts, args: patientArgs }, async (cluster) => {
    const [leader, follower, observer] = [cluster.node("a"), cluster.node("c"), cluster.node("d")];
    const lagging = [follower, observer];
    let written = "first.";
    let { offset } = await ask(leader, name, { method: "PUT", headers: text, body: written });
    await lead(leader, name);
    observer.start({ role: "observer" });
    await observer.ready();
    await agreed(cluster.nodes, name);
    const links = cluster.linksBetween(cluster.nodes, lagging).filter(({ to }) => lagging.some(({ id }) => id === to));
    await cluster.hosts.setNetwork({ delayMs, jitterMs: 0, loss: 0 }, links);

    // Each node must be caught behind several times, or the answers prove nothing.
    const timesBehind = new Map(lagging.map((node) => [node, 0]));
    for (let records = 2n; Math.min(...timesBehind.values()) < rounds; records++) {
      assert.ok(records < 50, "the nodes don't lag");
      const [before, body] = [offset, `${records}.`];
      ({ offset } = await ask(leader, name, { method: "POST", headers: text, body }));
      written += body;
      const check = async (node: ClusterNode) => {
        const [local, ...answers] = await Promise.all([
          highWatermarkAt(node),
          ask(node, name, { method: "HEAD" }),
          ask(node, name),
          ask(node, `${name}?offset=now`),
          ask(node, `${name}?offset=${offset}`),
          ask(node, `${name}?offset=${before}`),
          ask(node, `${name}?offset=${before}&live=long-poll`),
          firstControlEvent(node, `${name}?offset=now&live=sse`),
          firstControlEvent(node, `${name}?offset=${offset}&live=sse`),
        ]);
        if (local < records) timesBehind.set(node, (timesBehind.get(node) ?? 0) + 1);
        const bodies = ["", written, "", "", body, body, "", ""];
        assert.deepEqual(
          answers,
          bodies.map((body) => ({ status: 200, offset, body, isClosed: false })),
        );
      };
      await Promise.all(lagging.map(check));
    }

    const atLagging = (target: string) => Promise.all(lagging.map((node) => ask(node, target)));
    const statusesAtLagging = async (target: string) => (await atLagging(target)).map(({ status }) => status);
    for (const node of lagging) {
      ({ offset } = await ask(node, name, { method: "POST", headers: text, body: node.id }));
      written += node.id;
      assert.deepEqual(await ask(node, name), { status: 200, offset, body: written, isClosed: false });
    }

    await ask(leader, name, { method: "POST", headers: { "stream-closed": "true" } });
    const closed = { status: 200, offset, body: written, isClosed: true };
    assert.deepEqual(await atLagging(name), [closed, closed]);

    await ask(leader, name, { method: "DELETE" });
    assert.deepEqual(await statusesAtLagging(name), [404, 404]);

    ({ offset } = await ask(leader, name, { method: "PUT", headers: text, body: "again" }));
    const recreated = { status: 200, offset, body: "again", isClosed: false };
    assert.deepEqual(await atLagging(name), [recreated, recreated]);

    // A live reader of a new stream moves to a node that knows only the previous one. Its creation needs no observer.
    await cluster.hosts.setNetwork({ delayMs: 0, jitterMs: 0, loss: 0 }, links);
    const toObserver = links.filter(({ to }) => to === observer.id);
    await cluster.hosts.setNetwork({ delayMs: 4 * delayMs, jitterMs: 0, loss: 0 }, toObserver);
    await ask(leader, name, { method: "DELETE" });
    ({ offset } = await ask(leader, name, { method: "PUT", headers: text, body: "third" }));
    const poll = `${name}?offset=0_0&live=long-poll`;
    const cursor = (await fetch(`${leader.url}/v1/stream/${poll}`)).headers.get("stream-cursor");
    const third = { status: 200, offset, body: "third", isClosed: false };
    assert.deepEqual(await ask(observer, `${poll}&cursor=${cursor}`), third);
  });
});

interface Answer {
  readonly status: number;
  readonly offset: string | null;
  readonly body: string;
  readonly isClosed: boolean;
}

async function ask(node: ClusterNode, target: string, init: RequestInit = {}): Promise<Answer> {
  const response = await fetch(`${node.url}/v1/stream/${target}`, init);
  const { status, headers } = response;
  const body = await response.text();
  assert.ok(response.ok || init.method === undefined, `${init.method} at ${node.id}: ${status} ${body}`);
  return { status, offset: headers.get("stream-next-offset"), body, isClosed: headers.has("stream-closed") };
}

/** The first control event of a live read. `body` holds the data events before it. */
async function firstControlEvent(node: ClusterNode, target: string): Promise<Answer> {
  const { status, body } = await fetch(`${node.url}/v1/stream/${target}`);
  assert.ok(body !== null);
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  for (let events = ""; ;) {
    const { done, value } = await reader.read();
    assert.ok(!done, `${status} without a control event: ${events}`);
    events += value;
    const control = /^event: ?control\ndata: ?(.*)\n/m.exec(events);
    if (control === null) continue;
    await reader.cancel();
    const { streamNextOffset, streamClosed = false } = JSON.parse(control[1] ?? "");
    const data = events.slice(0, control.index).match(/^data:.*/gm) ?? [];
    return { status, offset: streamNextOffset, body: data.join("\n"), isClosed: streamClosed };
  }
}

/** The high watermark of the node's own replica. */
async function highWatermarkAt(node: ClusterNode): Promise<bigint> {
  const { client, close } = connectTo(node.url);
  try {
    return (await client.log.read({ stream: name })).highWatermark;
  } finally {
    close();
  }
}
