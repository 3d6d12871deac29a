/** Readers of a stream that is missing or gone, in a cluster. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, type Tailrace, text, toRequestError } from "../../src/client/index.ts";
import { SharedTails } from "../../src/client/read/shared-tails.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { EventReader } from "../support/events.ts";
import { until } from "../support/until.ts";
import { all } from "./support/all.ts";

const options = { timeout: 120_000 };
const notFound = { reason: "STREAM_NOT_FOUND" };
let cluster: Cluster;
let tailrace: Tailrace;
before(async () => {
  cluster = await startCluster({ nodes: 3 });
  tailrace = connect(cluster.urls);
}, options);
after(async () => {
  await tailrace.close();
  await cluster.close();
});

async function deleteEverywhere(name: string): Promise<void> {
  await tailrace.stream(name).delete();
  for (const url of cluster.urls) await until(async () => (await fetch(`${url}/v1/streams/${name}`)).status === 404);
}

test("waitForStreamMs waits for a stream, but not for ever", options, async () => {
  await using reader = connect(cluster.urls);
  const stream = reader.stream("late", { codec: text });
  const values = all(stream.readable({ follow: true, waitForStreamMs: 100_000 }));
  for (const waitForStreamMs of [0, 200]) {
    await assert.rejects(all(stream.read({ follow: true, ifMissing: "wait", waitForStreamMs })), notFound);
  }
  await assert.rejects(all(stream.read({ waitForStreamMs: Number.NaN })), RangeError);
  await stream.append("a", { close: true });
  assert.deepEqual(await values, ["a"]);
});

test("a reader that knows of a stream doesn't wait for it, on any front", options, async () => {
  const stream = tailrace.stream("gone", { codec: text, replicationFactor: 1 });
  const appended = await stream.append("a");
  const { streamId } = appended;
  const position = (await all(stream.read({ streamId })))[0]?.position ?? "";
  const durable = "v1/stream/gone?offset=0000000000000001_0000000000000000";
  assert.equal((await fetch(`${cluster.urls[0]}/${durable}`)).status, 200);
  await deleteEverywhere("gone");
  for (const known of [{ streamId }, { from: { position } }, { from: 1 }, { after: appended }]) {
    await assert.rejects(all(stream.read({ ...known, follow: true, ifMissing: "wait" })), notFound);
  }
  for (const url of cluster.urls) {
    for (const lastId of [position, `-1@${streamId}`, "0"]) {
      const events = await EventReader.open(`${url}/v1/streams/gone/records`, { "last-event-id": lastId });
      await events.ended;
      assert.deepEqual([events.events.at(-1)?.type, events.lastId], [lastId === "0" ? "failure" : "deleted", "end"]);
    }
    for (const live of ["sse", "long-poll"]) assert.equal((await fetch(`${url}/${durable}&live=${live}`)).status, 404);
  }
  await stream.create();
  await assert.rejects(all(stream.read({ streamId, cursor: "c" })), { reason: "STREAM_REPLACED" });
});

test("a shared tail ends the reader of a replaced stream, and not that of its successor", options, async () => {
  const stream = tailrace.stream("replaced", { codec: text });
  const old = await stream.append("old");
  await deleteEverywhere("replaced");
  const successor = await stream.append("new");
  const tails = new SharedTails(() => tailrace.services);
  const outcomes = [successor, old].map(async ({ streamId }) => {
    const position = { stream: "replaced", streamId, next: 0, previousDigest: undefined };
    const frames = tails.tail(position, new AbortController().signal);
    const outcome = await frames.next().then(
      () => "served",
      (error) => toRequestError(error).reason,
    );
    await frames.return();
    return outcome;
  });
  assert.deepEqual(await Promise.all(outcomes), ["served", "STREAM_REPLACED"]);
});

test("neither an outage nor a node that has missed the creation makes a stream look gone", options, async () => {
  await cluster.end("SIGTERM", ["c"]);
  const { streamId } = await tailrace.stream("missed", { codec: text }).append("a", { close: true });
  await cluster.end("SIGKILL", ["a", "b"]);
  const lagging = cluster.node("c");
  await using reader = connect(lagging.url, { resolver: async function* () {} });
  let reason: string | undefined;
  const stream = reader.stream("missed", { codec: text });
  const reads = Promise.all([
    all(stream.readable({ follow: true, waitForStreamMs: 1 })),
    all(stream.readable({ follow: true, streamId })),
  ]);
  await until(() => reader.connection.state === "offline");
  lagging.start();
  await until(async () => {
    await reader.services.log.read({ stream: "missed" }).catch((error) => {
      reason = error.reason;
    });
    return reason !== undefined;
  });
  assert.equal(reason, "NOT_READY");
  await cluster.start(["a", "b"]);
  assert.deepEqual(await reads, [["a"], ["a"]]);
});

test("a shared tail gives no record to a reader with another history than its first reader", options, async () => {
  const stream = tailrace.stream("histories", { codec: text });
  await stream.append("a");
  await stream.append("b");
  const { streamId } = await stream.append("c", { close: true });
  const tails = new SharedTails(() => tailrace.services);
  const batchesFrom = async (next: number, previousDigest: Uint8Array) => {
    const position = { stream: "histories", streamId, next, previousDigest };
    const frames = await all(tails.tail(position, new AbortController().signal));
    return frames.filter(({ frame }) => frame.case === "batch").length;
  };
  const [none, foreign] = [new Uint8Array(0), new Uint8Array(8)];
  const counts = [batchesFrom(1, none), batchesFrom(1, foreign), batchesFrom(2, foreign), batchesFrom(2, none)];
  assert.deepEqual(await Promise.all(counts), [2, 0, 0, 1]);
});
