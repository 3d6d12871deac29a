/** A standalone node with real S3 servers: it serves no changed object, and deletes what no stream needs. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { openStore } from "../../src/archive/open-store.ts";
import type { Store } from "../../src/archive/store.ts";
import { connectTo } from "../../src/cli/common/connection.ts";
import { type NodeClient, toRequestError } from "../../src/client/index.ts";
import { all } from "../client/support/all.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { hasS3Server, s3ServerNames, startS3Server, withVariables } from "../support/s3-servers.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { archiveArgs, at, evict, fill, range, readOffsets, segmentRecords } from "./support/archived-streams.ts";

const folder = temporaryFolder();

for (const name of s3ServerNames) {
  const options = { ...unless(hasS3Server(name), `${name} is not installed`), timeout: 300_000 };
  test(`${name}: a flipped byte is never served, and deleted records leave the bucket`, options, async (t) => {
    const server = await startS3Server(name, folder);
    t.after(() => server.stop());
    const args = [...archiveArgs(server.place), "--archive-sweep-interval", "1s"];
    const node = await startNode({ data: path.join(folder, name), wrapper: withVariables(server.environment), args });
    t.after(() => node.end("SIGKILL"));
    const { client, close } = connectTo(node.url);
    const store = openStore(server.place, { usedBy: "command", environment: server.environment });
    t.after(() => [close(), store.close()]);
    await Promise.all([flipByte, trim, retain, remove, expire].map((scenario) => scenario(client, store)));
  });
}

/** Archives a stream in `pieces` pieces. Resolves with a function that lists their keys. */
async function archived(client: NodeClient, store: Store, name: string, pieces = 1) {
  for (const piece of range(0, pieces)) {
    await fill(client, name, piece * segmentRecords);
    await evict(client, name);
  }
  const { stream } = await client.streams.getStream({ name });
  return async () => (await store.list(`archive/${stream?.id}/`)).map(({ key }) => key);
}

async function flipByte(client: NodeClient, store: Store): Promise<void> {
  const [key = ""] = await (await archived(client, store, "flipped"))();
  const intact = await store.get(key);
  assert.ok(intact);
  const flipped = intact.map((byte, position) => (position === intact.length - 5_000 ? byte ^ 1 : byte));
  await store.put(key, flipped);
  const failure = await client.log.read({ stream: "flipped", start: at(0), maxRecords: 1 }).catch(toRequestError);
  assert.ok("reason" in failure);
  assert.equal(failure.reason, "NOT_READY");
  assert.match(failure.message, /is corrupt/);
  await store.put(key, intact);
  assert.deepEqual(await readOffsets(client, "flipped"), range(0, segmentRecords));
}

async function trim(client: NodeClient, store: Store): Promise<void> {
  const keys = await archived(client, store, "trimmed", 2);
  assert.equal((await keys()).length, 2);
  const logStart = segmentRecords + 5;
  await client.streams.trimStream({ name: "trimmed", logStart: BigInt(logStart) });
  await until(async () => (await keys()).length === 1);
  assert.deepEqual(await readOffsets(client, "trimmed", logStart), range(logStart, 2 * segmentRecords));
}

async function retain(client: NodeClient, store: Store): Promise<void> {
  const keys = await archived(client, store, "retained", 2);
  await client.streams.updateStream({ name: "retained", settings: { retentionBytes: 1n << 20n } });
  await until(async () => (await keys()).length === 1);
  assert.deepEqual(await readOffsets(client, "retained", segmentRecords), range(segmentRecords, 2 * segmentRecords));
  await client.streams.updateStream({ name: "retained", settings: { retentionAgeS: 1n } });
  await until(async () => (await keys()).length === 0);
}

async function remove(client: NodeClient, store: Store): Promise<void> {
  const keys = await archived(client, store, "deleted");
  assert.equal((await keys()).length, 1);
  await client.streams.deleteStream({ name: "deleted" });
  await until(async () => (await keys()).length === 0);
}

async function expire(client: NodeClient, store: Store): Promise<void> {
  const name = "expired";
  await client.streams.createStream({ name, settings: { idleTtlS: 2n } });
  // An open tail keeps the stream alive.
  const alive = new AbortController();
  const tail = all(client.log.tail({ streams: [{ stream: name, start: at(0) }] }, { signal: alive.signal }));
  const keys = await archived(client, store, name);
  assert.equal((await keys()).length, 1);
  alive.abort();
  await tail.catch(() => {});
  await until(async () => (await keys()).length === 0);
}
