/**
 * Consumer groups while workers and leaders are killed. Every record is processed, and records with the same key are
 * processed in order, one at a time.
 */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { present } from "../../../src/base/assert.ts";
import { type CommandClient, connectTo } from "../../../src/cli/common/connection.ts";
import { appendBatch } from "../../../src/client/append/append.ts";
import { toRequestError } from "../../../src/client/index.ts";
import type { ReceivedRecord } from "../../../src/wire/gen/tailrace/v1/consumer_pb.ts";
import { RecordsSchema } from "../../../src/wire/gen/tailrace/v1/record_pb.ts";
import { patientArgs } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { isLong, longTest } from "../../support/long.ts";
import { chooseSeed, type Seeded, seeded } from "../../support/seeded.ts";
import { payloadOf } from "../../support/streams.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { lead } from "../support/servers.ts";

const stream = "orders";
const group = "billing";
const leaseMs = 3_000;
const workersCount = 8;
const keysCount = 40;
const batchRecords = 20;
/** Each round appends this many batches, then kills the leader of `_consumers`, of the stream, or of both. */
const roundBatches = 5;
const killedLeaders = [["_consumers", stream], ["_consumers"], [stream]];
const rounds = isLong ? 20 : 1;

test("every record is processed in the order of its key, while workers and leaders are killed", {
  timeout: isLong ? 900_000 : 300_000,
}, async () => {
  const random = seeded(chooseSeed("groups"), 4);
  await withCluster({ nodes: 3, args: patientArgs }, async (cluster) => {
    const { nodes } = cluster;
    const producer = { id: randomBytes(16), sequence: 0 };
    const append = async () => {
      for (let count = 0; count < roundBatches; count++) {
        await appended(nodes, keyedPayload(random), producer);
        producer.sequence++;
      }
    };
    await append();
    const work = new Work();
    const workers = Array.from({ length: workersCount }, () => new Worker(nodes, work, random));
    try {
      for (let round = 0; round < rounds; round++) {
        await until(
          () => work.done.size > (producer.sequence * batchRecords) / 2,
          () => work.toString(),
        );
        const victim = present(nodes[random.between(0, nodes.length - 1)], "there are nodes");
        for (const led of killedLeaders[round % killedLeaders.length] ?? []) await lead(victim, led);
        await victim.end("SIGKILL");
        await append();
        victim.start();
        await victim.ready();
      }
      const total = producer.sequence * batchRecords;
      await until(
        () => work.done.size === total || workers.some(({ fault }) => fault !== undefined),
        () => `${work} of ${total}`,
      );
      const { client, close } = connectTo(present(nodes[0], "there are nodes").url);
      try {
        // An acknowledgement may have been lost. In that case the record is delivered again.
        await until(async () => (await client.consumers.getGroup({ stream, group })).group?.lag === 0n);
      } finally {
        close();
      }
    } finally {
      work.isOver = true;
    }
    for (const worker of workers) await worker.ended();
    assert.deepEqual(work.faults, []);
  });
});

longTest("workers get records through nodes that don't have the stream", { timeout: 300_000 }, async () => {
  await withCluster({ nodes: 5, voters: 3 }, async ({ nodes }) => {
    const connections = nodes.map(({ url }) => connectTo(url));
    const clients = connections.map(({ client }) => client.consumers);
    const append = () => {
      const payload = payloadOf(...nodes.map(({ id }) => id));
      return appended(nodes, payload, { id: randomBytes(16), sequence: 0 });
    };
    const receive = async (consumers: CommandClient["consumers"]) => {
      const { records } = await consumers.receiveRecords({ stream, group, maxRecords: 1, waitMs: 30_000 });
      return records.map(({ offset }) => Number(offset));
    };
    const receiveAll = async () => (await Promise.all(clients.map(receive))).flat().sort();
    await append();
    assert.deepEqual(await receiveAll(), [0, 1, 2, 3, 4]);
    const waiting = receiveAll();
    await append();
    assert.deepEqual(await waiting, [5, 6, 7, 8, 9]);
    for (const { close } of connections) close();
  });
});

/** A batch whose records have a random key or no key. */
function keyedPayload(random: Seeded): Uint8Array {
  const records = Array.from({ length: batchRecords }, () => {
    const key = random.between(0, keysCount);
    return key === 0 ? {} : { key: Uint8Array.of(key) };
  });
  return toBinary(RecordsSchema, create(RecordsSchema, { records }));
}

/** Appends a batch, and retries on each node in turn until it succeeds. */
async function appended(
  nodes: readonly ClusterNode[],
  payload: Uint8Array,
  producer: { readonly id: Uint8Array; readonly sequence: number },
): Promise<void> {
  let last = "";
  let tries = 0;
  await until(
    async () => {
      const { client, close } = connectTo(present(nodes[tries++ % nodes.length], "there are nodes").url);
      try {
        await appendBatch(client, { stream, payload, producer, triesMax: 1 });
        return true;
      } catch (error) {
        last = String(error);
        return false;
      } finally {
        close();
      }
    },
    () => last,
  );
}

/** The offsets that workers finished, and the rules that they broke. */
class Work {
  /** Tells the workers to stop. */
  isOver = false;
  readonly done = new Set<bigint>();
  readonly faults: string[] = [];
  /** The last record of each key that a worker has started on. */
  readonly #last = new Map<string, bigint>();
  readonly #active = new Map<string, bigint>();

  begin({ offset, record }: ReceivedRecord): void {
    const key = String(record?.key ?? "");
    if (key === "") return;
    const [last, active] = [this.#last.get(key), this.#active.get(key)];
    if (active !== undefined) this.faults.push(`${offset} began during ${active}, both with key ${key}`);
    if (last !== undefined && offset < last) this.faults.push(`${offset} began after ${last}, both with key ${key}`);
    if (last !== undefined && offset > last && !this.done.has(last)) {
      this.faults.push(`${offset} began before ${last} was done, both with key ${key}`);
    }
    this.#last.set(key, offset);
    this.#active.set(key, offset);
  }

  end({ offset, record }: ReceivedRecord, isDone: boolean): void {
    this.#active.delete(String(record?.key ?? ""));
    if (isDone) this.done.add(offset);
  }

  toString(): string {
    return `${this.done.size} records are done; ${this.faults.join("; ")}`;
  }
}

/** A worker that uses the nodes in turn. Now and then it dies, and never acknowledges what it has started. */
class Worker {
  fault: string | undefined;
  readonly #running: Promise<void>;

  constructor(nodes: readonly ClusterNode[], work: Work, random: Seeded) {
    this.#running = this.#run(nodes, work, random).catch((error: unknown) => {
      this.fault = String(error);
    });
  }

  async ended(): Promise<void> {
    await this.#running;
    assert.equal(this.fault, undefined);
  }

  async #run(nodes: readonly ClusterNode[], work: Work, random: Seeded): Promise<void> {
    while (!work.isOver) {
      const { client, close } = connectTo(present(nodes[random.between(0, nodes.length - 1)], "there are nodes").url);
      try {
        for (let receivesLeft = random.between(1, 20); receivesLeft > 0 && !work.isOver; receivesLeft--) {
          await workOnce(client, work, random, receivesLeft === 1);
        }
      } catch (error) {
        const { kind, code } = toRequestError(error);
        const expected = [Code.Unavailable, Code.DeadlineExceeded, Code.Canceled];
        if (kind === "refused" && code !== undefined && !expected.includes(code)) throw error;
      } finally {
        close();
      }
    }
  }
}

async function workOnce(client: CommandClient, work: Work, random: Seeded, dies: boolean): Promise<void> {
  const signal = dies && random.between(0, 1) === 0 ? AbortSignal.timeout(random.between(1, 50)) : undefined;
  const request = { stream, group, maxRecords: random.between(1, 10), waitMs: 1_000, leaseMs };
  // The lease begins after the request is sent, however late its response arrives.
  const endMs = performance.now() + 0.8 * leaseMs;
  const { records, leaseId, streamId } = await client.consumers.receiveRecords(request, {
    timeoutMs: 10_000,
    ...(signal === undefined ? {} : { signal }),
  });
  const offsets: bigint[] = [];
  const dieAfter = dies ? random.between(0, records.length) : records.length;
  for (const record of records.slice(0, dieAfter)) {
    if (performance.now() > endMs) break;
    work.begin(record);
    await new Promise((resolve) => setTimeout(resolve, random.between(0, 4)));
    work.end(record, true);
    offsets.push(record.offset);
  }
  if (dies || offsets.length === 0) return;
  const { lostOffsets } = await client.consumers.acknowledgeRecords(
    { stream, streamId, group, leaseId, offsets },
    { timeoutMs: 10_000 },
  );
  if (performance.now() < endMs) assert.deepEqual(lostOffsets, []);
}
