/** Every node of a cluster serves a stream's whole history, whatever it has of the stream. */
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { type NodeClient, toRequestError } from "../../../src/client/index.ts";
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
  storedBatches,
  untilEvicted,
} from "../../archive/support/archived-streams.ts";
import { all } from "../../client/support/all.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { longTest } from "../../support/long.ts";
import { MemoryBucket, rejectWith } from "../../support/memory-bucket.ts";
import { pushArgs } from "../../support/push-node.ts";
import { startPushReceiver } from "../../support/push-receiver.ts";
import { until } from "../../support/until.ts";

const folder = temporaryFolder();
const options = { timeout: 180_000 };
const voters = ["a", "b", "c"];
const [base, end] = [segmentRecords, segmentRecords + 10];

const bucket = await MemoryBucket.start();
const otherArgs = [...pushArgs(folder), "--answers-max-bytes", "1MiB"];
const command = { program: bucket.program(), args: [...archiveArgs(bucket.place), ...otherArgs] };
const cluster = await startCluster({
  nodes: [...voters, { id: "o", region: "there", role: "observer" }],
  folder,
  ...command,
});
const connections = new Map([...voters, "o"].map((id) => [id, connectTo(cluster.node(id).url)]));

after(async () => {
  for (const connection of connections.values()) connection.close();
  await cluster.close();
});

function clientOf(id: string): NodeClient {
  const connection = connections.get(id);
  assert.ok(connection);
  return connection.client;
}

/** Gives a stream an archived and a local part. `stranger` is a voter without a replica, if there is one. */
async function archived(name: string) {
  const client = clientOf("a");
  const receipts = await fill(client, name);
  await evict(client, name);
  receipts.push(...(await fill(client, name, base, end)));
  const { stream } = await client.streams.getStream({ name });
  const stranger = voters.find((id) => !stream?.replicas?.voters.includes(id)) ?? "";
  return { name, receipts, stranger, follower: voters.find((id) => id !== stream?.replicas?.leader) ?? "" };
}

// The nodes get equal numbers of replicas, so that no stream is moved.
for (const name of ["single", "held", "inside", "border", "fifth", "sixth"])
  await clientOf("a").streams.createStream({ name, settings: { replicationFactor: 1n } });
const [single, held, replicated] = await Promise.all([archived("single"), archived("held"), archived("replicated")]);

async function checkReaders(id: string, { name: stream, receipts }: typeof single): Promise<void> {
  const client = clientOf(id);
  const { log, consumers, streams } = client;
  const whole = range(0, end);
  assert.deepEqual(await readOffsets(client, stream), whole);
  assert.equal(
    (await all(storedBatches(client, stream))).filter(({ recordCount }) => recordCount > 0).length,
    end / 10,
  );

  const value = receipts[2]?.appendTime;
  assert.ok(value);
  const start = { at: { case: "appendTime", value } } as const;
  const frames = await all(log.tail({ streams: [{ stream, start, endOffset: BigInt(end) }] }));
  const records = frames.flatMap(({ frame }) => (frame.case === "batch" ? frame.value.records : []));
  assert.deepEqual(
    records.map(({ value }) => offsetIn(value)),
    range(20, end),
  );

  const received = await consumers.receiveRecords({ stream, group: id, maxRecords: 10 });
  assert.deepEqual(
    received.records.map(({ record }) => offsetIn(record?.value)),
    range(0, 10),
  );
  await streams.forkStream({ name: `${stream}-${id}`, source: stream, settings: { replicationFactor: 3n } });
  assert.deepEqual(await readOffsets(client, `${stream}-${id}`), whole);
}

test("a node without a replica serves the whole history", options, async () => {
  await checkReaders(single.stranger, single);
});

test("a node without a replica checks the digests of archived and live positions", options, async () => {
  const { log } = clientOf(single.stranger);
  const open = async (offset: number, previousDigest: Uint8Array | undefined) => {
    for await (const { frame } of log.tail({ streams: [{ stream: "single", start: at(offset), previousDigest }] }))
      return frame.case;
    return undefined;
  };
  // With an open tail, the node follows the stream's end.
  const following = new AbortController();
  const tail = all(log.tail({ streams: [{ stream: "single", start: at(end) }] }, { signal: following.signal }));
  const receipts = [...single.receipts, ...(await fill(clientOf("a"), "single", end, end + 10))];
  for (const offset of [10, base, end + 10, end]) {
    assert.equal(await open(offset, receipts[offset / 10 - 1]?.digest), "heartbeat");
    await assert.rejects(
      open(offset, new Uint8Array(32)),
      (error) => toRequestError(error).reason === "HISTORY_CHANGED",
    );
  }
  following.abort();
  await tail.catch(() => {});
});

test("a node without a replica serves local records while its archived reads wait", options, async () => {
  const client = clientOf(held.stranger);
  const release = holdDownloads(bucket);
  bucket.requests.length = 0;
  let timedOut = 0;
  // A forwarded read waits for ten seconds, and the checks below may take longer.
  const readAgain = () => {
    timedOut += 1;
    return eventually(() => readOffsets(client, "held"));
  };
  const reads = range(0, 30).map(() => readOffsets(client, "held").catch(readAgain));
  await until(() => bucket.requests.some(({ line }) => isDownload(line)));
  const previousDigest = held.receipts[base / 10 - 1]?.digest;
  assert.deepEqual(await readOffsets(client, "held", base), range(base, end));
  assert.equal(timedOut, 0);
  const border = { stream: "held", start: at(base), previousDigest };
  const { nextOffset, unchecked } = await client.log.read(border);
  assert.deepEqual([Number(nextOffset), unchecked], [end, undefined]);
  const foreign = { ...border, previousDigest: new Uint8Array(32) };
  for (const id of voters) {
    const { log } = clientOf(id);
    await assert.rejects(log.read(foreign), /different record/);
    await assert.rejects(all(log.tail({ streams: [{ ...foreign, endOffset: BigInt(end) }] })), /different record/);
  }
  release();
  for (const offsets of await Promise.all(reads)) assert.deepEqual(offsets, range(0, end));
});

test("a node without a replica needs no archive to check the end that it has followed", options, async () => {
  const stream = "fifth";
  const holders = (await clientOf("a").streams.getStream({ name: stream })).stream?.replicas?.voters;
  const client = clientOf(voters.find((id) => !holders?.includes(id)) ?? "");
  await fill(client, stream);
  const tail = all(client.log.tail({ streams: [{ stream, start: at(base), endOffset: BigInt(base + 2) }] }));
  await client.log.read({ stream, start: at(base), waitMs: 500 });
  const [last] = await fill(client, stream, base, base + 1);
  await evict(clientOf(holders?.[0] ?? ""), stream);
  const release = holdDownloads(bucket);
  const border = { stream, start: at(base + 1), endOffset: BigInt(base + 1), previousDigest: last?.digest };
  const [first] = await all(client.log.tail({ streams: [border] })).finally(release);
  assert.ok(first?.frame.case === "heartbeat" && !first.frame.value.unchecked);
  await fill(client, stream, base + 1, base + 2);
  await tail;
});

test("a node without a replica blames the archive if the download of a snapshot hangs", options, async () => {
  const client = clientOf("a");
  const saved = async (name: string, offset: bigint) => {
    await fill(client, name, 0, 100);
    await client.streams.setSnapshot({ name, offset, value: new Uint8Array(60_000) });
    await evict(client, name);
    await fill(client, name, 100, 110);
  };
  await Promise.all([saved("inside", 10n), saved("border", 100n)]);
  const load = () =>
    voters.flatMap((id) => ["inside", "border"].map((name) => clientOf(id).streams.getSnapshot({ name })));
  const release = holdDownloads(bucket);
  const results = await Promise.allSettled(load()).finally(release);
  assert.deepEqual(
    results.map((result) => result.status === "rejected" && toRequestError(result.reason).detail?.needsArchive),
    Array(6).fill(true),
  );
  await until(() => Promise.all(load()).then(Boolean, () => false));
});

test("an observer serves the whole history", options, async () => {
  await untilEvicted(clientOf("o"), "replicated", base);
  await checkReaders("o", replicated);
});

test("a replica whose credentials are rejected lets another node read", options, async () => {
  await cluster.node("o").end("SIGTERM");
  bucket.before = ({ headers }, response) =>
    headers.authorization?.includes("Credential=wrong/") && rejectWith(response, 403, "InvalidAccessKeyId");
  await cluster.node("o").restart({ program: bucket.program(["AWS_ACCESS_KEY_ID=wrong"]) });
  bucket.requests.length = 0;
  // Until it has caught up, the observer doesn't use its own replica.
  await until(async () => {
    assert.deepEqual(await readOffsets(clientOf("o"), "replicated"), range(0, end));
    return bucket.requests.some(({ line, headers }) => isDownload(line) && headers.authorization?.includes("=wrong/"));
  });
});

test("a replica with another location lets another node read", options, async () => {
  const args = [...archiveArgs(`${bucket.place}/other`), ...otherArgs];
  await cluster.node("o").restart({ program: bucket.program(), args });
  await untilEvicted(clientOf("o"), "replicated", base);
  await until(async () => {
    assert.deepEqual(await readOffsets(clientOf("o"), "replicated"), range(0, end));
    return bucket.requests.some(({ line }) => /^GET other\/archive\/\d/.test(line));
  });
});

longTest("a follower that was restarted without an archive lets another node read", options, async () => {
  const id = replicated.follower;
  await untilEvicted(clientOf(id), "replicated", base);
  await cluster.node(id).restart({ args: otherArgs });
  await checkReaders(id, replicated);

  const { cluster: admin, push } = clientOf(id);
  const move = { what: { case: "stream", value: "_consumers" }, to: id } as const;
  await until(async () => (await admin.transferLeadership(move)).failed === 0n);
  await using receiver = await startPushReceiver();
  const { url, secret } = receiver;
  const from = timestampFromMs(1);
  await push.setSubscription({ name: "hook", streams: "replicated", url, secret, from, batch: 20, concurrency: 1 });
  assert.deepEqual(
    (await receiver.records(end)).map(({ value }) => offsetIn(value)),
    range(0, end),
  );
});
