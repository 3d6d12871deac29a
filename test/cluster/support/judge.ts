/**
 * The final check after faults: all nodes have the same log, and it explains every response that a client got.
 * @module
 */

import assert from "node:assert/strict";
import { nodeIdentity } from "../../../src/access/caller.ts";
import { connectTo } from "../../../src/cli/common/connection.ts";
import type { TailraceClient } from "../../../src/client/common/client.ts";
import { atOffset } from "../../../src/client/read/reader.ts";
import { systemHash } from "../../../src/host/hash.ts";
import { readHeader } from "../../../src/log/format/batch-reader.ts";
import { BatchKind } from "../../../src/model/batch.ts";
import { forwardedCallerHeader, forwardedHeader } from "../../../src/protocol/forwarded-headers.ts";
import { checkHistory } from "../../../src/sim/history/check.ts";
import type { LogBatch, SeenBatch } from "../../../src/sim/history/history.ts";
import { Form } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import type { Batch } from "../../../src/wire/gen/tailrace/v1/record_pb.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { connect, hex, seen } from "./cluster-client.ts";
import type { Load } from "./load.ts";
import { votesIn } from "./servers.ts";

const printedMax = 10;
/** The number of nodes that hold a stream, if the cluster has that many. */
const usualVoters = 3;

/** Stops the load, waits until all nodes have the same log, and compares it with what the clients saw. */
export async function judge(load: Load, nodes: readonly ClusterNode[], stream: string): Promise<void> {
  await load.stop();
  await held(nodes, stream);
  for (const name of [stream, "_meta"]) await agreed(nodes, name);
  const [node] = nodes;
  assert.ok(node);
  const log = await finalLog(node, stream);
  const violations = checkHistory(load.recorder.operations, new Map([[stream, log]]));
  console.log(`${stream}: ${log.length} batches; ${load.recorder.summary}`);
  const sentences = violations.map(({ sentence }) => sentence);
  assert.equal(sentences.length, 0, `${sentences.length} violations:\n${sentences.slice(0, printedMax).join("\n")}`);
  assert.deepEqual(load.outOfPlace, []);
  const records = log.filter(({ count }) => count > 0);
  await load.stopFollowing(records.length);
  for (const followed of load.followed) checkFollowed(followed, records);
}

/**
 * Resolves when a stream has its usual number of voters. Until then, nodes that are still becoming replicas forward
 * requests.
 */
async function held(nodes: readonly ClusterNode[], stream: string): Promise<void> {
  // A single node always serves its own copy.
  if (nodes.length === 1) return;
  let count = 0;
  const isHeld = async () => {
    count = (await Promise.all(nodes.map((node) => votesIn(node, stream)))).filter((votes) => votes).length;
    return count >= Math.min(nodes.length, usualVoters);
  };
  await until(isHeld, () => `${count} nodes vote in ${stream}`);
}

/** Resolves when all nodes that hold the stream say that they have the same log, byte for byte. */
export async function agreed(nodes: readonly ClusterNode[], stream: string): Promise<void> {
  if (nodes.length === 1) return;
  let all: (string | undefined)[] = [];
  const areEqual = async () => {
    const answers = await Promise.all(nodes.map((node) => endAt(node, stream)));
    all = answers.map((end) => end && `index ${end.index}, digest ${end.digest}`);
    const ends = all.filter((end) => end !== undefined);
    if (new Set(ends).size !== 1 || ends.length < Math.min(nodes.length, usualVoters)) return false;
    const silent = nodes.filter((_, i) => !all[i]);
    return !(await Promise.all(silent.map((node) => votesIn(node, stream)))).includes(true);
  };
  await until(areEqual, () => nodes.map(({ id }, i) => `${stream} at ${id}: ${all[i] ?? "no answer"}`).join("\n"));
}

/** Resolves when a node has committed every batch that the others have now. */
export async function caughtUp(node: ClusterNode, others: readonly ClusterNode[], stream: string): Promise<void> {
  const indexAt = async (asked: ClusterNode) => (await endAt(asked, stream))?.index ?? 0;
  let [index, due] = [0, 0];
  const hasCaughtUp = async () => {
    due ||= Math.max(0, ...(await Promise.all(others.map(indexAt))));
    index = await indexAt(node);
    return due > 0 && index >= due;
  };
  await until(hasCaughtUp, () => `node ${node.id} has ${index} of ${due} batches of ${stream}`);
}

/** All batches of a stream as one node has them. */
export async function finalLog(node: ClusterNode, stream: string): Promise<LogBatch[]> {
  const connection = connect("gRPC", node.url, node.tls);
  try {
    return await readAll(connection.client, stream);
  } finally {
    connection.close();
  }
}

/** Reads at the peer port, where requests are never forwarded, so the result is the node's own copy. */
async function endAt(node: ClusterNode, stream: string): Promise<{ index: number; digest: string } | undefined> {
  const connection = connectTo(node.peerUrl);
  try {
    const headers = { [forwardedHeader]: "test", [forwardedCallerHeader]: nodeIdentity };
    const options = { timeoutMs: 2_000, headers };
    const { stream: found } = await connection.client.streams.getStream({ name: stream }, options);
    return found && { index: Number(found.nextIndex), digest: hex(found.digest) };
  } catch {
    return undefined;
  } finally {
    connection.close();
  }
}

async function readAll(client: TailraceClient, stream: string): Promise<LogBatch[]> {
  const { stream: found } = await client.streams.getStream({ name: stream });
  assert.ok(found);
  const log: LogBatch[] = [];
  for (let next = 0; BigInt(log.length) < found.nextIndex;) {
    const answer = await client.log.read({
      stream,
      start: { at: atOffset(next) },
      form: Form.STORED,
      maxBytes: 4 << 20,
    });
    // A read that starts inside a batch returns the whole batch, and repeats the control batches at its offset.
    const fresh = answer.batches.filter(({ index }) => index >= BigInt(log.length));
    assert.notEqual(fresh.length, 0, `batch ${log.length} of ${stream} was not returned`);
    log.push(...fresh.map((batch) => logBatch(batch, answer.streamId)));
    next = Number(answer.nextOffset);
  }
  return log;
}

function logBatch(batch: Batch, streamId: bigint): LogBatch {
  const header = readHeader(batch.header, Number(streamId), systemHash);
  assert.ok(header, `the header of batch ${batch.index} is invalid`);
  const { kind, producer } = header;
  if (kind !== BatchKind.records) {
    const { index, baseOffset, digest } = header;
    return { index, baseOffset, count: 0, digest: hex(digest) };
  }
  return {
    ...seen(batch),
    ...(producer && { producer: { id: hex(producer.id), epoch: producer.epoch, sequence: producer.sequence } }),
  };
}

/**
 * Tails must have received the log from its start, without gaps or duplicates. They may have more than the final log:
 * an append that its client abandoned may still be stored.
 */
function checkFollowed(followed: readonly SeenBatch[], records: readonly LogBatch[]): void {
  for (const [i, { index, baseOffset, count, value = "", digest }] of records.entries()) {
    assert.deepEqual(followed[i], { index, baseOffset, count, value, digest });
  }
}
