/**
 * Helpers that read the cluster status from nodes.
 * @module
 */
import { connectTo } from "../../../src/cli/common/connection.ts";
import { type GetServersResponse, ServerState } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { getSecurely, getText } from "../../support/certificates.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until, waitMaxMs } from "../../support/until.ts";

const answerMaxMs = 10_000;
const transferMaxMs = 10_000;

/** The cluster as a node knows it. Undefined if the node does not respond. */
export async function serversAt(node: ClusterNode): Promise<GetServersResponse | undefined> {
  const connection = connectTo(node.url);
  try {
    return await connection.client.cluster.getServers({}, { timeoutMs: answerMaxMs });
  } catch {
    return undefined;
  } finally {
    connection.close();
  }
}

/** The id of the leader of `_meta`, once this node knows one. */
export async function catalogueLeader(node: ClusterNode): Promise<string> {
  let leader = "";
  await untilReported(node, "the cluster has a leader", ({ cluster }) => {
    leader = cluster?.leader ?? "";
    return leader !== "";
  });
  return leader;
}

/** Resolves when a node's cluster status meets a condition. */
export async function untilReported(
  node: ClusterNode,
  what: string,
  holds: (answer: GetServersResponse) => boolean,
): Promise<void> {
  let answer: GetServersResponse | undefined;
  const isReported = async () => {
    answer = await serversAt(node);
    return answer !== undefined && holds(answer);
  };
  await until(isReported, () => {
    const reported = answer?.servers.map(({ id, state, isVoter }) => ({ id, state, isVoter })) ?? "nothing";
    return `expected that ${what}; node ${node.id} reports ${JSON.stringify(reported)}`;
  });
}

/** Whether a node's replica of a stream votes. If so, the node has caught up, and serves reads from its own copy. */
export async function votesIn({ url, tls }: Pick<ClusterNode, "url" | "tls">, stream: string): Promise<boolean> {
  const page = `${url}/metrics`;
  const reported = tls.ca === undefined ? await getText(page, undefined) : (await getSecurely(page, tls)).body;
  const roles = [...reported.matchAll(/^tailrace_group_role\{(.*)\} 1$/gm)].map(([, labels = ""]) => labels);
  const isOfIt = (labels: string) => labels.includes(`stream="${stream}"`);
  return roles.some((labels) => isOfIt(labels) && /role="(leader|follower|candidate)"/.test(labels));
}

/** Resolves when a node leads a stream. The transfer is retried, because a node can't lead before it votes. */
export async function lead(node: Pick<ClusterNode, "id" | "url">, stream: string): Promise<void> {
  const begin = performance.now();
  for (;;) {
    const why = await transfer(node, stream);
    if (why === undefined) return;
    if (performance.now() - begin > waitMaxMs) {
      throw new Error(`node ${node.id} does not lead ${stream} after ${waitMaxMs} ms: ${why}`);
    }
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
}

/** Transfers a stream's leadership to a node. Returns why that failed, or undefined on success. */
async function transfer(node: Pick<ClusterNode, "id" | "url">, stream: string): Promise<string | undefined> {
  const connection = connectTo(node.url);
  try {
    const request = { what: { case: "stream", value: stream }, to: node.id } as const;
    const { failed, failure } = await connection.client.cluster.transferLeadership(request, {
      timeoutMs: transferMaxMs,
    });
    return failed === 0n ? undefined : failure;
  } catch (error) {
    return String(error);
  } finally {
    connection.close();
  }
}

/** Resolves with the milliseconds until a node reports another one as dead. Its watch reports each change at once. */
export async function untilDead(node: ClusterNode, id: string): Promise<number> {
  const begin = performance.now();
  const connection = connectTo(node.url);
  const signal = AbortSignal.timeout(waitMaxMs);
  try {
    for await (const { servers } of connection.client.cluster.watchServers({}, { signal })) {
      if (servers.some((server) => server.id === id && server.state === ServerState.DEAD)) {
        return performance.now() - begin;
      }
    }
    throw new Error(`node ${node.id} ended the WatchServers call`);
  } finally {
    connection.close();
  }
}
