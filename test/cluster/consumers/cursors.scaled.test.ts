/** Cursors in a multi-process cluster: no committed position is lost, whichever node leads `_consumers`. */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Code } from "@connectrpc/connect";
import { present } from "../../../src/base/assert.ts";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { appendBatch } from "../../../src/client/append/append.ts";
import { toRequestError } from "../../../src/client/index.ts";
import { patientArgs } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { isLong, variantsOf } from "../../support/long.ts";
import { payloadOf } from "../../support/streams.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { lead } from "../support/servers.ts";

const stream = "orders";
const batches = 2;
const batchRecords = 10_000;

test("no commit is lost when the leader changes, is killed, or all nodes restart", { timeout: 300_000 }, async () => {
  await withCluster({ nodes: 3, args: patientArgs }, async (cluster) => {
    const [first, ...others] = cluster.nodes;
    assert.ok(first);
    await append(first);
    const consumers = cluster.nodes.flatMap((node, at) =>
      variantsOf([0, 1]).map(
        (number) => new Consumer(`${node.id}/${number}`, [...cluster.nodes.slice(at), ...cluster.nodes]),
      ),
    );
    const progress = async () => {
      const before = consumers.map(({ committed }) => committed);
      await until(
        () => consumers.every(({ committed, fault }, at) => fault || committed > (before[at] ?? 0) + 10),
        () => JSON.stringify(consumers),
      );
    };
    await progress();
    for (const node of isLong ? cluster.nodes : others) {
      await lead(node, "_consumers");
      await progress();
    }
    const last = present(others.at(-1), "there are three nodes");
    await last.end("SIGKILL");
    await progress();
    last.start();
    await last.ready();
    for (const consumer of consumers) await consumer.stop();

    const expected = consumers.map(({ name, committed }) => `${name} ${committed}`);
    const found = async (node: ClusterNode) => {
      const { client, close } = connectTo(node.url);
      try {
        const { cursors } = await client.consumers.listCursors({ stream });
        return cursors.map(({ name, offset, lag }) => {
          assert.equal(lag, BigInt(batches * batchRecords) - offset);
          return `${name} ${offset}`;
        });
      } finally {
        close();
      }
    };
    for (const node of cluster.nodes) assert.deepEqual(await found(node), expected);
    await Promise.all(cluster.nodes.map((node) => node.end("SIGTERM")));
    for (const node of cluster.nodes) node.start();
    for (const node of cluster.nodes) await node.ready();
    for (const node of cluster.nodes) assert.deepEqual(await found(node), expected);
  });
});

async function append({ url }: ClusterNode): Promise<void> {
  const { client, close } = connectTo(url);
  // On a busy machine, the first election may take longer than a request waits.
  await until(async () => {
    const created = client.streams.createStream({ name: stream });
    return await created.then(
      () => true,
      () => false,
    );
  });
  const payload = payloadOf(...Array.from({ length: batchRecords }, () => "a"));
  const id = randomBytes(16);
  for (let sequence = 0; sequence < batches; sequence++) {
    await appendBatch(client, { stream, payload, producer: { id, sequence } });
  }
  close();
}

/** Commits consecutive offsets through the nodes in turn, and checks the position that each node returns. */
class Consumer {
  readonly name: string;
  committed = 0;
  fault: string | undefined;
  #isStopping = false;
  readonly #running: Promise<void>;

  constructor(name: string, nodes: readonly ClusterNode[]) {
    this.name = name;
    this.#running = this.#run(nodes).catch((error: unknown) => {
      this.fault = String(error);
    });
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#running;
    assert.equal(this.fault, undefined);
  }

  async #run(nodes: readonly ClusterNode[]): Promise<void> {
    for (let tries = 0; !this.#isStopping; tries++) {
      const { client, close } = connectTo(present(nodes[tries % nodes.length], "there are nodes").url);
      const named = { stream, cursor: this.name };
      try {
        for (let count = 0; count < 10; count++) {
          const { cursor: known } = await client.consumers.getCursor(named, { timeoutMs: 10_000 });
          // The cursor may be ahead of `committed`, because a response may have been lost.
          const offset = Number(known?.offset ?? 0);
          assert.ok(offset >= this.committed, `the cursor is at ${offset} after ${this.committed} was committed`);
          const next = BigInt(offset + 1);
          const { cursor } = await client.consumers.commitCursor({ ...named, offset: next }, { timeoutMs: 10_000 });
          assert.equal(cursor?.offset, next);
          this.committed = offset + 1;
          const { cursor: late } = await client.consumers.commitCursor({ ...named, offset: 1n }, { timeoutMs: 10_000 });
          assert.equal(late?.offset, next);
        }
      } catch (error) {
        const { kind, code } = toRequestError(error);
        // These errors are expected if the node was killed, or was waiting for the killed node.
        if (kind === "refused" && code !== Code.Unavailable && code !== Code.DeadlineExceeded) throw error;
      } finally {
        close();
      }
      // Without a pause, the consumers would starve a node that starts.
      await sleep(100);
    }
  }
}
