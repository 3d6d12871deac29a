/**
 * The trace that a forwarded append must leave in a cluster of three.
 * @module
 */
import assert from "node:assert/strict";
import type { Cluster } from "../../../support/cluster.ts";
import type { ClusterNode } from "../../../support/cluster-node.ts";
import { until } from "../../../support/until.ts";
import type { ReceivedSpan, Receiver } from "./receiver.ts";
import { callerSpan, grpcClient, records, restAppend, treeOf } from "./traces.ts";

export const stream = "orders";

/** Creates `stream`, and waits until each node accepts appends to it. */
export async function untilAllAppend({ urls }: Cluster): Promise<void> {
  for (const url of urls) await until(async () => (await restAppend(url, stream)).ok);
}

/** The leader of `stream`, a follower for clients to call, and the other follower. */
export async function rolesOf({ nodes }: Cluster): Promise<Record<"leader" | "entry" | "other", ClusterNode>> {
  let leader: ClusterNode | undefined;
  await until(async () => {
    for (const node of nodes) {
      const request = { method: "POST", headers: { "content-type": "text/plain" }, body: "x" };
      const response = await fetch(`${node.url}/v1/streams/${stream}/records?routing=refuse`, request);
      await response.arrayBuffer();
      if (response.ok) leader = node;
    }
    return leader !== undefined;
  });
  const [entry, other] = nodes.filter((node) => node !== leader);
  assert.ok(leader && entry && other);
  return { leader, entry, other };
}

/** Names each span with the role of its node and of its peer. */
export function withRoles(roles: Readonly<Record<string, ClusterNode>>): (span: ReceivedSpan) => string {
  const roleOf = (id: unknown) => Object.keys(roles).find((role) => roles[role]?.id === id);
  return ({ name, node, attributes }) => {
    const peer = roleOf(attributes["tailrace.peer"]);
    if (name === "forward") assert.ok(attributes["rpc.system.name"], "a forward span names its RPC system");
    return `${name} at ${roleOf(node)}${peer === undefined ? "" : `, peer ${peer}`}`;
  };
}

/** The spans that the leader and both followers record for one batch. */
export const replicatedBatch = [
  ...["log.queue at leader", "log.sync at leader", "log.write at leader", "replica.commit at leader"],
  ...["entry", "other"].flatMap((follower) => [
    `replica.send at leader, peer ${follower}`,
    `  replica.fetch at ${follower}, peer leader`,
    ...["log.queue", "log.sync", "log.write"].map((step) => `    ${step} at ${follower}`),
  ]),
];

/** Appends by gRPC at a follower, and compares the whole trace. */
export async function checkForwardedAppend(cluster: Cluster, receiver: Receiver): Promise<void> {
  const roles = await rolesOf(cluster);
  const caller = callerSpan();
  const { client, close } = grpcClient(roles.entry.url);
  let traceresponse: string | null = null;
  const onHeader = (headers: Headers) => {
    traceresponse = headers.get("traceresponse");
  };
  const headers = { ...caller.headers, tracestate: "vendor=7" };
  const receipt = await client.append({ stream, records: records("a", "bc") }, { headers, onHeader }).finally(close);

  const expected = [
    "LogService/Append at entry",
    "  forward at entry, peer leader",
    "    LogService/Append at leader, peer entry",
    ...replicatedBatch.map((line) => `      ${line}`),
  ];
  await until(() => receiver.trace(caller.traceId).length >= expected.length);
  const spans = receiver.trace(caller.traceId);
  assert.deepEqual(treeOf(spans, caller.spanId, withRoles(roles)), expected);
  assert.equal(spans.length, expected.length);
  assert.deepEqual(
    spans.filter(({ error }) => error !== undefined),
    [],
  );

  const root = spans.find(({ parentId }) => parentId === caller.spanId);
  assert.equal(traceresponse, `00-${caller.traceId}-${root?.spanId}-01`);
  const offsets = [Number(receipt.startOffset), Number(receipt.startOffset) + 2];
  for (const { name, attributes, traceState } of spans) {
    if (/Append|log\.write|replica\.(send|fetch)/.test(name)) {
      assert.deepEqual([attributes["tailrace.start_offset"], attributes["tailrace.next_offset"]], offsets, name);
    }
    if (/Append|replica\.(send|fetch)/.test(name)) assert.ok(Number(attributes["tailrace.bytes"]) > 3, name);
    if (name.startsWith("replica.") && name !== "replica.commit") {
      assert.equal(attributes["tailrace.stream_id"], Number(receipt.streamId), name);
    }
    if (name === "LogService/Append") {
      assert.deepEqual([attributes["tailrace.stream"], traceState], [stream, "vendor=7"]);
      assert.equal(attributes["tailrace.request_id"], root?.attributes["tailrace.request_id"]);
    }
  }
}
