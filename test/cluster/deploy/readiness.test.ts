/** /readyz, as load balancers and rolling restarts use it. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { StandardClient } from "../../protocols/support/standard-services.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { catalogueLeader, serversAt } from "../support/servers.ts";

const timeout = 120_000;

test("a node is ready while its cluster has a leader, and after a restart when it has caught up and votes", {
  timeout,
}, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const leader = cluster.node(await catalogueLeader(cluster.node("a")));
    const [next, last] = cluster.others(leader);
    assert.ok(next && last);
    await append(next);

    // An election is no reason to take all nodes out of a load balancer.
    await leader.end("SIGKILL");
    const seen = new Set<number>();
    await until(async () => {
      for (const node of [next, last]) seen.add((await readyz(node)).status);
      const response = await serversAt(next);
      return response?.cluster?.leader === next.id || response?.cluster?.leader === last.id;
    });
    assert.deepEqual([...seen], [200]);

    // Replace the old leader's disk. Once that node is ready again, the next node can be stopped.
    fs.rmSync(leader.data, { recursive: true });
    leader.start();
    await leader.ready();
    await next.end("SIGKILL");
    await append(leader);

    const probe = new StandardClient(leader.url);
    const statuses = probe.watch();
    await until(() => statuses.at(-1) === "SERVING");
    await last.end("SIGKILL");
    await until(async () => (await readyz(leader)).status === 503);
    const { body } = await readyz(leader);
    assert.match(body, /"ready":false,"reason":"the cluster has no leader: a majority of its voters must be up/);
    assert.equal((await fetch(`${leader.url}/healthz`)).status, 200);
    assert.deepEqual([await probe.check(), await probe.check("liveness")], ["NOT_SERVING", "SERVING"]);
    await until(() => statuses.at(-1) === "NOT_SERVING");

    next.start();
    await Promise.all([next.ready(), leader.ready()]);
    await append(leader);
    await until(() => statuses.at(-1) === "SERVING");
    probe.close();
  });
});

test("a node logs that it is ready when /readyz says so, not as soon as it serves requests", { timeout }, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const [first, second] = [cluster.node("a"), cluster.node("b")];
    await Promise.all(cluster.nodes.map((node) => node.end("SIGKILL")));
    const readyLines = () => first.output.split(`Ready at ${first.url}`).length - 1;
    const before = readyLines();

    first.start();
    await until(() => first.output.includes(`Serving at ${first.url}, but not ready yet: the cluster has no leader`));
    assert.equal((await readyz(first)).status, 503);
    assert.equal(readyLines(), before);
    const response = ["GetPolicy", "ListTokens"].map(async (rpc) => {
      const request = { method: "POST", headers: { "content-type": "application/json" }, body: "{}" };
      return await (await fetch(`${first.url}/tailrace.v1.AccessService/${rpc}`, request)).text();
    });
    const [policy = "", tokens = ""] = await Promise.all(response);
    assert.match(policy, /Cannot read the access policy: the cluster had no leader/);
    assert.match(tokens, /Cannot read the access tokens: the cluster had no leader/);

    second.start();
    await first.ready();
    await until(() => readyLines() === before + 1);
  });
});

async function append({ url }: ClusterNode): Promise<void> {
  const { client, close } = connectTo(url);
  try {
    await client.log.append({ stream: "s", records: [{ value: new Uint8Array(100) }] }, { timeoutMs: 20_000 });
  } finally {
    close();
  }
}

async function readyz({ url }: ClusterNode): Promise<{ status: number; body: string }> {
  const answer = await fetch(`${url}/readyz`);
  return { status: answer.status, body: await answer.text() };
}
