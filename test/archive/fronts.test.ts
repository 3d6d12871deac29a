/** An archived stream reads like one that never left the disk, on every front of a real node. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, test } from "node:test";
import type { JsonObject, MessageInitShape } from "@bufbuild/protobuf";
import { connectTo } from "../../src/cli/common/connection.ts";
import { toRequestError } from "../../src/client/index.ts";
import { formatOffset } from "../../src/server/front/durable-streams/offsets.ts";
import { type AppendResponse, Form, type ReadRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { all } from "../client/support/all.ts";
import { allCallers } from "../protocols/support/callers.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { EventReader } from "../support/events.ts";
import { MemoryBucket } from "../support/memory-bucket.ts";
import { startNode } from "../support/node-process.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import {
  archiveArgs,
  at,
  evict,
  fill,
  offsetIn,
  range,
  readOffsets,
  segmentRecords,
  storedBatches,
  textOf,
  untilEvicted,
} from "./support/archived-streams.ts";

const folder = temporaryFolder();
const options = { timeout: 120_000 };
/** The stream "cold" has two pieces and a local part. The stream "twin" has the same records on the disk. */
const [second, base, end] = [segmentRecords, 2 * segmentRecords, 2 * segmentRecords + 20];

const receipts: AppendResponse[] = [];

const bucket = await MemoryBucket.start();
const args = [...archiveArgs(bucket.place), ...pushArgs(folder)];
const node = await startNode({ data: path.join(folder, "data"), program: bucket.program(), args });
const connection = connectTo(node.url);
const { client } = connection;
receipts.push(...(await fill(client, "cold")));
const responsesFromDisk = await cachedResponses();
await evict(client, "cold");
const listedWhileEvicted = await client.streams.listStreams({ previewBytes: 10 });
receipts.push(...(await fill(client, "cold", second)));
await evict(client, "cold");
receipts.push(...(await fill(client, "cold", base, end)));
await fill(client, "twin", 0, end);

after(async () => {
  connection.close();
  assert.equal(await node.end("SIGTERM"), 0, node.output());
});

async function cachedResponses(): Promise<unknown> {
  const responses = ["text", "ndjson"].map(async (format) => {
    const query = `from=3&end=25&format=${format}&stream_id=${receiptAt(0).streamId}`;
    const response = await fetch(`${node.url}/v1/streams/cold/records?${query}`);
    const [etag, cacheControl] = ["etag", "cache-control"].map((name) => response.headers.get(name));
    assert.ok(etag && cacheControl?.includes("immutable"));
    return { etag, cacheControl, body: await response.text() };
  });
  return await Promise.all(responses);
}

function receiptAt(offset: number): AppendResponse {
  const receipt = receipts.find(({ nextOffset }) => Number(nextOffset) > offset);
  assert.ok(receipt);
  return receipt;
}

test("listings, descriptions, lags and metrics don't call the bucket", options, async () => {
  const { streams, consumers } = client;
  bucket.requests.length = 0;
  const { stream } = await streams.getStream({ name: "cold" });
  assert.deepEqual([stream?.logStart, stream?.archive?.localStart], [0n, BigInt(base)]);
  assert.deepEqual(stream?.firstAppendTime, receiptAt(0).appendTime);
  await streams.listStreams({ previewBytes: 10 });
  for await (const _ of streams.watch({})) break;
  await consumers.setGroup({ stream: "cold", group: "idle" });
  await consumers.setCursor({ stream: "cold", cursor: "idle", offset: 5n });
  assert.equal((await consumers.listGroups({})).groups[0]?.lag, BigInt(end));
  assert.equal((await consumers.listCursors({})).cursors[0]?.lag, BigInt(end - 5));
  await client.cluster.getServers({});
  for (const url of ["/metrics", "/readyz", "/v1/streams"]) await (await fetch(node.url + url)).arrayBuffer();
  for (const url of ["/v1/stream/cold", "/v1/streams/cold"]) await fetch(node.url + url, { method: "HEAD" });
  const local = { stream: "cold", start: at(base), previousDigest: receiptAt(base - 1).digest };
  assert.equal((await client.log.read(local)).nextOffset, BigInt(end));
  assert.deepEqual(bucket.requests, []);
});

test("a list previews a last record only if it is on the disk", options, async () => {
  const pages = [listedWhileEvicted, await client.streams.listStreams({ prefix: "cold", previewBytes: 10 })];
  const previews = pages.flatMap(({ streams }) =>
    streams.map(({ preview }) => preview && Buffer.from(preview).toString()),
  );
  assert.deepEqual(previews, [undefined, textOf(end - 1).slice(0, 10)]);
});

test("Read and Tail return the same records by every protocol, in both forms", options, async () => {
  const contentOf = ({ startOffset, recordCount, skip, take, records, payload }: JsonObject) => [
    startOffset,
    recordCount,
    skip,
    take,
    records,
    payload,
  ];
  for (const caller of allCallers(node.url)) {
    const read = async (stream: string, form: string, from: number) => {
      const batches: JsonObject[] = [];
      const endOffset = `${from + 20}`;
      for (let offset = `${from}`; offset !== endOffset;) {
        const { answers, error } = await caller.call("LogService/Read", { stream, form, start: { offset }, endOffset });
        assert.equal(error, undefined);
        batches.push(...((answers[0]?.["batches"] ?? []) as JsonObject[]));
        offset = `${answers[0]?.["nextOffset"]}`;
      }
      const streams = [{ stream, start: { offset: `${from}` }, endOffset }];
      const { answers } = await caller.call("LogService/Tail", { streams, form });
      const tailed = answers.flatMap(({ batch }) => (batch ? [batch as JsonObject] : []));
      assert.deepEqual([batches.length, tailed.length], [3, 3], caller.name);
      return [...batches, ...tailed].map(contentOf);
    };
    for (const [form, from] of [["FORM_UNSPECIFIED", second - 5] as const, ["FORM_PAYLOAD", base - 5] as const])
      assert.deepEqual(await read("cold", form, from), await read("twin", form, from), caller.name);
    caller.close();
  }
});

test("stored batches form one chain, and a read by offset begins with its control batches", options, async () => {
  const batches = await all(storedBatches(client, "cold"));
  assert.deepEqual(
    batches.filter(({ recordCount }) => recordCount > 0).map(({ digest }) => Buffer.from(digest)),
    receipts.map(({ digest }) => Buffer.from(digest)),
  );
  for (const offset of [0, 5, second - 1, second, second + 10, base - 1, base, base + 10]) {
    const expected = batches.filter(
      ({ startOffset, recordCount }) =>
        startOffset <= offset && (startOffset === BigInt(offset) || Number(startOffset) + recordCount > offset),
    );
    const start = { stream: "cold", start: at(offset), endOffset: BigInt(offset + 1) };
    const read = await client.log.read({ ...start, form: Form.STORED });
    assert.equal(read.batches[0]?.index, expected[0]?.index, `from ${offset}`);
    const frames = await all(client.log.tail({ streams: [start], form: Form.STORED }));
    assert.deepEqual(
      frames.flatMap(({ frame }) => (frame.case === "batch" ? frame.value.index : [])),
      expected.map(({ index }) => index),
    );
  }
});

test("a read starts at the beginning, at a time or before the end, and checks its digest", options, async () => {
  const { log } = client;
  const firstOf = async (request: Pick<MessageInitShape<typeof ReadRequestSchema>, "start" | "previousDigest">) =>
    offsetIn((await log.read({ ...request, stream: "cold", maxRecords: 1 })).batches[0]?.records[0]?.value);
  assert.equal(await firstOf({ start: { at: { case: "earliest", value: true } } }), 0);
  assert.equal(await firstOf({ start: { at: { case: "beforeEnd", value: BigInt(end - 7) } } }), 7);
  for (const offset of [10, second - 10, second, base - 10, base, base + 10]) {
    const { appendTime: value } = receiptAt(offset);
    assert.ok(value);
    assert.equal(await firstOf({ start: { at: { case: "appendTime", value } } }), offset);
    assert.equal(await firstOf({ start: at(offset), previousDigest: receiptAt(offset - 1).digest }), offset);
  }
  for (const offset of [10, second, base]) {
    const changed = firstOf({ start: at(offset), previousDigest: receiptAt(offset).digest });
    await assert.rejects(changed, (error) => toRequestError(error).reason === "HISTORY_CHANGED");
  }
});

test("REST pages through the whole stream, and keeps its entity tags", options, async () => {
  assert.deepEqual(await cachedResponses(), responsesFromDisk);
  let text = "";
  for (let url = new URL("/v1/streams/cold/records?format=text&from=0", node.url); ;) {
    const response = await fetch(url);
    text += await response.text();
    if (response.headers.get("tailrace-next-offset") === `${end}`) break;
    url = new URL(/<(.*)>/.exec(response.headers.get("link") ?? "")?.[1] ?? "", url);
  }
  assert.deepEqual(text.trimEnd().split("\n").map(offsetIn), range(0, end));
});

test("Server-Sent Events cover the whole stream, and resume at an archived id", options, async () => {
  const url = `${node.url}/v1/streams/cold/records?from=0&end=${end}&values=text`;
  const whole = await EventReader.open(url);
  await whole.ended;
  assert.deepEqual((whole.values as string[]).map(offsetIn), range(0, end));
  const resumed = await EventReader.open(url, { "last-event-id": whole.of("message")[second - 1]?.id ?? "" });
  await resumed.ended;
  assert.deepEqual((resumed.values as string[]).map(offsetIn), range(second, end));
});

test("Durable Streams catches up and polls as on the twin", options, async () => {
  const get = async (stream: string, query: string) => {
    const response = await fetch(`${node.url}/v1/stream/${stream}?${query}`);
    const names = ["stream-next-offset", "stream-up-to-date", "cache-control", "content-length"];
    return { headers: names.map((name) => response.headers.get(name)), body: await response.text() };
  };
  for (const query of ["offset=-1", `offset=${formatOffset(second + 5)}`])
    assert.deepEqual(await get("cold", query), await get("twin", query));
  const { body } = await get("cold", `offset=${formatOffset(second - 5)}&live=long-poll`);
  assert.ok(body.startsWith(textOf(second - 5)));
});

test("a group gets each record once", options, async () => {
  const { consumers } = client;
  const group = { stream: "cold", group: "workers" };
  const received: [number, number][] = [];
  while (received.length < end) {
    const { records, leaseId } = await consumers.receiveRecords(group);
    received.push(...records.map(({ record, deliveries }): [number, number] => [offsetIn(record?.value), deliveries]));
    await consumers.acknowledgeRecords({ ...group, leaseId, offsets: records.map(({ offset }) => offset) });
  }
  assert.deepEqual(
    received,
    range(0, end).map((offset) => [offset, 1]),
  );
});

test("a subscription begins at an archived time, and a replay goes further back", options, async () => {
  const { push } = client;
  await using receiver = await startPushReceiver();
  const delivered = async (count: number) => {
    const offsets = (await receiver.records(count)).map(({ value }) => offsetIn(value));
    receiver.requests.length = 0;
    return offsets.sort((a, b) => a - b);
  };
  const { url, secret } = receiver;
  const from = receiptAt(base - 20).appendTime;
  await push.setSubscription({ name: "hook", streams: "cold", url, secret, batch: 20, from });
  assert.deepEqual(await delivered(end - base + 20), range(base - 20, end));
  await push.replaySubscription({ name: "hook", from: receiptAt(10).appendTime });
  assert.deepEqual(await delivered(end - 10), range(10, end));
  await push.deleteSubscription({ name: "hook" });
});

test("a fork copies archived records, and inherits the local retention", options, async () => {
  await client.streams.forkStream({ name: "part", source: "cold", endOffset: BigInt(second + 5) });
  assert.deepEqual(await readOffsets(client, "part"), range(0, second + 5));
  await client.streams.updateStream({ name: "cold", settings: { localRetentionAgeS: 1n } });
  await client.streams.forkStream({ name: "whole", source: "cold" });
  await untilEvicted(client, "whole", segmentRecords);
  await client.streams.deleteStream({ name: "cold" });
  assert.deepEqual(await readOffsets(client, "whole"), range(0, end));
});
