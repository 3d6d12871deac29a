/** A node is started on a data folder of another cluster. copied-folders.test.ts covers copies of a folder. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { connectTo } from "../../src/cli/connection.ts";
import { until } from "../support/until.ts";
import { withCluster } from "./support/cluster.ts";
import { agreed, finalLog } from "./support/judge.ts";
import type { ClusterNode } from "./support/node-process.ts";
import { serversAt } from "./support/servers.ts";

const timeout = 120_000;

describe("a node on a data folder", () => {
  test("of another cluster: each side logs the other once, and keeps its data", { timeout }, async () => {
    await withCluster({ nodes: 4, start: 3, voters: 3 }, async (cluster) => {
      const nodes = cluster.nodes.slice(0, 3);
      const [first, , moved] = nodes;
      const alone = cluster.node("d");
      assert.ok(first && moved);
      alone.start({ seeds: [], bootstrapExpect: 1 });
      await alone.ready();
      const stream = "shared";
      await append(first, stream, "ours");
      await append(alone, stream, "theirs");
      await agreed(nodes, stream);
      const before = { ours: await finalLog(first, stream), theirs: await finalLog(alone, stream) };
      const ids = { ours: await clusterIdAt(first), theirs: await clusterIdAt(alone) };

      await moved.end("SIGTERM");
      moved.start({ seeds: [alone.peerAddress] });
      const names = (node: ClusterNode, theirs: string, ours: string) =>
        new RegExp(
          `"Node ."${node.id}." at ${node.peerAddress} belongs to cluster ${theirs}, but this node belongs to ${ours}, so they don't exchange data`,
          "g",
        );
      // It probes at least once a second until its own cluster's nodes have found it.
      await until(() => names(alone, ids.theirs, ids.ours).test(moved.output));
      await until(() => names(moved, ids.ours, ids.theirs).test(alone.output));
      await moved.ready();
      await append(moved, stream, "ours");
      await append(alone, stream, "theirs");
      await agreed(nodes, stream);
      assert.equal(moved.output.match(names(alone, ids.theirs, ids.ours))?.length, 1);
      assert.equal(alone.output.match(names(moved, ids.ours, ids.theirs))?.length, 1);
      assert.deepEqual((await finalLog(moved, stream)).slice(0, before.ours.length), before.ours);
      assert.deepEqual((await finalLog(alone, stream)).slice(0, before.theirs.length), before.theirs);
      assert.deepEqual(await idsAt(alone), ["d"]);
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
