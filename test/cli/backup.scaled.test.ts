/**
 * `tailrace backup` and `tailrace restore` with a standalone node. test/cluster/recovery/backup.scaled.test.ts covers clusters under
 * load.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import { shellWord } from "../../src/base/shell-word.ts";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { backUp, backupScene, filesIn, fill, flipBit, run, runOk, valuesOf } from "../support/backups.ts";
import { TestAuthority } from "../support/certificates.ts";
import { startCli } from "../support/cli.ts";
import { check, stepsIn } from "../support/console-steps.ts";
import { openFolder, temporaryFolder } from "../support/data-folder.ts";
import { isLong } from "../support/long.ts";
import { cliCommand, type NodeProcess, ServerProcess } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { toolPath } from "../support/tools.ts";
import { until } from "../support/until.ts";

const { newPath, start, restored, running } = backupScene();

test("a stream that hasn't changed since the last backup costs one request", async () => {
  const node = await start();
  const client = connect(node.url);
  for (const name of ["a", "b", "c"]) await client.stream(name, { codec: text }).append(name);
  const requests = async () => {
    const metrics = await (await fetch(`${node.url}/metrics`)).text();
    return Number(/ReadLog".*code="ok"} (\d+)/.exec(metrics)?.[1]);
  };
  const location = newPath();
  const first = await backUp(node, location);
  const before = await requests();
  assert.deepEqual((await backUp(node, location)).streams, first.streams);
  // Four are for `_meta`.
  assert.equal((await requests()) - before, 7);
});

test("a restored node has the records, ids, settings, fences, producers, cursors and groups of the backup, and nothing later", async () => {
  const node = await start();
  const client = connect(node.url);
  const { streams, log, consumers } = client.services;
  await fill(client, "trimmed", 10);
  // In the middle of the second segment.
  await streams.trimStream({ name: "trimmed", logStart: 6n });
  const orders = client.stream("orders", { codec: text });
  for (const sequence of [0, 1, 2]) await orders.appendOnce([{ value: `${sequence}` }], { producer: "shop", sequence });
  await orders.cursor("billing").commit(2);
  await consumers.setGroup({ stream: "orders", group: "mail", offset: 1n });
  for (const name of ["empty", "fenced", "deleted"]) await streams.createStream({ name });
  await streams.deleteStream({ name: "deleted" });
  await log.fence({ stream: "fenced", token: Uint8Array.of(7) });
  await streams.updateStream({ name: "orders", settings: { retentionBytes: 1n << 30n } });
  const described = async ({ services }: Tailrace) =>
    (await services.streams.listStreams({})).streams.map(
      ({ storedBytes, digest, nextIndex, replicas, branches, retentionPaused, ...same }) => same,
    );
  const before = { streams: await described(client), trimmed: await valuesOf(client, "trimmed") };

  const { nextPageToken: pageToken } = await client.list("", { order: "newest", limit: 1 });

  const location = newPath();
  await backUp(node, location);
  await orders.append("later");
  await orders.cursor("billing").commit(4);
  const later = await client.stream("later").append(new Uint8Array(1));

  const copy = await restored(location, "--node-id", "a");
  assert.deepEqual({ streams: await described(copy), trimmed: await valuesOf(copy, "trimmed") }, before);
  const again = copy.stream("orders", { codec: text });
  assert.equal(await again.cursor("billing").get(), 2);
  assert.equal((await copy.services.consumers.getGroup({ stream: "orders", group: "mail" })).group?.nextOffset, 1n);
  assert.equal((await again.appendOnce([{ value: "2" }], { producer: "shop", sequence: 2 }))?.offset, 2);
  assert.equal((await again.append("new")).offset, 3);
  assert.equal((await copy.stream("empty").append(new Uint8Array(1))).offset, 0);
  assert.ok((await copy.stream("later").append(new Uint8Array(1))).streamId > later.streamId);
  const older = await copy.list("", { order: "newest", pageToken });
  assert.deepEqual(
    older.streams.map(({ name }) => name),
    ["empty", "orders", "trimmed"],
  );
});

test("a backup copies only what is new or missing, and --keep removes what no backup needs", async () => {
  const node = await start();
  const client = connect(node.url);
  const location = newPath();
  await fill(client, "s", 9);
  const first = await backUp(node, location);
  assert.ok(first.copiedBytes > 9 * 300_000);
  assert.equal((await backUp(node, location)).copiedBytes, 0);
  await fill(client, "s", 1);
  assert.equal(Math.floor((await backUp(node, location)).copiedBytes / 300_000), 1);
  const [piece = ""] = filesIn(location).filter((file) => fs.statSync(file).size > 1 << 20);
  for (const change of [() => fs.rmSync(piece), () => fs.truncateSync(piece, 1_000_000)]) {
    change();
    assert.equal(Math.floor((await backUp(node, location)).copiedBytes / 300_000), 4);
  }
  assert.equal((await valuesOf(await restored(location, "--backup", first.name), "s")).length, 9);

  await client.services.streams.trimStream({ name: "s", logStart: 8n });
  await until(
    async () => ((await client.services.streams.getStream({ name: "s" })).stream?.storedBytes ?? 0n) < 1n << 20n,
  );
  const last = await backUp(node, location, "--keep", "1");
  assert.deepEqual([last.removed.length, last.removed[0]], [5, first.name]);
  assert.match(
    await runOk("", ["backup", location, "--list"]),
    new RegExp(`^BACKUP .*\\n${last.name} +${last.clusterId} +1\\n$`),
  );
  assert.equal(Math.floor(filesIn(location).reduce((sum, file) => sum + fs.statSync(file).size, 0) / 300_000), 2);
  assert.deepEqual(await valuesOf(await restored(location), "s"), ["8:s 8", "9:s 0"]);
});

test("whole pieces replace the small ones of earlier backups, and get the names that a first backup gives them", async () => {
  const node = await start();
  const client = connect(node.url);
  await client.services.streams.createStream({ name: "s", settings: { segmentMaxBytes: 6n << 20n } });
  const [location, fresh] = [newPath(), newPath()];
  const pieces = (at: string) =>
    filesIn(path.join(at, "logs")).flatMap((file) => (file.includes("/logs/0/") ? [] : [path.basename(file)]));
  const counts: number[] = [];
  for (const records of [2, 2, 2, 1, 2]) {
    for (let i = 0; i < records; i++) await client.stream("s", { codec: text }).append(`${i}`.padEnd(900_000));
    await backUp(node, location, "--keep", "1");
    counts.push(pieces(location).length);
  }
  await backUp(node, fresh);
  // The fifth record fills a piece, and the seventh its segment.
  assert.deepEqual([counts, pieces(location).sort()], [[1, 2, 2, 3, 3], pieces(fresh).sort()]);
  assert.deepEqual(await valuesOf(await restored(location), "s"), await valuesOf(client, "s"));
});

test("a follower that has read beyond the backup fails at the restored node, instead of skipping new records", async () => {
  const node = await start();
  const stream = connect(node.url).stream("s", { codec: text });
  const [location, data] = [newPath(), newPath()];
  await stream.append("kept");
  await backUp(node, location);
  await stream.append("lost");
  await runOk("", ["restore", location, data]);
  const first = await start(data);
  for (const value of ["new", "newer"]) await connect(first.url).stream("s", { codec: text }).append(value);
  await first.end("SIGTERM");
  const reader = stream.read({ follow: true });
  assert.deepEqual([(await reader.next()).value?.value, (await reader.next()).value?.value], ["kept", "lost"]);
  const failure = reader.next().catch((error) => error);
  await node.end("SIGKILL");
  await start(data, ["--listen", new URL(node.url).host]);
  assert.match((await failure).message, /has a different record at offset 1 than before/);
});

test("an invalid backup location is an error, and a corrupt manifest hides no other backup", async () => {
  const node = await start();
  const location = newPath();
  assert.equal((await run(node.url, ["backup", "s3:/bucket"])).code, 2);
  const dataFolder = temporaryFolder();
  await (await openFolder(dataFolder)).close();
  assert.match((await run(node.url, ["backup", dataFolder])).stderr, /it is the data folder of a node/);
  assert.equal((await run("", ["backup", location, "--list"])).code, 4);
  const [first, second] = [await backUp(node, location), await backUp(node, location)];
  fs.writeFileSync(path.join(location, "backups", `${first.name}.json`), "{");
  const listed = await run("", ["backup", location, "--list"]);
  assert.deepEqual(
    [listed.code, listed.stdout.includes(second.name), listed.stderr.includes(first.name)],
    [1, true, true],
  );
  const pruned = await run(node.url, ["backup", location, "--keep", "1"]);
  assert.deepEqual(
    [pruned.code, pruned.stdout.startsWith("created"), filesIn(path.join(location, "backups")).length],
    [1, true, 3],
  );
});

test("clusters whose streams have diverged can share a backup location", async () => {
  const node = await start();
  const location = newPath();
  await connect(node.url).stream("s", { codec: text }).append("shared");
  await backUp(node, location);
  const copy = await restored(location);
  const names: string[] = [];
  for (const [url, value] of [
    [node.url, "old"],
    [copy.url, "new"],
  ] as const) {
    // The old stream must not be longer than the new one, or the backup won't even consider reusing its files.
    for (const each of value === "old" ? [value] : [value, value])
      await connect(url).stream("s", { codec: text }).append(each);
    names.push(JSON.parse(await runOk(url, ["backup", location, "--json", "--keep", "1"])).name);
  }
  assert.deepEqual(await valuesOf(await restored(location, "--backup", names[0] ?? ""), "s"), ["0:shared", "1:old"]);
  assert.deepEqual(await valuesOf(await restored(location), "s"), ["0:shared", "1:new", "2:new"]);
});

const isLarge = (file: string) => (fs.statSync(file, { throwIfNoEntry: false })?.size ?? 0) > 1 << 20;

test("a backup is rejected if any of its files is changed, truncated or missing, and the error names the file", async () => {
  const [node, location] = [await start(), newPath()];
  await fill(connect(node.url), "s", 9);
  await backUp(node, location);
  assert.match(await runOk("", ["restore", location, "--check"]), /is intact: 1 stream, /);
  const files = filesIn(location).filter((file) => !file.includes("draft"));
  const [manifest, meta, piece, other] = [
    files.find((file) => file.endsWith(".json")),
    files.find((file) => file.includes("/logs/0/")),
    ...files.filter(isLarge),
  ];
  const changes = [
    [manifest, flipBit],
    [meta, flipBit],
    [piece, flipBit],
    [piece, (file: string) => fs.truncateSync(file, 1 << 19)],
    [piece, (file: string) => fs.copyFileSync(other ?? "", file)],
    [piece, fs.rmSync],
  ] as const;
  for (const [file = "", change] of changes.filter((_, at) => isLong || at % 2 === 0)) {
    const bytes = fs.readFileSync(file);
    change(file);
    const data = newPath();
    for (const args of [["--check"], [data]]) {
      const { code, stderr } = await run("", ["restore", location, ...args]);
      assert.deepEqual(
        [code, stderr.includes(`${path.relative(location, file)} in ${location} is`)],
        [1, true],
        stderr,
      );
    }
    assert.ok(!fs.existsSync(path.join(data, "id")));
    fs.writeFileSync(file, bytes);
  }
});

describe("a backup of 30 segments", () => {
  const records = 120;
  const location = newPath();
  const largeIn = (at: string, pattern: RegExp) =>
    fs.existsSync(at)
      ? fs
          .readdirSync(at, { recursive: true, encoding: "utf8" })
          .filter((name) => pattern.test(name) && isLarge(path.join(at, name)))
      : [];
  let node: NodeProcess;
  before(async () => {
    node = await start();
    await fill(connect(node.url), "s", records);
  });

  /** Runs a command, and kills it once a given number of files exist. Returns those files. */
  async function killed(args: string[], files: () => string[]): Promise<string[]> {
    const command = startCli(node.url, args);
    await until(() => files().length >= 2);
    command.kill("SIGKILL");
    assert.equal((await command.ended).code, null);
    return files();
  }

  test("resumes after it was killed", async () => {
    const pieces = await killed(["backup", location], () => largeIn(location, /\/\d+-\d+-/));
    const { code, stderr } = await run("", ["restore", location, newPath()]);
    assert.deepEqual([code, /has no complete backup/.test(stderr)], [4, true]);
    assert.equal(Math.floor((await backUp(node, location)).copiedBytes / 300_000), records - 4 * pieces.length);
  });

  test("is restored by rerunning a killed restore, which skips fetched files; until then no node starts", async () => {
    const data = newPath();
    await killed(["restore", location, data], () => largeIn(data, /\.log$/));
    const serve = await run("", ["serve", "--data", data, "--listen", "127.0.0.1:0"]);
    assert.deepEqual([serve.code, /Run "tailrace restore" again/.test(serve.stderr)], [1, true], serve.stderr);
    const [first = ""] = largeIn(location, /\/0-\d+-/).map((name) => path.join(location, name));
    fs.renameSync(first, `${first}.away`);
    await runOk("", ["restore", location, data]);
    fs.renameSync(`${first}.away`, first);
    assert.deepEqual(await valuesOf(connect((await start(data)).url), "s"), await valuesOf(connect(node.url), "s"));
    assert.match(
      (await run("", ["restore", location, data])).stderr,
      /it is the data folder of a node. Give an empty folder/,
    );
  });

  test("continues when the stream is trimmed past the position copied so far", async () => {
    const overtaken = newPath();
    const command = startCli(node.url, ["backup", overtaken]);
    await until(() => largeIn(overtaken, /\/\d+-\d+-/).length > 0);
    command.kill("SIGSTOP");
    const { streams } = connect(node.url).services;
    await streams.trimStream({ name: "s", logStart: BigInt(records - 1) });
    await until(async () => ((await streams.getStream({ name: "s" })).stream?.storedBytes ?? 0n) < 3n << 20n);
    command.kill("SIGCONT");
    assert.equal((await command.ended).code, 0, command.stderr());
    assert.deepEqual(await valuesOf(await restored(overtaken), "s"), [`${records - 1}:s ${records - 1}`]);
  });
});

test("a secured node's backup needs an administrator, and has the policy but no private key or token", async () => {
  const authority = await TestAuthority.create(newPath());
  const server = await authority.server();
  const admin = authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
  const shop = await authority.client("shop");
  const args = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca];
  const as = ({ cert, key }: typeof shop) => ["--ca", authority.ca, "--cert", cert, "--key", key];
  const node = await start(newPath(), args, authority.pem);
  await runOk(node.url, ["streams", "create", "s", ...as(admin)]);
  await runOk(node.url, ["acl", "allow", "cert:shop", "read", "*", ...as(admin)]);
  const created = await runOk(node.url, ["tokens", "create", "--allow", "read", "--streams", "s", ...as(admin)]);
  const [token = ""] = /tailrace_\S+/.exec(created) ?? [];
  const location = newPath();
  assert.match((await run(node.url, ["backup", location, ...as(shop)])).stderr, /Cannot administer the cluster/);
  await runOk(node.url, ["backup", location, ...as(admin)]);
  for (const file of filesIn(location)) {
    assert.equal(fs.statSync(file).mode & 0o077, 0);
    for (const secret of ["PRIVATE KEY", token.slice(-20)]) assert.ok(!fs.readFileSync(file).includes(secret), file);
  }

  const data = newPath();
  const flags = /with --tls-cert, --tls-key and --client-ca/;
  const said = await runOk("", ["restore", location, data]);
  assert.match(said, /--client-ca for certificates, or with --jwt-keys for JWTs/);
  assert.match(said, /blocks that were added after the backup are lifted.*quotas are lost/);
  const withoutCertificates = await start(data);
  assert.match(withoutCertificates.output(), flags);
  assert.match((await run(withoutCertificates.url, ["read", "s"])).stderr, flags);
  await withoutCertificates.end("SIGTERM");
  const { url } = await start(data, args, authority.pem);
  await runOk(url, ["read", "s", ...as(shop)]);
  assert.equal((await run(url, ["streams", "rm", "s", ...as(shop)])).code, 1);
  assert.equal(
    (await run(url, ["read", "s", "--ca", authority.ca], ["env", `TAILRACE_TOKEN=${token}`, ...cliCommand])).code,
    1,
  );
  assert.match(await runOk(url, ["read", "_audit", ...as(admin)]), /SetPolicy/);

  // The policy survives the loss of the catalogue.
  const salvaged = newPath();
  fs.rmSync(path.join(location, "logs/0"), { recursive: true });
  assert.match(await runOk("", ["restore", location, salvaged, "--accept-loss"]), flags);
  const again = await start(salvaged, args, authority.pem);
  assert.match(await runOk(again.url, ["acl", "show", ...as(admin)]), /cert:shop/);
});

const rclone = toolPath("rclone");

test(
  "a bucket keeps backups as a folder does, and its errors say what to check",
  unless(rclone !== undefined, "rclone is not installed"),
  async () => {
    const root = newPath();
    fs.mkdirSync(path.join(root, "backups"), { recursive: true });
    const [port] = await freePorts("127.0.0.1", 1);
    const endpoint = `http://127.0.0.1:${port}`;
    const serve = [
      "serve",
      "s3",
      root,
      "--addr",
      `127.0.0.1:${port}`,
      "--auth-key",
      "key,secret",
      "--config",
      "",
      "--cache-dir",
      newPath(),
    ];
    const s3 = new ServerProcess([rclone ?? "", ...serve]);
    running.push(s3);
    await s3.until("it listened", () => fetch(endpoint).catch(() => undefined));
    const withKey = (secret: string) => [
      "env",
      `AWS_ENDPOINT_URL=${endpoint}`,
      "AWS_ACCESS_KEY_ID=key",
      `AWS_SECRET_ACCESS_KEY=${secret}`,
      ...cliCommand,
    ];
    const node = await start();
    const client = connect(node.url);
    await fill(client, "s", 5);
    const prefix = "env=prod/a b+c&ü(1)%20";
    const location = `s3://backups/${prefix}/`;
    const backup = async (...args: string[]) =>
      JSON.parse(await runOk(node.url, ["backup", location, "--json", ...args], withKey("secret")));
    // A listing has 1,000 keys on a page, and these come first.
    fs.mkdirSync(path.join(root, `backups/${prefix}/logs`), { recursive: true });
    for (let i = 0; i < 1_000; i++) fs.writeFileSync(path.join(root, `backups/${prefix}/logs/-${i}`), "");
    const first = await backup();
    const second = await backup("--keep", "1");
    assert.deepEqual([second.copiedBytes, second.removed], [0, [first.name]]);
    const data = newPath();
    await runOk("", ["restore", location, data], withKey("secret"));
    assert.deepEqual(await valuesOf(connect((await start(data)).url), "s"), await valuesOf(client, "s"));

    assert.match(
      (await run(node.url, ["backup", location], withKey("wrong"))).stderr,
      /status 403, SignatureDoesNotMatch. Check AWS_ACCESS_KEY_ID/,
    );
    assert.match(
      (await run(node.url, ["backup", "s3://none"], withKey("secret"))).stderr,
      /NoSuchBucket. Create the bucket/,
    );
    assert.match((await run(node.url, ["backup", location], withKey(""))).stderr, /without credentials/);
  },
);

test("the commands of docs/reference/backup.md print what the page shows", async () => {
  const page = fs.readFileSync(new URL("../../docs/reference/backup.md", import.meta.url), "utf8");
  const node = await start();
  await connect(node.url).stream("orders").append(new Uint8Array(1));
  const cwd = newPath();
  fs.mkdirSync(cwd);
  const steps = ["Back up", "Restore"].flatMap((chapter) => stepsIn(page, chapter));
  assert.equal(steps.length, page.match(/^\$ /gm)?.length);
  const tailrace = `tailrace() { ${cliCommand.map(shellWord).join(" ")} "$@"; }`;
  for (const step of steps)
    await check(step, `${tailrace}; ${step.command}`, { ...process.env, TAILRACE_SERVER: node.url }, cwd);
});
