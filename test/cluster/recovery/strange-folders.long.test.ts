/** A node is started on a data folder of another cluster. copied-folders.scaled.test.ts covers copies of a folder. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed, finalLog } from "../support/judge.ts";
import { serversAt } from "../support/servers.ts";

const timeout = 120_000;

describe("a node on a data folder", () => {
  test("of another cluster: each side logs the other once, and keeps its data", { timeout }, async () => {
    await withCluster({ nodes: 4, start: 3, voters: 3 }, async (cluster) => {
      const nodes = cluster.nodes.slice(0, 3);
      const [first, , moved] = nodes;
      const outsider = cluster.node("d");
      assert.ok(first && moved);
      outsider.start({ seeds: [], bootstrapExpect: 1 });
      await outsider.ready();
      const stream = "shared";
      await append(first, stream, "ours");
      await append(outsider, stream, "theirs");
      await agreed(nodes, stream);
      const before = { ours: await finalLog(first, stream), theirs: await finalLog(outsider, stream) };
      const ids = { ours: await clusterIdAt(first), theirs: await clusterIdAt(outsider) };

      await moved.end("SIGTERM");
      moved.start({ seeds: [outsider.peerAddress] });
      const names = (node: ClusterNode, theirs: string, ours: string) =>
        new RegExp(
          `"Node ."${node.id}." at ${node.peerAddress} belongs to cluster ${theirs}, but this node belongs to ${ours}, so they don't exchange data`,
          "g",
        );
      // The moved node probes its seed at least once a second, until the nodes of its own cluster find it.
      await until(() => names(outsider, ids.theirs, ids.ours).test(moved.output));
      await until(() => names(moved, ids.ours, ids.theirs).test(outsider.output));
      await moved.ready();
      // A wrong seed must not take a member of a working cluster out of service.
      const readiness = await (await fetch(`${moved.url}/readyz`)).text();
      assert.match(readiness, /"ready":true,"degraded":"a seed belongs to another cluster: node ..?d/);
      await append(moved, stream, "ours");
      await append(outsider, stream, "theirs");
      await agreed(nodes, stream);
      assert.equal(moved.output.match(names(outsider, ids.theirs, ids.ours))?.length, 1);
      assert.equal(outsider.output.match(names(moved, ids.ours, ids.theirs))?.length, 1);
      assert.deepEqual((await finalLog(moved, stream)).slice(0, before.ours.length), before.ours);
      assert.deepEqual((await finalLog(outsider, stream)).slice(0, before.theirs.length), before.theirs);
      assert.deepEqual(await idsAt(outsider), ["d"]);
      assert.deepEqual(await idsAt(first), ["a", "b", "c"]);
    });
  });
});

async function append({ url }: ClusterNode, stream: string, value: string): Promise<void> {
  const { client, close } = connectTo(url);
  try {
    await client.log.append({ stream, records: [{ value: new TextEncoder().encode(value) }] });
  } finally {
    close();
  }
}

async function clusterIdAt(node: ClusterNode): Promise<string> {
  return (await serversAt(node))?.cluster?.id ?? "";
}

async function idsAt(node: ClusterNode): Promise<string[] | undefined> {
  return (await serversAt(node))?.servers.map(({ id }) => id);
}
