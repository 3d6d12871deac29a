/** The archive of streams whose groups may be dormant, in a cluster of real processes. */
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { withClient } from "../../../src/cli/common/connection.ts";
import type { NodeClient } from "../../../src/client/index.ts";
import {
  archiveArgs,
  fill,
  range,
  readOffsets,
  segmentRecords,
  untilEvicted,
} from "../../archive/support/archived-streams.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { useManyStreams } from "../../support/many-streams.ts";
import { MemoryBucket } from "../../support/memory-bucket.ts";
import { metricAt, untilMetric, voters } from "../support/dormancy.ts";

const folder = temporaryFolder();
const options = { timeout: 180_000 };
/** Longer than a leader stays awake without work. */
const slowUploadMs = 12_000;
const whole = range(0, segmentRecords);

const bucket = await MemoryBucket.start();
const cluster = await startCluster({
  nodes: voters,
  folder,
  program: bucket.program(),
  args: archiveArgs(bucket.place),
});
after(() => cluster.close());
await useManyStreams(cluster.urls);

function on<T>(id: string, call: (client: NodeClient) => Promise<T>): Promise<T> {
  return withClient(cluster.node(id).url, call);
}

async function elections(): Promise<number> {
  const counts = await Promise.all(voters.map((id) => metricAt(cluster.node(id), "tailrace_elections_won_total")));
  return counts.reduce((sum, count) => sum + count);
}

test("a dormant stream is woken for its upload, however slow, and then sleeps for good", options, async () => {
  const localRetentionAgeS = 12n;
  await on("a", async (client) => {
    await client.streams.createStream({ name: "idle", settings: { localRetentionAgeS } });
    await fill(client, "idle");
  });
  const isUpload = (line: string) => /^PUT archive\/\d/.test(line);
  bucket.before = ({ line }) => (isUpload(line) ? delay(slowUploadMs) : undefined);
  await cluster.restart();
  const before = await elections();

  for (const id of voters) await on(id, (client) => untilEvicted(client, "idle"));
  for (const id of voters) await untilMetric(cluster.node(id), "tailrace_groups_dormant", 1);
  const settled = { elections: await elections(), requests: bucket.requests.length };
  assert.ok(settled.elections - before <= 2, `${settled.elections - before} elections`);
  assert.equal(bucket.requests.filter(({ line }) => isUpload(line)).length, 1);
  // Three rounds of retention.
  await delay(3_000);
  assert.equal(bucket.requests.length, settled.requests);
  for (const id of voters) assert.deepEqual(await on(id, (client) => readOffsets(client, "idle")), whole);
  assert.equal(await elections(), settled.elections);
});

test("a closed stream is read from the archive after a restart, also without a majority", options, async () => {
  bucket.before = () => {};
  await on("a", async (client) => {
    await client.streams.createStream({ name: "closed", settings: { localRetentionAgeS: 1n } });
    await fill(client, "closed");
    await client.streams.closeStream({ name: "closed" });
  });
  for (const id of voters) await on(id, (client) => untilEvicted(client, "closed"));
  await cluster.restart();
  await cluster.end("SIGKILL", ["b", "c"]);
  assert.deepEqual(await on("a", (client) => readOffsets(client, "closed")), whole);
});
