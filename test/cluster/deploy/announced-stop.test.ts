/** SIGUSR2 tells a node that it is about to be stopped. The preStop hook of the Helm chart sends it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, text } from "../../../src/client/index.ts";
import { stableMs } from "../../../src/placement/next-step.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { lead, serversAt, untilReported } from "../support/servers.ts";

const timeout = 240_000;
const data = temporaryFolder();
const isReady = async (url: string) => (await fetch(`${url}/readyz`)).ok;

const untilLeadsNothing = (node: ClusterNode) =>
  untilReported(node, "the node leads nothing", ({ servers }) =>
    servers.some(({ isSelf, isLeader, leads }) => isSelf && !isLeader && leads === 0n),
  );

test("nodes that are about to stop keep transferring their leadership away, and still serve", { timeout }, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
    await using client = connect(a.url);
    const append = (name: string) => client.services.log.append({ stream: name, records: [{}] });
    await append("first");
    await lead(a, "first");
    a.announceStop();
    await untilLeadsNothing(a);
    assert.deepEqual([await isReady(a.url), await isReady(b.url)], [false, true]);

    // Each of the three nodes is the initial leader of one of these streams.
    for (const name of ["second", "third", "fourth"]) await append(name);
    b.announceStop();
    await untilReported(c, "the node leads everything", ({ servers }) =>
      servers.some(({ isSelf, isLeader, leads }) => isSelf && isLeader && leads === 4n),
    );

    // When every node is about to stop, transfers must cease: no node is left to take over, preferred leader or not.
    c.announceStop();
    await until(async () => !(await isReady(c.url)));
    const termAt = async () => (await serversAt(c))?.cluster?.term ?? 0n;
    const before = await termAt();
    await sleep(stableMs);
    // An overloaded machine may cause an occasional election, but not one per leadership check.
    assert.ok((await termAt()) - before < 4n);
    assert.equal((await append("first")).startOffset, 1n);
    assert.equal(await a.end("SIGTERM"), 0);
  });
});

test("a standalone node that is about to stop is not ready, and still serves new clients", { timeout }, async () => {
  const node = await startNode({ data });
  process.kill(node.pid, "SIGUSR2");
  await until(async () => !(await isReady(node.url)));
  {
    await using client = connect(node.url);
    assert.equal((await client.stream("last", { codec: text }).append("a")).offset, 0);
  }
  assert.equal(await node.end("SIGTERM"), 0);
});
