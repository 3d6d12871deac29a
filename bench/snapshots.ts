/**
 * `npm run bench -- snapshots`: the time and the bytes that it takes to open a long stream, and the cost of snapshots for
 * the disk and for a wake. bench/README.md describes the loads.
 * @module
 */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import * as fs from "node:fs";
import * as http from "node:http";
import * as path from "node:path";
import { connect, json, latestByKey, type Stream } from "../src/client/index.ts";
import { callRpc, untilMetric } from "../test/cluster/support/dormancy.ts";
import { type Cluster, startCluster } from "../test/support/cluster.ts";
import { listen } from "../test/support/faulty-link.ts";
import { useManyStreams } from "../test/support/many-streams.ts";
import { seeded } from "../test/support/seeded.ts";
import { chosen } from "./chosen.ts";
import { oneNode, threeNodes } from "./cluster/setups.ts";
import { alternate } from "./peers/compare.ts";
import { median } from "./peers/report.ts";

interface Row {
  readonly id: number;
  readonly title: string;
  readonly status: string;
  readonly votes: number;
  readonly updated: number;
}

const codec = json<Row>();
const table = latestByKey(codec);
const random = seeded(1, 0);
const mebibyte = 1 << 20;
/** A state of this many rows has 100 KB. */
const documentRows = 900;
const saveEvery = 1_000;
/** Updates after the last snapshot. */
const unsaved = 100;

const allLoads = {
  open: { setup: oneNode, measure: measureOpens },
  table: { setup: oneNode, measure: measureTable },
  disk: { setup: oneNode, measure: measureDisk },
  wake: { setup: threeNodes, measure: measureWakes },
};

/** Prints a table. */
export async function benchSnapshots(parent: string, loads: readonly string[] | undefined): Promise<void> {
  console.log("| | |\n|---|---|");
  for (const { setup, measure } of chosen("loads", allLoads, loads)) {
    const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
    try {
      await using cluster = await startCluster({ ...setup, folder });
      await measure(cluster);
    } finally {
      fs.rmSync(folder, { recursive: true });
    }
  }
}

async function measureOpens({ urls }: Cluster): Promise<void> {
  await using client = connect(urls);
  const subjects = [];
  for (const updates of [1_000, 1_000_000]) {
    const name = `document-${updates}`;
    const stream = client.stream(name, { codec });
    for (let from = 0; from < updates; from += saveEvery) {
      await update(stream, { rows: documentRows, from, count: saveEvery - unsaved });
      await save(stream);
      await update(stream, { rows: documentRows, from: from + saveEvery - unsaved, count: unsaved });
    }
    subjects.push({ run: () => timed(() => open(urls, name, updates)) });
  }
  const sides = await alternate(subjects, { rounds: 200, seconds: 0 });
  const [short = 0, long = 0] = sides.map(({ results }) => median(results));
  const { snapshot } = (await client.stream("document-1000000").describe()) ?? {};
  print(
    `open ${size(snapshot?.sizeBytes ?? 0)} after a thousand updates, and a million`,
    `${short.toFixed(1)}, ${long.toFixed(1)} ms`,
  );
  print("their ratio (goal: 2 at most)", (long / short).toFixed(2));
}

async function measureTable(cluster: Cluster): Promise<void> {
  const [rows, changes, { url }] = [501, 300_000, cluster.node(0)];
  await using client = connect(url);
  const stream = client.stream("table", { codec });
  const load = async (encoding: string) =>
    size(await responseBytes(url, encoding, (proxy) => open([proxy], "table", changes)));
  await update(stream, { rows, from: 0, count: changes - unsaved });
  const folded = (await stream.fold(table).next()).value;
  assert.ok(folded);
  await update(stream, { rows, from: changes - unsaved, count: unsaved });
  print("replay 300,000 changes of 501 rows: plain, compressed", `${await load("identity")}, ${await load("gzip")}`);
  await stream.saveSnapshot(folded.state, { position: folded.position, codec: table.codec });
  print("the same from a snapshot", `${await load("identity")}, ${await load("gzip")}`);
}

async function measureDisk(cluster: Cluster): Promise<void> {
  const { url, data } = cluster.node(0);
  await using client = connect(url);
  for (const [snapshotBytes, recordBytes] of [
    [100_000, 100_000],
    [mebibyte, 1_000],
    [3 * mebibyte, 500_000],
  ] as const) {
    const name = `disk-${snapshotBytes}`;
    const stream = client.stream(name);
    let [peakBytes, peakFileBytes] = [0, 0];
    for (let offset = 1n; offset <= 60n; offset++) {
      await stream.append(randomBytes(recordBytes));
      const { previousOffset, streamId } = await client.services.streams.setSnapshot({
        name,
        offset,
        value: randomBytes(snapshotBytes),
      });
      await stream.trim(Number(previousOffset));
      peakBytes = Math.max(peakBytes, (await stream.describe())?.storedBytes ?? 0);
      peakFileBytes = Math.max(peakFileBytes, bytesIn(path.join(data, "groups", `${streamId}`)));
    }
    const goalBytes = 3 * snapshotBytes + 2 * recordBytes + 2 * mebibyte;
    print(
      `files and stored bytes, with a snapshot of ${size(snapshotBytes)} after every ${size(recordBytes)} (goal: ${size(goalBytes)})`,
      `${size(peakFileBytes)}, ${size(peakBytes)}`,
    );
  }
}

async function measureWakes(cluster: Cluster): Promise<void> {
  await useManyStreams(cluster.urls);
  const names = ["warm-up", "plain", "saved"];
  const append = (stream: string) => callRpc(cluster.node(0), "LogService/Append", { stream, records: [{}] });
  for (const name of names) await append(name);
  await using client = connect(cluster.urls);
  const value = randomBytes(mebibyte);
  for (let offset = 1n; offset <= 1_000n; offset++) {
    await client.services.streams.setSnapshot({ name: "saved", offset, value });
    await append("saved");
  }
  const [plain, saved]: [number[], number[]] = [[], []];
  for (let round = 0; round < 5; round++) {
    await cluster.restart();
    for (const node of cluster.nodes) await untilMetric(node, "tailrace_groups_dormant", names.length);
    await append("warm-up");
    plain.push(await timed(() => append("plain")));
    saved.push(await timed(() => append("saved")));
  }
  print(
    "wake without snapshots, and with 1,000 of 1 MiB (goal: 200 ms)",
    `${median(plain).toFixed(0)}, ${median(saved).toFixed(0)} ms`,
  );
}

/** Appends the changes from offset `from` on. The first ones create the rows. */
async function update(stream: Stream<Row>, { rows, from, count }: { rows: number; from: number; count: number }) {
  for (let start = from; start < from + count; start += saveEvery) {
    const records = Array.from({ length: Math.min(saveEvery, from + count - start) }, (_, at) => {
      const id = start + at < rows ? start + at : random.between(0, rows - 1);
      const status = random.between(0, 1) ? "open" : "done";
      const value = {
        id,
        title: `The title of row number ${id}`,
        status,
        votes: random.between(0, 99),
        updated: 1.8e12 + start + at,
      };
      return { key: `row-${id}`, value };
    });
    await stream.appendAll(records);
  }
}

async function save(stream: Stream<Row>): Promise<void> {
  for await (const { state, position } of stream.fold(table))
    await stream.saveSnapshot(state, { position, codec: table.codec });
}

/** Folds a stream with a new client, as a page does. */
async function open(urls: string[], name: string, updates: number): Promise<void> {
  await using client = connect(urls, { picker: "configured" });
  for await (const { nextOffset } of client.stream(name, { codec }).fold(table)) assert.equal(nextOffset, updates);
}

/** The bytes of the response bodies that `work` gets through a proxy, which asks for one encoding. */
async function responseBytes(url: string, encoding: string, work: (proxy: string) => Promise<void>): Promise<number> {
  let bytes = 0;
  const proxy = http.createServer((request, response) => {
    const options = { method: request.method, headers: { ...request.headers, "accept-encoding": encoding } };
    const forwarded = http.request(`${url}${request.url}`, options, (answer) => {
      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
      answer.on("data", (chunk: Buffer) => {
        bytes += chunk.length;
      });
    });
    request.pipe(forwarded);
  });
  await work(await listen(proxy)).finally(() => proxy.close());
  return bytes;
}

function bytesIn(folder: string): number {
  const names = fs.existsSync(folder) ? fs.readdirSync(folder, { recursive: true, encoding: "utf8" }) : [];
  return names.reduce(
    (bytes, name) => bytes + (fs.statSync(path.join(folder, name), { throwIfNoEntry: false })?.size ?? 0),
    0,
  );
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const beginMs = performance.now();
  await work();
  return performance.now() - beginMs;
}

function size(bytes: number): string {
  return bytes < 1e6 ? `${(bytes / 1e3).toFixed(0)} KB` : `${(bytes / 1e6).toFixed(1)} MB`;
}

function print(what: string, figure: string): void {
  console.log(`| ${what} | ${figure} |`);
}
