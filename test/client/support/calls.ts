/**
 * Uses the nodes' metrics to find out which nodes a client calls.
 * @module
 */
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";

/** Calls that clients have made at a node. */
async function callsAt({ url }: ClusterNode, rpc: "Append" | "Read"): Promise<number> {
  const page = await (await fetch(`${url}/metrics`)).text();
  const counts = page.matchAll(
    new RegExp(`^tailrace_calls_total\\{rpc="LogService/${rpc}",protocol="connect",code="ok"\\} (\\d+)$`, "gm"),
  );
  return [...counts].reduce((sum, [, count]) => sum + Number(count), 0);
}

/** How many calls `body` makes to each running node, by node id. */
export async function callsOf(
  cluster: Cluster,
  rpc: "Append" | "Read",
  body: () => Promise<void>,
): Promise<Map<string, number>> {
  const nodes = cluster.nodes.filter(({ isUp }) => isUp);
  const before = await Promise.all(nodes.map((node) => callsAt(node, rpc)));
  await body();
  const after = await Promise.all(nodes.map((node) => callsAt(node, rpc)));
  return new Map(nodes.map(({ id }, i) => [id, (after[i] ?? 0) - (before[i] ?? 0)]));
}
