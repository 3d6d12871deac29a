/**
 * The times of docs/reference/erasure.md, on three nodes with a bucket. The nodes' wall clocks are moved ahead, by less
 * than the promised day. The bucket's time is a setting.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { openStore } from "../../../src/archive/open-store.ts";
import type { Store } from "../../../src/archive/store.ts";
import { connectTo } from "../../../src/cli/common/connection.ts";
import type { NodeClient } from "../../../src/client/index.ts";
import { codeOf } from "../../../src/host/system-errors.ts";
import { Consistency } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { archiveArgs, at, evict, segmentRecords } from "../../archive/support/archived-streams.ts";
import { runCli } from "../../support/cli.ts";
import { patientArgs } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { hasS3Server, startS3Server, withVariables } from "../../support/s3-servers.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";

const folder = temporaryFolder();
const hoursFile = path.join(folder, "hours");
const options = { ...unless(hasS3Server("MinIO"), "MinIO is not installed"), timeout: 300_000 };
const markerOf = (user: string) => `marker-of-${user}`;

test("within a day, no file and no object has an erased user's records, and others keep theirs", options, async (t) => {
  const s3 = await startS3Server("MinIO", folder);
  t.after(() => s3.stop());
  const store = openStore(s3.place, { usedBy: "command", environment: s3.environment });
  t.after(() => store.close());
  setHours(0);
  const source = (file: string) => path.join(import.meta.dirname, file);
  const command = [
    process.execPath,
    "--preload",
    source("../support/shifted-clock.ts"),
    source("../../../src/cli/main.ts"),
  ];
  const program = withVariables({ ...s3.environment, SHIFTED_HOURS_FILE: hoursFile }, command);
  const args = [...archiveArgs(s3.place), "--archive-sweep-interval", "1s", ...patientArgs];

  await withCluster({ nodes: 3, program, args }, async (cluster) => {
    const { client, close } = connectTo(cluster.node("a").url);
    t.after(close);
    await Promise.all([write(client, "alice"), write(client, "bob")]);
    const bobs = await readAll(client, "bob");
    const files = () => cluster.nodes.flatMap(({ data }) => filesWith(data, markerOf("alice")));
    const places = cluster.nodes.flatMap(({ data }) => [`${data}/journal/`, `${data}/groups/`]);
    await until(() => places.every((place) => filesWith(place, markerOf("alice")).length > 0));
    assert.notDeepEqual(await objectsWith(store, markerOf("alice")), []);

    // One node misses the erasure.
    await cluster.end("SIGTERM", ["c"]);
    const erased = await runCli(cluster.node("a").url, ["streams", "rm", "--prefix", "users/alice/", "--yes"]);
    assert.equal(erased.code, 0, erased.stderr);
    await client.streams.trimStream({ name: "inbox-alice", logStart: 1n });
    await cluster.start(["c"]);
    await until(async () => (await objectsWith(store, markerOf("alice"))).length === 0);

    setHours(9);
    const left = () => `the marker is in ${files().join(", ")}`;
    const hasPurged = () => cluster.nodes.every(({ output }) => output.includes("Purged deleted records"));
    await until(hasPurged);
    // A log that a purge or retention has shortened no longer begins with its first segment.
    for (const name of ["_consumers", "inbox-alice"]) {
      const { stream } = await client.streams.getStream({ name });
      await until(() => cluster.nodes.every(({ data }) => isShortened(`${data}/groups/${stream?.id}`)), left);
    }
    setHours(18);
    await until(() => files().length === 0, left);

    for (const { url } of cluster.nodes) {
      const other = connectTo(url);
      assert.deepEqual(await readAll(other.client, "bob").finally(other.close), bobs);
    }
    await cluster.end("SIGKILL");
    assert.deepEqual([...files(), ...(await objectsWith(store, markerOf("alice")))], []);
  });
});

function setHours(hours: number): void {
  fs.writeFileSync(`${hoursFile}.new`, String(hours));
  fs.renameSync(`${hoursFile}.new`, hoursFile);
}

/** Puts the user's marker into values, keys, a snapshot, a fork, the archive, and the name of a cursor. */
async function write(client: NodeClient, user: string): Promise<void> {
  const marker = Buffer.from(markerOf(user));
  const own = `users/${user}`;
  let producers = 0;
  const append = (stream: string, count: number, bytes: number) =>
    client.log.append({
      stream,
      // With a producer, the node may retry after an election.
      producer: { id: Buffer.from(String(producers++).padStart(16)) },
      records: Array(count).fill({ key: marker, value: Buffer.alloc(bytes, marker) }),
    });
  await append(`inbox-${user}`, 1, 100);
  await append(`${own}/small`, 3, 100);
  await append(`${own}/large`, 30, 10_000);
  for (let half = 0; half < 2; half++) await append(`${own}/archived`, segmentRecords / 2, 10_000);
  await client.streams.setSnapshot({ name: `${own}/small`, offset: 2n, value: marker });
  await client.streams.forkStream({ name: `${own}/fork`, source: `${own}/small` });
  await client.consumers.commitCursor({ stream: `${own}/small`, cursor: markerOf(user), offset: 1n });
  await evict(client, `${own}/archived`);
}

async function readAll({ log, consumers }: NodeClient, user: string) {
  const values: string[] = [];
  for (const stream of [
    `inbox-${user}`,
    ...["small", "large", "archived", "fork"].map((name) => `users/${user}/${name}`),
  ]) {
    for (let [next, end] = [0n, 1n]; next < end;) {
      const read = await log.read({ stream, start: at(Number(next)), consistency: Consistency.LINEARIZABLE });
      for (const { records } of read.batches)
        values.push(...records.map(({ value }) => Buffer.from(value ?? []).toString()));
      [next, end] = [read.nextOffset, read.highWatermark];
    }
  }
  assert.equal(values.length, 37 + segmentRecords);
  const { cursor } = await consumers.getCursor({ stream: `users/${user}/small`, cursor: markerOf(user) });
  return { values, cursor: cursor?.offset };
}

/** Stored batches are not compressed. */
function filesWith(top: string, marker: string): string[] {
  return filesBelow(top).filter((file) => unlessRemoved(() => fs.readFileSync(file).includes(marker)));
}

function isShortened(group: string): boolean {
  const segments = filesBelow(group).filter((file) => file.endsWith(".log"));
  return segments.length > 0 && !segments.some((file) => /\/0+\.log$/.test(file));
}

function filesBelow(top: string): string[] {
  const entries = unlessRemoved(() => fs.readdirSync(top, { withFileTypes: true })) ?? [];
  return entries.flatMap((entry) =>
    entry.isDirectory() ? filesBelow(path.join(top, entry.name)) : path.join(top, entry.name),
  );
}

function unlessRemoved<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (codeOf(error) !== "ENOENT") throw error;
    return undefined;
  }
}

async function objectsWith(store: Store, marker: string): Promise<string[]> {
  const keys: string[] = [];
  for (const { key } of await store.list(""))
    if (Buffer.from((await store.get(key)) ?? []).includes(marker)) keys.push(key);
  return keys;
}
