/**
 * `npm run bench -- --cluster`: three nodes on this machine, compared with a standalone node. The nodes and the client
 * share the machine's cores and disk, so compare ratios, not absolute figures.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { type Connection, connectTo } from "../src/cli/common/connection.ts";
import { toRequestError } from "../src/client/common/errors.ts";
import { RecordsWriter } from "../src/model/records-writer.ts";
import { Reason } from "../src/wire/gen/tailrace/v1/error_pb.ts";
import { AppendRequestSchema, Routing } from "../src/wire/gen/tailrace/v1/log_pb.ts";
import { type Cluster, startCluster } from "../test/support/cluster.ts";
import type { ClusterNode } from "../test/support/cluster-node.ts";
import { measureFailover, measureRestart } from "./cluster/failover.ts";
import { grpcMethod } from "./cluster/grpc-method.ts";
import { measureIdle } from "./cluster/idle.ts";
import { measureLag } from "./cluster/lag.ts";
import { type Figures, formatFigures, measure } from "./cluster/load.ts";
import { peerBytes } from "./cluster/peer-bytes.ts";
import { oneNode, threeNodes } from "./cluster/setups.ts";
import { segmentBytes } from "./cluster/usage.ts";

const valueBytes = 100;
const batchRecords = 1_000;
const batchesInFlight = 8;
const unaryInFlight = 64;
/** The amount of data that an empty follower has to catch up on. */
const catchUpBytes = 512 << 20;
const streams = 5_000;
/** No stream has this many records, so the leader rejects an append that expects this offset. */
const beyondAll = 2n ** 50n;

/** Prints a line for each figure. */
export async function benchCluster(parent: string): Promise<void> {
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  try {
    const one = await ofOne(path.join(folder, "one"));
    await ofThree(path.join(folder, "three"), one);
    await ofMany(path.join(folder, "many"));
  } finally {
    fs.rmSync(folder, { recursive: true });
  }
}

interface OfOne {
  readonly batches: Figures;
  readonly unary: Figures;
}

async function ofOne(folder: string): Promise<OfOne> {
  fs.mkdirSync(folder);
  const node = (await startCluster({ ...oneNode, folder })).node(0);
  const figures = await throughput(node, "one");
  say("standalone, appends of 1,000 records", formatFigures(figures.batches, megabytes));
  say("standalone, appends of one record", formatFigures(figures.unary, appends));
  await node.end("SIGTERM");
  return figures;
}

async function ofThree(folder: string, one: OfOne): Promise<void> {
  fs.mkdirSync(folder);
  const cluster = await startCluster({ ...threeNodes, folder });
  const { nodes } = cluster;
  const leader = await leaderOf(nodes, "three");
  const figures = await throughput(leader, "three");
  say("three nodes, appends of 1,000 records", formatFigures(figures.batches, megabytes, one.batches));
  say("three nodes, appends of one record", formatFigures(figures.unary, appends, one.unary));
  const follower = nodes.find((node) => node !== leader) ?? leader;
  say("the same through a follower", formatFigures(await unary(follower, "three"), appends, one.unary));
  say("time until readable at a follower", await measureLag(leader, follower, "three"));
  const before = await peerBytes(nodes);
  await fill(leader, "three");
  const after = await peerBytes(nodes);
  const each = before === undefined || after === undefined ? undefined : (after - before) / catchUpBytes;
  const between = each === undefined ? "unknown, because ss is not installed" : `${each.toFixed(2)} per byte of values`;
  say("bytes between nodes", between);
  await catchUp(cluster, leader);
  await cluster.end("SIGTERM");
}

async function throughput(node: ClusterNode, stream: string): Promise<OfOne> {
  return { batches: await batches(node, stream), unary: await unary(node, stream) };
}

function batches(node: ClusterNode, stream: string): Promise<Figures> {
  return appendsOf(node, batchesInFlight, { stream, batch: batchOf(batchRecords) });
}

function unary(node: ClusterNode, stream: string): Promise<Figures> {
  return appendsOf(node, unaryInFlight, { stream, records: [{ value: new Uint8Array(valueBytes).fill(7) }] });
}

async function appendsOf(
  node: ClusterNode,
  inFlight: number,
  request: MessageInitShape<typeof AppendRequestSchema>,
): Promise<Figures> {
  const method = grpcMethod(node.url, "/tailrace.v1.LogService/Append");
  const message = toBinary(AppendRequestSchema, create(AppendRequestSchema, request));
  try {
    return await measure(inFlight, () => method.call(message));
  } finally {
    method.close();
  }
}

async function fill(node: ClusterNode, stream: string): Promise<void> {
  const batch = batchOf(batchRecords);
  await connected(node, async ({ client }) => {
    let left = Math.ceil(catchUpBytes / (batchRecords * valueBytes));
    const work = async () => {
      while (left-- > 0) await client.log.append({ stream, batch });
    };
    await Promise.all(Array.from({ length: batchesInFlight }, work));
  });
}

/** Starts an observer with an empty disk, and times it until its segments are about as large as the leader's. */
async function catchUp(cluster: Cluster, leader: ClusterNode): Promise<void> {
  const targetBytes = 0.98 * segmentBytes(leader);
  await cluster.add([{ id: "observer", role: "observer" }]);
  const observer = cluster.node("observer");
  observer.start();
  let beginMs = Number.NaN;
  for (let bytes = 0; bytes < targetBytes; bytes = segmentBytes(observer)) {
    if (Number.isNaN(beginMs) && bytes > 0) beginMs = performance.now();
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
  const seconds = (performance.now() - beginMs) / 1000;
  say(
    "an empty node catches up",
    `${megabytesOf(targetBytes / seconds)} MB/s, ${megabytesOf(targetBytes)} MB in total`,
  );
  await observer.end("SIGTERM");
}

/** Measures the cost of thousands of streams while they are idle, and when a node dies. */
async function ofMany(folder: string): Promise<void> {
  fs.mkdirSync(folder);
  const cluster = await startCluster({ ...threeNodes, folder });
  const { nodes } = cluster;
  await measureIdle(nodes, streams, say);
  await measureFailover(nodes, say);
  await measureRestart(nodes, say);
  await cluster.end("SIGKILL");
}

/** Creates the stream, then finds its leader with an append that always fails: only the leader rejects its offset. */
export async function leaderOf(nodes: readonly ClusterNode[], stream: string): Promise<ClusterNode> {
  const [first] = nodes;
  if (first !== undefined) await connected(first, ({ client }) => client.streams.createStream({ name: stream }));
  for (;;) {
    for (const node of nodes) {
      const reason = await connected(node, ({ client }) =>
        client.log.append({ stream, records: [{}], expectedOffset: beyondAll, routing: Routing.REFUSE }).then(
          () => undefined,
          (error: unknown) => toRequestError(error).detail?.reason,
        ),
      );
      if (reason === Reason.OFFSET_TAKEN) return node;
    }
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

async function connected<T>(node: ClusterNode, work: (connection: Connection) => Promise<T>): Promise<T> {
  const connection = connectTo(node.url);
  try {
    return await work(connection);
  } finally {
    connection.close();
  }
}

export function batchOf(records: number): Uint8Array {
  const writer = new RecordsWriter();
  const value = new Uint8Array(valueBytes).fill(7);
  for (let i = 0; i < records; i++) writer.add(value);
  return writer.take().slice();
}

function megabytes(batchesPerS: number): string {
  return `${megabytesOf(batchesPerS * batchRecords * valueBytes)} MB/s`;
}

function megabytesOf(bytes: number): string {
  return (bytes / 1e6).toFixed(0);
}

function appends(perS: number): string {
  return `${perS.toFixed(0)} a second`;
}

function say(what: string, figures: string): void {
  console.log(`cluster, ${what}:`.padEnd(54), figures);
}
