/** Calls and metrics for the tests of dormant groups. No call is retried. */
import assert from "node:assert/strict";
import { rawRequest } from "../../protocols/support/raw-call.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until, waitMaxMs } from "../../support/until.ts";

export const voters = ["a", "b", "c"];

/** The call must succeed. Resolves with the JSON of the response. */
export async function callRpc(node: ClusterNode, rpc: string, message: object) {
  const headers = { "content-type": "application/json" };
  const request = {
    path: `/tailrace.v1.${rpc}`,
    headers,
    body: Buffer.from(JSON.stringify(message)),
    timeoutMs: waitMaxMs,
  };
  const { status, body } = await rawRequest(node.url, request);
  assert.equal(status, 200, body.toString());
  return JSON.parse(body.toString());
}

export async function appendValue(
  node: ClusterNode,
  stream: string,
  value: string,
  options: object = {},
): Promise<void> {
  await callRpc(node, "LogService/Append", { stream, records: [{ value: btoa(value) }], ...options });
}

/** The values of a stream, by a local read. */
export async function valuesAt(node: ClusterNode, stream: string): Promise<string[]> {
  const { batches = [] } = await callRpc(node, "LogService/Read", { stream, start: { offset: "0" } });
  return batches.flatMap(({ records }: { records: { value: string }[] }) => records.map(({ value }) => atob(value)));
}

/** The sum of a metric's series. */
export async function metricAt(node: ClusterNode, name: string): Promise<number> {
  const series = (await metricsPage(node))
    .split("\n")
    .filter((line) => line.startsWith(`${name} `) || line.startsWith(`${name}{`));
  assert.notEqual(series.length, 0, `no metric ${name}`);
  return series.reduce((sum, line) => sum + Number(line.slice(line.lastIndexOf(" "))), 0);
}

/** The streams that these nodes lead, without `_meta`. */
export async function ledBy(cluster: Cluster, ids: readonly string[]): Promise<string[]> {
  const pages = await Promise.all(ids.map((id) => metricsPage(cluster.node(id))));
  const led = pages.join("").matchAll(/^tailrace_group_role\{stream="([^"]+)",role="leader"\} 1$/gm);
  return [...new Set([...led].map(([, stream = ""]) => stream))].filter((stream) => stream !== "_meta").sort();
}

async function metricsPage(node: ClusterNode): Promise<string> {
  return (await rawRequest(node.url, { method: "GET", path: "/metrics" })).body.toString();
}

/** Waits until a metric has this value. */
export async function untilMetric(node: ClusterNode, name: string, value: number): Promise<void> {
  let last = Number.NaN;
  const has = async () => {
    last = await metricAt(node, name);
    return last === value;
  };
  await until(has, () => `${name} is ${last} on ${node.id}`);
}
