/** A restored log begins at the end of its uploads, so only the archive knows the digest of its first offset. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { all } from "../client/support/all.ts";
import { backupScene, runOk } from "../support/backups.ts";
import { MemoryBucket } from "../support/memory-bucket.ts";
import { startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { archiveArgs, at, fill, holdDownloads, readOffsets } from "./support/archived-streams.ts";

const { newPath, running } = backupScene();
const options = { timeout: 120_000 };
const live = { stream: "live", start: at(0), endOffset: 1n };
const bucket = await MemoryBucket.start();

async function start(data: string) {
  // The memory is enough for one read at a time.
  const args = [...archiveArgs(bucket.place), "--answers-max-bytes", "1MiB"];
  const node = await startNode({ data, program: bucket.program(), args });
  running.push(node);
  return { node, client: connect(node.url).services };
}

/** A restored node whose downloads hang. The stream "s" has 150 records, which are all archived if it is closed. */
async function restored({ isClosed }: { isClosed: boolean }) {
  bucket.objects.clear();
  const original = await start(newPath());
  const { streams } = original.client;
  const settings = { segmentMaxBytes: isClosed ? 1n << 22n : 1n << 20n, localRetentionBytes: 1n << 30n };
  await streams.createStream({ name: "s", settings });
  const receipts = await fill(original.client, "s", 0, 150);
  if (isClosed) await streams.closeStream({ name: "s" });
  await until(async () => Boolean((await streams.getStream({ name: "s" })).stream?.archive?.endOffset));
  await runOk(original.node.url, ["backup", bucket.place], bucket.program());
  await original.node.end("SIGTERM");
  const data = newPath();
  await runOk("", ["restore", bucket.place, data], bucket.program());
  const release = holdDownloads(bucket);
  const { client } = await start(data);
  const border = Number((await client.streams.getStream({ name: "s" })).stream?.archive?.localStart);
  assert.ok(border > 0 && isClosed === (border === 150));
  await fill(client, "live", 0, 1);
  const position = { stream: "s", start: at(border), previousDigest: receipts[border / 10 - 1]?.digest };
  return { client, border, position, release };
}

test("a closed stream ends only after its check, and the tail's other streams don't wait", options, async () => {
  const { client, position, release } = await restored({ isClosed: true });
  const follow = (previousDigest: Uint8Array | undefined) => {
    const ends: number[] = [];
    const streams = [{ ...position, previousDigest }, live];
    const run = async () => {
      for await (const { stream, frame } of client.log.tail({ streams })) if (frame.case === "end") ends.push(stream);
    };
    return { ends, outcome: run().then(() => "ended", String) };
  };
  const [own, foreign] = [follow(position.previousDigest), follow(new Uint8Array(32))];
  await until(() => own.ends.length > 0 && foreign.ends.length > 0);
  release();
  assert.match(await foreign.outcome, /different record/);
  assert.deepEqual([await own.outcome, own.ends, foreign.ends], ["ended", [1, 0], [1]]);
});

test("readers at a restored border wait for a slow bucket, and delay no others", options, async () => {
  const { client, border, position, release } = await restored({ isClosed: false });
  const own = { ...position, endOffset: 150n };
  const foreign = { ...own, previousDigest: new Uint8Array(32) };
  const rejected = Promise.allSettled([client.log.read(foreign), all(client.log.tail({ streams: [foreign] }))]);
  const reads = Promise.all([1, 2, 3, 4].map(() => client.log.read(own)));
  const asked = client.log.read({ ...own, endOffset: BigInt(border), previousDigest: new Uint8Array(0) });
  const order: (number | string)[] = [];
  let heartbeats = 0;
  for await (const { stream, frame } of client.log.tail({ streams: [own, live], heartbeatMs: 100 })) {
    if (frame.case === "batch") order.push(stream);
    if (frame.case !== "heartbeat" || ++heartbeats !== 30) continue;
    assert.equal((await readOffsets(client, "s", border)).length, 150 - border);
    order.push("released");
    release();
  }
  assert.deepEqual([...new Set(order)], [1, "released", 0]);
  for (const { nextOffset, unchecked } of await reads) assert.deepEqual([nextOffset, unchecked], [150n, undefined]);
  assert.deepEqual((await asked).digest, own.previousDigest);
  for (const result of await rejected) assert.match(String("reason" in result && result.reason), /different record/);
});

test("a new tail at a restored border gets the local records without the bucket", options, async () => {
  const { client, position, release } = await restored({ isClosed: false });
  const streams = [{ ...position, previousDigest: new Uint8Array(0), endOffset: 150n }];
  const frames = await all(client.log.tail({ streams }, { timeoutMs: 20_000 })).finally(release);
  const last = frames.at(-1)?.frame;
  assert.equal(last?.case === "end" && last.value.nextOffset, 150n);
});
