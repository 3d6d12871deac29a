/** A node comes back at another address. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Cluster } from "../../support/cluster.ts";
import { separateHosts } from "../support/hosts.ts";
import { caughtUp } from "../support/judge.ts";
import { backMaxMs, underLoad } from "../support/under-load.ts";

test("nodes that restart one after the other are found at their new addresses", { timeout: 180_000 }, async () => {
  const followAt = ({ nodes }: Cluster) => nodes.slice(2);
  const options = { nodes: 3, followAt, network: separateHosts };
  await underLoad("other addresses", options, async ({ cluster, load, stream }) => {
    for (const node of cluster.nodes.slice(0, 2)) {
      await node.end("SIGKILL");
      node.start({ host: await cluster.hosts.add(`${node.id}2`) });
      await node.ready();
      await caughtUp(node, cluster.others(node), stream);
      await load.nextAck(backMaxMs);
    }
    assert.equal(new Set(cluster.nodes.map(({ url }) => url)).size, 3);
  });
});
