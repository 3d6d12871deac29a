/**
 * Three processes that trace, and the trace that a forwarded append must leave.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { ServerProcess } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";
import type { ReceivedSpan, Receiver } from "./receiver.ts";
import { callerSpan, grpcClient, records, restAppend, treeOf } from "./traces.ts";

export const stream = "orders";

export interface TracedNode {
  readonly id: string;
  readonly url: string;
  readonly process: ServerProcess;
}

export interface TracedCluster {
  readonly nodes: readonly TracedNode[];
  /** The leader of `stream`, a follower for clients to call, and the other follower. */
  roles(): Promise<Record<"leader" | "entry" | "other", TracedNode>>;
  close(): Promise<void>;
}

/** @param commands For each node, the program and its flags in addition to the cluster's. */
export async function startTracedCluster(
  commands: readonly { readonly program: readonly string[]; readonly args: readonly string[] }[],
): Promise<TracedCluster> {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-traces-"));
  const addresses = (await freePorts("127.0.0.1", 2 * commands.length)).map((port) => `127.0.0.1:${port}`);
  const peers = addresses.slice(commands.length);
  const nodes = commands.map(({ program, args }, at) => {
    const id = `n${at + 1}`;
    const place = ["--data", path.join(folder, id), "--node-id", id, "--listen", `${addresses[at]}`];
    const cluster = ["--peer-listen", `${peers[at]}`, "--seeds", peers.join(","), "--bootstrap-expect", "3"];
    const process = new ServerProcess([...program, "serve", ...place, ...cluster, ...args]);
    return { id, url: `http://${addresses[at]}`, process };
  });
  const close = async () => {
    await Promise.all(nodes.map(({ process }) => process.end("SIGKILL")));
    fs.rmSync(folder, { recursive: true });
  };
  try {
    await Promise.all(nodes.map(({ process, url }) => process.ready(url)));
    for (const { url } of nodes) await until(async () => (await restAppend(url, stream)).ok);
  } catch (error) {
    await close();
    throw error;
  }
  return { nodes, roles: () => rolesOf(nodes), close };
}

async function rolesOf(nodes: readonly TracedNode[]): ReturnType<TracedCluster["roles"]> {
  let leader: TracedNode | undefined;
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
export function withRoles(roles: Readonly<Record<string, TracedNode>>): (span: ReceivedSpan) => string {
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
export async function checkForwardedAppend(cluster: TracedCluster, receiver: Receiver): Promise<void> {
  const roles = await cluster.roles();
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
