/** The offline tools and receipts, for a stream whose first records have left the disk. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, test } from "node:test";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { fillStream } from "../cluster/support/stored-batches.ts";
import { backupScene, filesIn, fillArchived, run, runOk, valuesOf } from "../support/backups.ts";
import { until } from "../support/until.ts";
import { segmentsOf } from "./folders.ts";

const { newPath, start, startWithArchive } = backupScene();
const stopped = newPath();
const receipts = newPath();
let values: string[];

before(async () => {
  const node = await startWithArchive(path.join(stopped, "store"), path.join(stopped, "data"));
  const input = newPath();
  fs.writeFileSync(input, "record\n");
  await node.client.services.streams.createStream({ name: "s", settings: { segmentMaxBytes: 1n << 20n } });
  const append = async () => fs.appendFileSync(receipts, await runOk(node.url, ["append", "s", input, "--json"]));
  await append();
  await fillArchived(node.client, "s", 13);
  await append();
  values = await valuesOf(node.client, "s");
  await node.end("SIGTERM");
});

/** Offsets 0 to 12 are archived, and 0 to 8 have left the disk. */
function copyOfNode() {
  const folder = newPath();
  fs.cpSync(stopped, folder, { recursive: true });
  const data = path.join(folder, "data");
  const segments = filesIn(path.join(data, "groups")).filter((file) => /groups\/[1-9].*\.log$/.test(file));
  return { data, archive: path.join(folder, "store"), segments: segments.sort() };
}

test("verify and inspect know that evicted records are archived", async () => {
  const { data } = copyOfNode();
  assert.match(await runOk("", ["verify", data]), /^intact: /);
  const { base, logStart, archive, kinds } = JSON.parse(await runOk("", ["inspect", data, "--stream", "s", "--json"]));
  assert.deepEqual([base.offset, logStart, archive.firstOffset, archive.endOffset], [9, 0, 0, 13]);
  assert.ok(kinds.archived > 0);
});

test("after repair --alone, twice, the new cluster reads the archive and can adopt it", async () => {
  const { data, archive } = copyOfNode();
  for (const _ of [1, 2]) assert.match(await runOk("", ["repair", data, "--alone"]), /the new cluster only reads it/);
  const node = await startWithArchive(archive, data);
  assert.deepEqual(await valuesOf(node.client, "s"), values);
  await runOk(node.url, ["archive", "adopt"]);
});

test("a repair warns if it drops the list of archived records", async () => {
  const { data, segments } = copyOfNode();
  fs.truncateSync(segments.at(-1) ?? "", 100_000);
  const { stdout } = await run("", ["repair", data]);
  assert.match(stdout, /doesn't list offsets 0 to 8\. If they are archived, they become unreachable/);
});

test("after a repair has shortened the list, the node lists the archived records again", async () => {
  const { data, archive } = copyOfNode();
  const node = await startWithArchive(archive, data);
  await fillArchived(node.client, "s", 8);
  const { id, archive: part } = (await node.client.services.streams.getStream({ name: "s" })).stream ?? assert.fail();
  const evicted = (await valuesOf(node.client, "s")).slice(0, Number(part?.localStart));
  await node.end("SIGTERM");
  fs.truncateSync(path.join(data, segmentsOf(data, Number(id))[0] ?? ""), 100_000);
  assert.match(await runOk("", ["repair", data, "--accept-loss"]), /doesn't list offsets/);
  const { client } = await startWithArchive(archive, data);
  const archivedEnd = async () => (await client.services.streams.getStream({ name: "s" })).stream?.archive?.endOffset;
  await until(async () => Number(await archivedEnd()) >= evicted.length);
  assert.deepEqual(await valuesOf(client, "s"), evicted);
});

test("a repair names the offsets before the disk's first segment if the whole journal is gone", async () => {
  const { data } = copyOfNode();
  fs.rmSync(path.join(data, "journal"), { recursive: true });
  assert.match((await run("", ["repair", data])).stdout, /stream "s".*offsets 0 to 8 /);
});

test("the only voter of a cluster serves a stream that has lost its trim, without an append", async () => {
  const { data, archive } = copyOfNode();
  const [port] = await freePorts("127.0.0.1", 1);
  const serve = () => start(data, ["--archive", archive, "--peer-listen", `127.0.0.1:${port}`]);
  const first = await serve();
  const id = await fillStream(first.url, "trimmed");
  await runOk(first.url, ["streams", "trim", "trimmed", "5"]);
  await until(() => segmentsOf(data, id).length === 2);
  await first.end("SIGTERM");
  fs.rmSync(path.join(data, segmentsOf(data, id)[1] ?? ""));
  await runOk("", ["repair", data, "--accept-loss"]);
  const response = await fetch(`${(await serve()).url}/v1/streams/trimmed/records`);
  await response.arrayBuffer();
  assert.equal(response.status, 200);
});

test("a repair doesn't call a missing segment lost if the archive has it", async () => {
  const { data, archive, segments } = copyOfNode();
  fs.rmSync(segments[0] ?? "");
  fs.rmSync(path.join(data, "journal/1"), { force: true });
  const journal = path.join(data, "journal/0");
  fs.writeFileSync(journal, fs.readFileSync(journal).fill(1, 4096 + 100, 4096 + 101));
  const { stdout } = await run("", ["repair", data]);
  assert.match(stdout, /Earlier records are in the archive.*offsets 9 to 12 are in the archive/s);
  await runOk("", ["repair", data, "--accept-loss"]);
  assert.deepEqual(await valuesOf((await startWithArchive(archive, data)).client, "s"), values);
});

test("receipts are verified through the archive, and with --from without it", async () => {
  const { data, archive } = copyOfNode();
  const node = await startWithArchive(archive, data);
  assert.equal(
    (await runOk(node.url, ["verify", "s", "--receipt", receipts])).match(/^proven.* batches 0 to/gm)?.length,
    2,
  );
  await node.end("SIGTERM");
  for (const file of filesIn(archive)) if (/archive\/\d/.test(file)) fs.rmSync(file);
  const { url } = await startWithArchive(archive, data);
  const { stdout } = await run(url, ["verify", "s", "--receipt", receipts, "--from", "14"]);
  assert.match(stdout, /^not proven: .* before --from 14\nproven: .* starting with the digest of batch \d+: .*\n$/);
});
