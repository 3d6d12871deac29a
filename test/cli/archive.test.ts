/** `serve --archive`, `tailrace archive` and `doctor`, on a standalone node. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { openStore } from "../../src/archive/open-store.ts";
import { writeOwner } from "../../src/archive/owner.ts";
import { withClient } from "../../src/cli/common/connection.ts";
import { connect } from "../../src/client/index.ts";
import { archiveArgs, archiveSegments, fillSegments, localRetention, piecesIn } from "../support/archived-streams.ts";
import { backupScene, filesIn, flipBit, run, runOk, valuesOf } from "../support/backups.ts";
import { eventually } from "../support/eventually.ts";
import { MemoryBucket, rejectWith } from "../support/memory-bucket.ts";
import { startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";

const options = { timeout: 120_000 };
const { newPath, start, running } = backupScene();
const anyPort = ["--listen", "127.0.0.1:0"];

async function startArchived() {
  const [data, archive] = [newPath(), newPath()];
  const node = await start(data, archiveArgs(archive));
  await fillSegments(node.url, "orders");
  await archiveSegments(node.url, "orders");
  return { node, url: node.url, data, archive };
}

async function noticesAt(url: string): Promise<string[]> {
  const { servers } = await withClient(url, ({ cluster }) => cluster.getServers({}));
  return servers.flatMap(({ notices }) => notices.map(({ kind }) => kind));
}

describe("a node's start", () => {
  test("rejects a bad location, half a key pair, and a folder inside the data folder", options, async () => {
    const data = newPath();
    const serve = (location: string, program?: string[]) =>
      run("", ["serve", "--data", data, ...anyPort, "--archive", location], program);
    const halfKey = (await MemoryBucket.start()).program(["AWS_SECRET_ACCESS_KEY="]);
    for (const [result, why] of [
      [await serve("gs://bucket"), /Cannot keep the archive at gs:\/\/bucket/],
      [await serve("s3://bucket", halfKey), /AWS_SECRET_ACCESS_KEY/],
      [await serve(path.join(data, "archive")), /inside the data folder/],
    ] as const) {
      assert.equal(result.code, 1);
      assert.match(result.stderr, why);
    }
    assert.equal(fs.existsSync(data), false);
  });

  test("with a bucket that hangs, the node is ready, explains itself, and stops at once", options, async () => {
    const bucket = await MemoryBucket.start();
    bucket.before = () => new Promise(() => {});
    const node = await startNode({ data: newPath(), args: archiveArgs(bucket.place), program: bucket.program() });
    running.push(node);
    const [status, created] = await Promise.all([
      run(node.url, ["archive", "status"]),
      run(node.url, ["streams", "create", "orders", "--local-retention-age", "1d"]),
    ]);
    assert.deepEqual([status.code, created.code], [1, 1]);
    assert.match(status.stdout, /^problem on \w+: s3:\/\/bucket has not answered within 3 s/);
    assert.match(created.stderr, /the archive's location can't be read by node \w+/);
    const stoppingMs = performance.now();
    assert.equal(await node.end("SIGTERM"), 0);
    assert.ok(performance.now() - stoppingMs < 9_000);
  });
});

test("a quota or a default warns if archived bytes would escape the quota", options, async () => {
  const { url } = await start(newPath(), archiveArgs(newPath()));
  const warning = async (command: string) => (await run(url, command.split(" "))).stderr;
  const ofDefaults = /"u\/\{sub\}\/\*" doesn't count bytes that are only in the archive, and the defaults/;
  assert.equal(await warning("quotas set u/{sub}/ --bytes 50MB"), "");
  assert.match(await warning("streams defaults set u/al/logs/ --local-retention-age 1d"), ofDefaults);
  assert.match(await warning("quotas set u/{sub}/ --bytes 50MB"), ofDefaults);
  assert.equal(await warning("quotas set u/{sub}/ --bytes 50MB --retention-bytes 10MB"), "");
  assert.equal(await warning("quotas set other/{name} --bytes 50MB"), "");
  await runOk(url, ["streams", "create", "old/a", "--local-retention-age", "1d"]);
  assert.match(await warning("quotas set old/{name} --bytes 50MB"), /If existing streams there have a local retention/);
});

test("without --archive, no request can give a stream a local retention", options, async () => {
  const { url } = await start();
  await withClient(url, async ({ streams, log, cluster }) => {
    const settings = localRetention;
    await streams.createStream({ name: "plain" });
    for (const request of [
      () => streams.createStream({ name: "a", settings }),
      () => streams.updateStream({ name: "plain", settings }),
      () => streams.setDefaults({ prefix: "b/", settings }),
      () => log.append({ stream: "c", records: [{}], settings }),
      () => streams.forkStream({ name: "d", source: "plain", settings }),
    ])
      await assert.rejects(request, /node "\w+" has no archive/);
    assert.deepEqual((await cluster.getServers({})).cluster?.downgrade?.blockedBy, []);
  });
  assert.equal(await runOk(url, ["archive", "status"]), 'no archive: "tailrace serve --archive" gives one\n');
});

test("a slow claim makes the first use fail with an error that may be retried", options, async () => {
  const bucket = await MemoryBucket.start();
  const node = await startNode({ data: newPath(), args: archiveArgs(bucket.place), program: bucket.program() });
  running.push(node);
  const create = () =>
    withClient(node.url, ({ streams }) => streams.createStream({ name: "a", settings: localRetention }));
  const held = bucket.hold(/^PUT .*owner/);
  await assert.rejects(create, { reason: "NOT_READY", message: /has not finished within 3 s/ });
  (await held)();
  await eventually(create);
});

test("the first use is rejected without the right to write, and status says why", options, async () => {
  const bucket = await MemoryBucket.start();
  bucket.before = ({ line }, response) => line.startsWith("PUT") && rejectWith(response, 403, "AccessDenied");
  const node = await startNode({ data: newPath(), args: archiveArgs(bucket.place), program: bucket.program() });
  running.push(node);
  const create = () =>
    withClient(node.url, ({ streams }) => streams.createStream({ name: "a", settings: localRetention }));
  await assert.rejects(create, /can't be claimed by node/);
  assert.match((await run(node.url, ["archive", "status"])).stdout, /Cannot begin to use the archive.*AccessDenied/);
  const doctor = ["doctor", "--data", newPath(), ...anyPort, "--archive", bucket.place];
  assert.match((await run("", doctor, bucket.program())).stdout, /^problem +archive +.*AccessDenied/m);

  bucket.before = () => {};
  assert.match((await run("", doctor, bucket.program())).stdout, /^ok +archive +The node can write, read, list and/m);
  assert.deepEqual([...bucket.objects.keys()], []);
  await eventually(create);
  assert.match(await runOk(node.url, ["archive", "status"]), /^owner +\w{32} \(this cluster\)$/m);
});

test("doctor names a claim that blocks the first use", options, async () => {
  const archive = newPath();
  fs.mkdirSync(`${archive}/archive/claims`, { recursive: true });
  fs.writeFileSync(`${archive}/archive/claims/00`, "{}");
  const { stdout } = await run("", ["doctor", "--data", newPath(), ...anyPort, "--archive", archive]);
  assert.match(stdout, /^warning +archive .*archive\/claims\/00/ms);
});

test("doctor leaves nothing in an empty archive folder", options, async () => {
  const archive = newPath();
  fs.mkdirSync(archive);
  const { stdout } = await run("", ["doctor", "--data", newPath(), ...anyPort, "--archive", archive]);
  assert.match(stdout, /^ok +archive /m);
  assert.deepEqual(fs.readdirSync(archive), []);
});

test("commands and the client set a local retention, and show the archived part", options, async () => {
  const { url, archive } = await startArchived();
  const archivedBytes = piecesIn(archive).reduce((sum, file) => sum + fs.statSync(file).size, 0);
  const status = JSON.parse(await runOk(url, ["archive", "status", "--json"]));
  assert.deepEqual([status.problems, status.archivedBytes, status.nodes[0].standing], [[], archivedBytes, "owned"]);
  assert.match(await runOk(url, ["streams", "ls"]), / orders \(3\.6 MB archived\)$/m);
  assert.match(
    await runOk(url, ["streams", "describe", "orders"]),
    /^local start +8\narchived +3\.6 MB, below offset 12\ntotal size +4\.2 MB$/m,
  );
  assert.match(
    await (await fetch(`${url}/metrics`)).text(),
    new RegExp(`^tailrace_archive_bytes ${archivedBytes}$`, "m"),
  );
  const rest = JSON.parse(await (await fetch(`${url}/v1/streams/orders`)).text());
  assert.equal(rest.archive.bytes, String(archivedBytes));

  await runOk(url, ["streams", "set", "orders", "--local-retention-bytes", "10GiB", "--retention-age", "365d"]);
  await runOk(url, ["streams", "defaults", "set", "logs/", "--local-retention-age", "1d"]);
  await using client = connect(url);
  const orders = await client.stream("orders").describe();
  assert.deepEqual([orders?.settings.localRetentionBytes, orders?.archive?.bytes], [10 * 2 ** 30, archivedBytes]);
  const logs = client.stream("logs/a", { localRetentionBytes: 2 ** 30 });
  await logs.create();
  const { localRetentionAgeMs, localRetentionBytes } = (await logs.describe())?.settings ?? {};
  assert.deepEqual([localRetentionAgeMs, localRetentionBytes], [86_400_000, 2 ** 30]);
});

test("check names each bad object with its offsets, until a trim passes it", options, async () => {
  const { url, archive } = await startArchived();
  assert.equal(await runOk(url, ["archive", "check"]), "orders: 3 objects verified, 3.6 MB\n");
  const [first = "", second = ""] = piecesIn(archive);
  flipBit(first);
  fs.rmSync(second);
  const { code, stdout } = await run(url, ["archive", "check", "orders"]);
  assert.equal(code, 1);
  const [corrupt, missing] = stdout.split("\n");
  assert.ok(corrupt?.startsWith(`orders: offsets 0 to 3: ${path.relative(archive, first)} is `), stdout);
  assert.equal(missing, `orders: offsets 4 to 7: ${path.relative(archive, second)} is missing`);
  assert.equal((await run(url, ["archive", "check", "unknown"])).code, 4);

  await withClient(url, ({ streams }) => streams.trimStream({ name: "orders", logStart: 8n }));
  assert.deepEqual(JSON.parse(await runOk(url, ["archive", "check", "--json"])).faults, []);
});

test("check names the records that a repair has dropped from the list", options, async () => {
  const { node, data, archive } = await startArchived();
  await node.end("SIGTERM");
  // The list and the eviction follow the first local segment.
  const segments = filesIn(data).filter((file) => file.endsWith(".log") && fs.statSync(file).size > 1e6);
  flipBit(segments.sort()[0] ?? "");
  await runOk("", ["repair", data, "--accept-loss"]);
  const { url } = await start(data, archiveArgs(archive));
  await withClient(url, ({ streams }) => streams.updateStream({ name: "orders", settings: localRetention }));
  const { code, stdout } = await run(url, ["archive", "check"]);
  assert.deepEqual(
    [code, stdout],
    [1, "orders: offsets 0 to 7 are neither on the disk nor in the stream's list of archived objects\n"],
  );
});

test("a trim or a deletion during a check is no fault", options, async () => {
  const bucket = await MemoryBucket.start();
  const node = await startNode({ data: newPath(), args: archiveArgs(bucket.place), program: bucket.program() });
  running.push(node);
  await withClient(node.url, async ({ streams }) => {
    /** Changes a new stream, and removes its first piece as the sweep would, while the check waits for that piece. */
    const checkDuring = async (name: string, change: () => Promise<unknown>) => {
      await fillSegments(node.url, name);
      await archiveSegments(node.url, name);
      const { stream } = await streams.getStream({ name });
      const key = [...bucket.objects.keys()].find((each) => each.startsWith(`archive/${stream?.id}/0-`)) ?? "";
      const held = bucket.hold(new RegExp(`^GET ${key}`));
      const checked = runOk(node.url, ["archive", "check"]);
      const release = await held;
      await change();
      bucket.objects.delete(key);
      release();
      return await checked;
    };
    const remove = () => streams.deleteStream({ name: "gone" });
    assert.equal(await checkDuring("gone", remove), "gone: deleted during the check\n");
    const trim = () => streams.trimStream({ name: "orders", logStart: 4n });
    assert.match(await checkDuring("orders", trim), /^orders: 3 objects verified/);
  });
});

test("a cluster that doesn't own its archive says so, until it adopts it", options, async () => {
  const { node, data, archive } = await startArchived();
  const { clusterId } = JSON.parse(await runOk(node.url, ["archive", "status", "--json"]));
  await node.end("SIGTERM");
  const other = "ab".repeat(16);
  await writeOwner(openStore(archive, { usedBy: "command" }), { archiveId: clusterId, clusterId: other });
  const { url } = await start(data, ["--archive", archive]);
  assert.match((await run(url, ["archive", "status"])).stdout, /^archived +3\.6 MB$/m);
  await until(async () => (await noticesAt(url)).includes("archive_unusable"));
  assert.match(await runOk(url, ["cluster", "status"]), new RegExp(`Cluster ${other} owns the archive`));
  assert.equal((await run(url, ["archive", "status"])).code, 1);
  await using client = connect(url);
  assert.equal((await valuesOf(client, "orders")).length, 14);

  const adopted = await run(url, ["archive", "adopt"]);
  assert.equal(adopted.stdout, `adopted the archive at ${archive}\n`);
  assert.match(adopted.stderr, new RegExp(`cluster ${other} must stay stopped.*all streams that it lacks`));
  await runOk(url, ["archive", "status"]);
  await eventually(async () => {
    assert.deepEqual(await noticesAt(url), []);
  });

  fs.rmSync(path.join(archive, "archive/owner"));
  assert.match((await run(url, ["archive", "adopt"])).stderr, /has no object archive\/owner.*adopt --force/);
  assert.equal(JSON.parse(await runOk(url, ["archive", "adopt", "--force", "--json"])).adopted, true);
});

test("failing uploads are a warning until they succeed, and leave the node ready", options, async () => {
  const bucket = await MemoryBucket.start();
  const node = await startNode({ data: newPath(), args: archiveArgs(bucket.place), program: bucket.program() });
  running.push(node);
  bucket.before = ({ line }, response) => /^PUT archive\/\d/.test(line) && rejectWith(response, 403, "AccessDenied");
  await fillSegments(node.url, "orders");
  await withClient(node.url, ({ streams }) =>
    eventually(() => streams.updateStream({ name: "orders", settings: localRetention })),
  );
  await until(async () => (await noticesAt(node.url)).includes("archive_upload_fails"));
  const { code, stdout } = await run(node.url, ["archive", "status"]);
  assert.equal(code, 1);
  assert.match(stdout, /Cannot archive stream "orders".*AccessDenied.* owned +3\.6 MB in 1 stream /s);
  assert.deepEqual(await (await fetch(`${node.url}/readyz`)).json(), { ready: true });

  bucket.before = () => {};
  await until(async () => (await noticesAt(node.url)).length === 0);
  await until(() => node.output().includes("Uploads to the archive succeed again"));
});
