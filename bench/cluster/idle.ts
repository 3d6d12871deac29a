/**
 * Measures the CPU and memory that idle streams use.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { connectTo } from "../../src/cli/common/connection.ts";
import type { TailraceClient } from "../../src/client/common/client.ts";
import { toRequestError } from "../../src/client/common/errors.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { cpuS, residentBytes } from "./usage.ts";

const creationsInFlight = 64;
const triesMax = 20;
const retryMs = 500;
/** Time for flushes, checkpoints and elections to finish. */
const settleMs = 10_000;
const measuredMs = 10_000;

/** Measures with one stream, then with the requested number of streams. */
export async function measureIdle(
  nodes: readonly ClusterNode[],
  streams: number,
  say: (what: string, figures: string) => void,
): Promise<void> {
  await createStreams(nodes, 1, 0);
  say("an idle node with 1 stream", await cpuOf(nodes));
  const beforeBytes = residentOf(nodes);
  const beginMs = performance.now();
  await createStreams(nodes, streams, 1);
  const seconds = (performance.now() - beginMs) / 1000;
  say(`creating ${streams} streams`, `${seconds.toFixed(1)} s, ${(streams / seconds).toFixed(0)} a second`);
  say(`an idle node with ${streams} streams`, await cpuOf(nodes));
  const bytes = (residentOf(nodes) - beforeBytes) / (streams - 1) / nodes.length;
  say("memory per stream", `${(bytes / 1024).toFixed(1)} KiB on each node`);
}

async function createStreams(nodes: readonly ClusterNode[], end: number, start: number): Promise<void> {
  const connections = nodes.map(({ url }) => connectTo(url));
  let next = start;
  const work = async (_: unknown, i: number) => {
    const { client } = connections[i % connections.length] ?? connectTo("");
    while (next < end) await create(client, `stream-${next++}`);
  };
  await Promise.all(Array.from({ length: creationsInFlight }, work));
  for (const connection of connections) connection.close();
}

/** Retries if the outcome is unknown, as clients do. Creating an existing stream is not an error. */
async function create({ streams }: TailraceClient, name: string): Promise<void> {
  for (let left = triesMax; ; left--) {
    try {
      await streams.createStream({ name });
      return;
    } catch (error) {
      if (left === 0 || toRequestError(error).code !== Code.Unavailable) throw error;
      await new Promise((resolve) => setTimeout(resolve, retryMs));
    }
  }
}

async function cpuOf(nodes: readonly ClusterNode[]): Promise<string> {
  await new Promise((resolve) => setTimeout(resolve, settleMs));
  const before = nodes.map((node) => cpuS(node.pid));
  await new Promise((resolve) => setTimeout(resolve, measuredMs));
  const percents = nodes.map((node, i) => (100 * (cpuS(node.pid) - (before[i] ?? 0))) / (measuredMs / 1000));
  return `${percents.map((percent) => percent.toFixed(1)).join(", ")} % of a core on each node`;
}

function residentOf(nodes: readonly ClusterNode[]): number {
  return nodes.reduce((sum, node) => sum + residentBytes(node.pid), 0);
}
