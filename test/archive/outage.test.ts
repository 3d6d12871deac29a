/** A real node whose bucket hangs: local records keep flowing, and no reader of archived ones skips any. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, afterEach, test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { connectTo } from "../../src/cli/common/connection.ts";
import { connect, toRequestError } from "../../src/client/index.ts";
import type { AppendResponse, TailStartSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { all } from "../client/support/all.ts";
import { startCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { MemoryBucket } from "../support/memory-bucket.ts";
import { startNode } from "../support/node-process.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { until } from "../support/until.ts";
import {
  archiveArgs,
  at,
  evict,
  fill,
  holdDownloads,
  isDownload,
  offsetIn,
  range,
  readOffsets,
  segmentRecords,
} from "./support/archived-streams.ts";

const folder = temporaryFolder();
const options = { timeout: 120_000 };
const whole = range(0, segmentRecords);
/** Each test has its own archived streams, because the node caches what it has read. */
const coldNames = ["tailed", "read", "pushed/cold", "long"];

const receipts = new Map<string, AppendResponse[]>();

const bucket = await MemoryBucket.start();
// The memory is enough for one read at a time.
const args = [...archiveArgs(bucket.place), ...pushArgs(folder), "--answers-max-bytes", "1MiB"];
const node = await startNode({ data: path.join(folder, "data"), program: bucket.program(), args });
const connection = connectTo(node.url);
const { client } = connection;
for (const name of coldNames) receipts.set(name, await fill(client, name));
await Promise.all(coldNames.map((name) => evict(client, name)));
await fill(client, "local", 0, 10);

afterEach(() => {
  bucket.requests.length = 0;
});

after(async () => {
  connection.close();
  assert.equal(await node.end("SIGTERM"), 0, node.output());
});

function untilDownloading(): Promise<void> {
  return until(() => bucket.requests.some(({ line }) => isDownload(line)));
}

/** Follows streams in one tail. The lists grow as its frames arrive. */
function follow(streams: MessageInitShape<typeof TailStartSchema>[]) {
  const followed = streams.map(() => ({ offsets: [] as number[], heartbeats: 0 }));
  const run = async () => {
    for await (const { stream, frame } of client.log.tail({ streams, heartbeatMs: 100 })) {
      const seen = followed[stream];
      assert.ok(seen);
      if (frame.case === "batch") seen.offsets.push(...frame.value.records.map(({ value }) => offsetIn(value)));
      if (frame.case === "heartbeat") seen.heartbeats += 1;
    }
  };
  return { followed, ended: run() };
}

test("a tail passes over a stream whose piece is on its way", options, async () => {
  const release = holdDownloads(bucket);
  const previousDigest = receipts.get("tailed")?.[0]?.digest;
  await fill(client, "live", 0, 1);
  const { followed, ended } = follow([
    { stream: "tailed", start: at(10), endOffset: BigInt(segmentRecords), previousDigest },
    { stream: "live", start: at(0), endOffset: 3n },
  ]);
  const [cold, live] = followed;
  assert.ok(cold && live);
  await Promise.race([ended, until(() => live.offsets.length === 1 && cold.heartbeats >= 3)]);
  await fill(client, "live", 1, 3);
  await until(() => live.offsets.length === 3);
  assert.deepEqual(cold.offsets, []);
  release();
  await ended;
  assert.deepEqual([cold.offsets, live.offsets], [range(10, segmentRecords), [0, 1, 2]]);
});

test("reads, groups and forks that wait for the archive hold no memory", options, async () => {
  const release = holdDownloads(bucket);
  const reads = range(0, 20).map(() => readOffsets(client, "read"));
  const receives = ["a", "b"].map((group) => client.consumers.receiveRecords({ stream: "read", group, maxRecords: 5 }));
  const fork = client.streams.forkStream({ name: "copy", source: "read" });
  await untilDownloading();
  // Each round queues behind the calls that have come to their reads meanwhile.
  for (const round of range(0, 20)) {
    assert.deepEqual(await readOffsets(client, "local"), range(0, 10));
    const { records } = await client.consumers.receiveRecords({ stream: "local", group: `g${round}` });
    assert.equal(records.length, 10);
  }
  release();
  for (const offsets of await Promise.all(reads)) assert.deepEqual(offsets, whole);
  for (const { records } of await Promise.all(receives)) assert.equal(records.length, 5);
  await fork;
  assert.deepEqual(await readOffsets(client, "copy"), whole);
});

test("leases that wait for the archive use up no deliveries", options, async () => {
  const { consumers } = client;
  const group = { stream: "retried", group: "g" };
  await fill(client, "retried");
  await client.streams.createStream({ name: "dead" });
  await consumers.setGroup({ ...group, leaseMs: 2_000, deadLetterStream: "dead", deliveriesMax: 2 });
  const first = await consumers.receiveRecords({ ...group, maxRecords: 1_000, maxBytes: 2 << 20, leaseMs: 600_000 });
  const { leaseId } = first;
  await consumers.acknowledgeRecords({ ...group, leaseId, offsets: whole.slice(1).map(BigInt) });
  await consumers.releaseRecords({ ...group, leaseId, offsets: [0n] });
  await evict(client, "retried");

  const release = holdDownloads(bucket);
  const done = new AbortController();
  const receive = () => consumers.receiveRecords({ ...group, waitMs: 20_000 }, { signal: done.signal });
  const workers = range(0, 4).map(receive);
  await untilDownloading();
  // Two leases would expire in this time.
  await delay(4_500);
  release();
  const { records, leaseId: lastId } = await Promise.race(workers);
  done.abort();
  await Promise.allSettled(workers);
  assert.deepEqual(
    records.map(({ offset, deliveries }) => [offset, deliveries]),
    [[0n, 2]],
  );
  const { lostOffsets } = await consumers.acknowledgeRecords({ ...group, leaseId: lastId, offsets: [0n] });
  assert.deepEqual(lostOffsets, []);
  assert.equal((await client.streams.getStream({ name: "dead" })).stream?.highWatermark, 0n);
});

test("a subscription's archived stream leaves its only request to the other streams", options, async () => {
  const release = holdDownloads(bucket);
  await using receiver = await startPushReceiver();
  const { url, secret } = receiver;
  const settings = { streams: "pushed/*", concurrency: 1, batch: 50, from: timestampFromMs(1) };
  // This read times out if the local records have to wait until the subscription's read does.
  const read = readOffsets(client, "pushed/cold");
  await untilDownloading();
  await client.push.setSubscription({ name: "both", url, secret, ...settings });
  await fill(client, "pushed/local", 0, 5);
  await receiver.records(5);
  release();
  await read;
  const offsets = (await receiver.records(5 + segmentRecords)).map(({ value }) => offsetIn(value));
  assert.deepEqual(offsets, [...range(0, 5), ...whole]);
  const { subscription } = await client.push.getSubscription({ name: "both" });
  assert.deepEqual([subscription?.deleted, subscription?.retrying], [0n, 0]);
  await client.push.deleteSubscription({ name: "both" });
});

test("a fork is archived while it is still being copied", options, async () => {
  for (const start of [0, segmentRecords]) {
    await fill(client, "source", start);
    await evict(client, "source");
  }
  const { stream } = await client.streams.getStream({ name: "source" });
  const secondPiece = bucket.hold(new RegExp(`^GET archive/${stream?.id}/(?!0-)`));
  bucket.requests.length = 0;
  const fork = client.streams.forkStream({ name: "draft", source: "source", settings: { localRetentionAgeS: 1n } });
  const release = await secondPiece;
  // The eviction of the draft verifies its pieces.
  await until(() => bucket.requests.some(({ line }) => isDownload(line) && !line.includes(`/${stream?.id}/`)));
  release();
  await fork;
  assert.deepEqual(await readOffsets(client, "draft"), range(0, 2 * segmentRecords));
});

test("all readers continue without a gap after an outage that outlasts their reads", options, async () => {
  const release = holdDownloads(bucket);
  const stream = "long";
  await using receiver = await startPushReceiver();
  const { url, secret } = receiver;
  const from = receipts.get(stream)?.[1]?.appendTime;
  await client.push.setSubscription({ name: "long", streams: stream, url, secret, batch: 50, concurrency: 1, from });
  await using tailrace = connect(node.url);
  const records = all(tailrace.stream(stream).read());
  const commands = [["read"], ["tail", "--from", "0"]].map((args) => startCli(node.url, [...args, stream]));
  const endOffset = BigInt(segmentRecords);
  const tail = follow([
    { stream, start: at(0), endOffset },
    { stream: "local", start: at(10), endOffset: 11n },
  ]);
  const fork = () => client.streams.forkStream({ name: "long-copy", source: stream });
  const receive = () => client.consumers.receiveRecords({ stream, group: "g", maxRecords: 5 });
  for (const failure of await Promise.all([fork(), receive()].map((call) => call.catch(toRequestError)))) {
    assert.ok("reason" in failure);
    assert.deepEqual([failure.reason, failure.detail?.needsArchive], ["NOT_READY", true]);
  }
  await until(() => commands.every((command) => command.stderr().includes("archive")));
  await fill(client, "local", 10, 11);
  await until(() => tail.followed[1]?.offsets.length === 1);
  release();

  assert.deepEqual(
    (await receive()).records.map(({ offset, deliveries }) => [Number(offset), deliveries]),
    range(0, 5).map((offset) => [offset, 1]),
  );
  await fork();
  assert.deepEqual(await readOffsets(client, "long-copy"), whole);
  await tail.ended;
  assert.deepEqual(tail.followed[0]?.offsets, whole);
  assert.deepEqual(
    (await records).map(({ value }) => offsetIn(value)),
    whole,
  );
  assert.deepEqual(
    (await receiver.records(segmentRecords - 10)).map(({ value }) => offsetIn(value)),
    range(10, segmentRecords),
  );
  for (const command of commands) {
    await until(() => command.stdout().split("\n").length > segmentRecords);
    command.kill("SIGINT");
    const lines = (await command.ended).stdout.toString().match(/\d+\.+$/gm);
    assert.deepEqual(lines?.map(offsetIn), whole);
  }
});
