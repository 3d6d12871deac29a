/**
 * Measures the time until all streams have a leader again: after a node that led a third of them is killed, and after
 * all nodes are killed and restarted.
 * @module
 */
import { type Connection, connectTo } from "../../src/cli/common/connection.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";

const pollMs = 20;
const waitMaxMs = 120_000;
/** Time for leaders to move to their preferred nodes after the cluster starts. */
const settleMaxMs = 60_000;

/** Kills the last node. */
export async function measureFailover(
  nodes: readonly ClusterNode[],
  say: (what: string, figures: string) => void,
): Promise<void> {
  const killed = nodes.at(-1);
  const others = nodes.slice(0, -1).map(({ url }) => connectTo(url));
  if (killed === undefined) return;
  const led = await stableLeadCount(connectTo(killed.url), killed.id);
  await killed.end("SIGKILL");
  const beginMs = performance.now();
  // Wait until the survivors notice the failure. Until then, all streams seem to have a leader.
  await until(async () => (await leaderless(others)) > 0, "no node noticed that the streams lost their leader");
  await until(async () => (await leaderless(others)) === 0, "some streams have no leader");
  const seconds = (performance.now() - beginMs) / 1000;
  say(`a node that leads ${led} streams is killed`, `all have a leader again after ${seconds.toFixed(2)} s`);
  for (const connection of others) connection.close();
}

/** Kills all running nodes, and restarts the cluster. */
export async function measureRestart(
  nodes: readonly ClusterNode[],
  say: (what: string, figures: string) => void,
): Promise<void> {
  await Promise.all(nodes.map((node) => node.end("SIGKILL")));
  const beginMs = performance.now();
  const seconds = () => ((performance.now() - beginMs) / 1000).toFixed(2);
  for (const node of nodes) node.start();
  await Promise.all(nodes.map((node) => node.ready()));
  const ready = seconds();
  const connections = nodes.map(({ url }) => connectTo(url));
  await until(async () => (await leaderless(connections)) === 0, "some streams have no leader");
  say(
    "all nodes are killed and restarted",
    `they serve after ${ready} s, all streams have a leader after ${seconds()} s`,
  );
  for (const connection of connections) connection.close();
}

/** The number of streams that a node leads, once that number is stable. */
async function stableLeadCount({ client, close }: Connection, name: string): Promise<number> {
  let before = -1;
  for (const sinceMs = performance.now(); performance.now() - sinceMs < settleMaxMs;) {
    const { servers } = await client.cluster.getServers({});
    const leads = Number(servers.find(({ id }) => id === name)?.leads ?? 0n);
    if (leads === before) break;
    before = leads;
    await new Promise((resolve) => setTimeout(resolve, 3_000));
  }
  close();
  return before;
}

/** The highest number of streams without a live leader that any node reports. */
async function leaderless(connections: readonly Connection[]): Promise<number> {
  const counts = connections.map(async ({ client }) => {
    const { cluster } = await client.cluster.getServers({});
    return Number(cluster?.leaderless ?? 0n);
  });
  return Math.max(...(await Promise.all(counts)));
}

async function until(holds: () => Promise<boolean>, otherwise: string): Promise<void> {
  const beginMs = performance.now();
  while (!(await holds())) {
    if (performance.now() - beginMs > waitMaxMs) throw new Error(otherwise);
    await new Promise((resolve) => setTimeout(resolve, pollMs));
  }
}
