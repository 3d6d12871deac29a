/** `tailrace copy` between standalone nodes. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { connect, type NodeClient } from "../../src/client/index.ts";
import { CloseReason } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { backupScene, run, runOk } from "../support/backups.ts";
import { runCli, startCli } from "../support/cli.ts";
import { isLong } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { PageShell } from "../support/page-shell.ts";
import { fifthReleasedCommit, needsRelease, releasedCommit, releasedCommits } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { chooseSeed, seeded } from "../support/seeded.ts";
import { until } from "../support/until.ts";
import { restartingNode } from "./support.ts";

const options = { timeout: 240_000 };
const scene = backupScene();
const source = restartingNode(scene.newPath());
const target = restartingNode(scene.newPath());
const shell = new PageShell();
const page = "reference/copy.md";
const utf8 = (text: string) => new TextEncoder().encode(text);
const copy = (pattern: string, ...flags: string[]) =>
  run(target.url(), ["copy", pattern, "--from", source.url(), ...flags]);
const copyOk = (pattern: string, ...flags: string[]) =>
  runOk(target.url(), ["copy", pattern, "--from", source.url(), ...flags]);

function follow(pattern: string) {
  const follower = startCli(target.url(), ["copy", pattern, "--from", source.url(), "--follow"]);
  return { ...follower, [Symbol.dispose]: () => void follower.kill("SIGKILL") };
}

async function describe({ streams }: NodeClient, name: string) {
  return present((await streams.getStream({ name })).stream, "it is described");
}

/** -1 if the stream is missing. */
function endOf(client: NodeClient, name: string): Promise<number> {
  return describe(client, name).then(
    ({ highWatermark }) => Number(highWatermark),
    () => -1,
  );
}

/** Everything that a copy keeps. */
async function contentOf(client: NodeClient, name: string) {
  const { logStart, highWatermark, closed, closeReason, settings, snapshot } = await describe(client, name);
  const text = (bytes?: Uint8Array) => bytes && Buffer.from(bytes).toString("latin1");
  const records = [];
  for (let offset = logStart; offset < highWatermark;) {
    const read = await client.log.read({ stream: name, start: { at: { case: "offset", value: offset } } });
    for (const batch of read.batches) {
      for (const { key, headers, value, time = batch.appendTime } of batch.records) {
        const pairs = headers.map((header) => [header.name, text(header.value)]);
        records.push({ key: text(key), headers: pairs, value: text(value), time: `${time?.seconds} ${time?.nanos}` });
      }
    }
    offset = read.nextOffset;
  }
  const saved = snapshot && (await client.streams.getSnapshot({ name }));
  const state = saved && [snapshot.offset, saved.contentType, text(saved.value)];
  return { logStart, highWatermark, closed, closeReason, settings, state, records };
}

async function assertEqual(...names: string[]): Promise<void> {
  for (const name of names)
    assert.deepEqual(await contentOf(target.client(), name), await contentOf(source.client(), name));
}

test(
  "the manual's line gets a deleted stream back from a backup, with keys, headers and due times",
  options,
  async () => {
    const live = await scene.start();
    await using tailrace = connect(live.url);
    const records = ["one\ntwo", "three\nfour", "five\nsix"].map((value, at) => ({
      value: utf8(value),
      key: `key-${at}`,
      headers: { trace: Uint8Array.of(255, at) },
      delayMs: 3_600_000,
    }));
    await tailrace.services.streams.createStream({ name: "orders", settings: { retentionAgeS: 86_400n } });
    await tailrace.stream("orders").appendAll(records);
    const original = await contentOf(tailrace.services, "orders");
    const place = scene.newPath();
    await runOk(live.url, ["backup", place]);
    await tailrace.services.streams.deleteStream({ name: "orders" });
    await using restored = await scene.restored(place, "--streams", "orders");

    shell.env["TAILRACE_SERVER"] = live.url;
    const names = { STREAM: "orders", "COPY-URL": restored.url };
    assert.match(shell.run("reference/backup.md", "tailrace copy", names), /^copied 3 records .*1 released/);

    assert.deepEqual(await contentOf(tailrace.services, "orders"), original);
    assert.equal((await tailrace.stream("orders").append(utf8("seven"))).offset, 3);
    assert.match(shell.run("reference/data-folders.md", "tailrace copy", names), /^copied 0 records/);
  },
);

test("a copy that is killed at random ends equal to its source", options, async () => {
  const random = seeded(chooseSeed("killed copy"), 2_000);
  const { log, streams } = source.client();
  const names = Array.from({ length: 24 }, (_, at) => `killed/${at}`);
  const some = <T>(make: () => T) => (random.between(0, 1) ? make() : undefined);
  const record = () => ({
    key: some(() => random.bytes(random.between(0, 9))),
    headers: Array.from({ length: random.between(0, 3) }, () => ({
      name: "h",
      value: random.bytes(random.between(0, 9)),
    })),
    value: random.bytes(random.between(0, 300)),
    time: some(() => ({ seconds: BigInt(random.between(-1e9, 1e9)), nanos: random.between(0, 999_999_999) })),
  });
  for (const name of names) {
    // Small batches give a kill many places to land.
    const settings = {
      batchMaxBytes: 2_000n,
      retentionAgeS: BigInt(random.between(1_000, 9_999)),
      idleTtlS: some(() => 9_999n),
    };
    await streams.createStream({ name, settings });
  }
  let interrupted = 0;
  const rounds = isLong ? 60 : 8;
  for (let round = 0; round < rounds; round++) {
    for (const name of names) {
      const appends = Array.from({ length: 8 }, () =>
        log.append({ stream: name, records: Array.from({ length: 4 }, record) }),
      );
      await Promise.all(appends);
      const end = 32 * (round + 1);
      if (round === 0 && random.between(0, 1))
        await streams.trimStream({ name, logStart: BigInt(random.between(1, 20)) });
      if (round === rounds - 1 && random.between(0, 1))
        await streams.closeStream({ name, closeReason: some(() => CloseReason.STOPPED) });
      const snapshot = {
        name,
        offset: BigInt(end - random.between(0, 9)),
        contentType: "a/b",
        value: random.bytes(99),
      };
      if (random.between(0, 2) === 0) await streams.setSnapshot(snapshot);
    }
    const indexes = async () =>
      (await target.client().streams.listStreams({ prefix: "killed/" })).streams.reduce(
        (sum, one) => sum + Number(one.nextIndex),
        0,
      );
    // Each stream gets at least two more batches.
    const killAt = (await indexes()) + random.between(1, 2 * names.length);
    const running = startCli(target.url(), ["copy", "killed/*", "--from", source.url()]);
    let hasEnded = false;
    void running.ended.then(() => (hasEnded = true));
    while (!hasEnded && (await indexes()) < killAt);
    running.kill("SIGKILL");
    const { code, stderr } = await running.ended;
    if (code === null) interrupted++;
    else assert.equal(code, 0, stderr);
  }
  assert.ok(interrupted > 0);

  await copyOk("killed/*", "--release");
  await assertEqual(...names);
  for (const name of names) assert.equal((await describe(target.client(), name)).fence.length, 0);
});

test("the largest records and batches are copied, also into smaller limits", options, async () => {
  const { log, streams } = source.client();
  await streams.createStream({ name: "large/json", settings: { contentType: "application/json" } });
  await log.append({ stream: "large/json", records: Array(12_000).fill({ value: utf8("1") }) });
  await source.append("large/batch", ...[1, 2, 3, 4].map((byte) => new Uint8Array(1_032_180).fill(byte)));
  await source.append("large/record", "a", new Uint8Array((1 << 20) - 4), "b");

  const { code, stderr } = await copy("large/*");
  assert.equal(code, 0, stderr);
  assert.match(stderr, /"large\/record" lacks the append times of records that would be too large/);
  await assertEqual("large/json", "large/batch");
  const valuesAt = async (client: NodeClient) =>
    (await contentOf(client, "large/record")).records.map(({ value }) => value);
  assert.deepEqual(await valuesAt(target.client()), await valuesAt(source.client()));

  const small = await scene.start(undefined, [
    "--batch-max-records",
    "1000",
    "--json-batch-max-records",
    "1000",
    "--record-max-bytes",
    "1000",
  ]);
  const limited = await run(small.url, ["copy", "large/*", "--from", source.url(), "--release"]);
  assert.equal(limited.code, 1);
  assert.match(
    limited.stderr,
    /"large\/record": the record at offset 1 was rejected at the target: .*record_max_bytes/,
  );
  assert.match(limited.stdout, /^copied 12,001 records .* 1 stream complete, 0 released/);
});

test("the target's defaults don't apply, its quotas do, and a writer timeout is dropped", options, async () => {
  const { streams } = target.client();
  await streams.setDefaults({
    prefix: "set/",
    settings: { writerTimeoutS: 1n, idleTtlS: 1n, contentType: "application/json" },
  });
  await streams.setQuota({
    quota: { prefix: "set/quota/", maxRetentionAgeS: 600n, maxRetentionBytes: 16n << 20n, maxStreams: 1n },
  });
  await source.append("set/plain", "not JSON");
  await source.client().streams.createStream({ name: "set/abandoned", settings: { writerTimeoutS: 1n } });
  await source
    .client()
    .streams.createStream({ name: "set/quota/a", settings: { retentionAgeS: 9_999n, segmentMaxAgeS: 60n } });
  await until(async () => (await describe(source.client(), "set/abandoned")).closed);

  const { code, stderr } = await copy("set/*");
  assert.equal(code, 0, stderr);
  assert.match(stderr, /"set\/quota\/a" has another retention_age_s, retention_bytes/);
  await assertEqual("set/plain");
  const { closeReason, settings } = await describe(target.client(), "set/abandoned");
  assert.deepEqual([closeReason, settings?.writerTimeoutS], [CloseReason.FAILED, 0n]);
  assert.equal((await describe(target.client(), "set/quota/a")).settings?.retentionAgeS, 600n);
  await source.append("set/quota/b", "b");
  assert.match((await copy("set/*")).stderr, /cannot copy "set\/quota\/b": at the target: .*quota/);
});

test("a stream stops instead of mixing histories or shifting offsets, and the others are copied", options, async () => {
  const names = [
    "stop/replaced",
    "stop/trimmed",
    "stop/taken",
    "stop/fenced",
    "stop/shifted",
    "stop/adopted",
    "stop/fine",
  ];
  for (const name of ["stop/replaced", "stop/trimmed", "stop/fine"]) await source.append(name, "a");
  await copyOk("stop/*");
  await source.client().streams.deleteStream({ name: "stop/replaced" });
  for (const name of names) await source.append(name, "b", "c");
  for (const name of ["stop/trimmed", "stop/shifted"]) await source.client().streams.trimStream({ name, logStart: 2n });
  for (const name of ["stop/fenced", "stop/shifted", "stop/adopted"])
    await target.client().streams.createStream({ name });
  await target.client().log.fence({ stream: "stop/fenced", token: utf8("writer") });
  await target.append("stop/taken", "b", "c");

  const { code, stderr } = await copy("stop/*", "--release");

  assert.equal(code, 1);
  for (const why of [
    /"stop\/replaced": the source was deleted and created again/,
    /"stop\/trimmed": the source has trimmed the records from offset 1 on/,
    /"stop\/taken": the target has records, and is not a fenced copy\. If it was released .* keep it.* save any records/,
    /"stop\/fenced": another writer has fenced the target/,
    /"stop\/shifted": the target begins at offset 0, the source at 2/,
  ])
    assert.match(stderr, why);
  assert.deepEqual(await Promise.all(names.map((name) => endOf(target.client(), name))), [1, 1, 2, 0, 0, 2, 3]);
  await assert.rejects(target.append("stop/fine", "d"), { reason: "FENCED" });
  assert.match(
    (await runCli(target.url(), ["append", "stop/fine"], utf8("d"))).stderr,
    /is a copy, so append to its source/,
  );
});

test("a released copy counts as complete only while it has all that its source has", options, async () => {
  const names = ["appended", "closed", "same", "saved"].map((name) => `released/${name}`);
  for (const name of names) await source.append(name, "a", "b");
  await copyOk("released/*", "--release");
  await source.append("released/appended", "c");
  await source.client().streams.closeStream({ name: "released/closed" });
  await source.client().streams.setSnapshot({ name: "released/saved", offset: 1n, value: utf8("state") });

  const { code, stderr } = await copy("released/*", "--release");

  const stopped = names.filter((name) =>
    stderr.includes(`"${name}": the target has records, and is not a fenced copy`),
  );
  assert.deepEqual([code, stopped], [1, ["released/appended", "released/closed", "released/saved"]]);
});

test("a restored source continues a copy only if it has lost none of its records", options, async () => {
  for (const name of ["lost/behind", "lost/level"]) await source.append(name, "a");
  const settings = { retentionBytes: 1n << 20n, expiresAt: { seconds: BigInt(Math.ceil(Date.now() / 1_000) + 9_999) } };
  await source.client().streams.createStream({ name: "lost/paused", settings });
  const place = scene.newPath();
  await runOk(source.url(), ["backup", place, "--streams", "lost/*"]);
  await source.append("lost/behind", "b");
  for (const name of ["lost/behind", "lost/level"]) await copyOk(name);
  await using restored = await scene.restored(place);
  for (const name of ["lost/behind", "lost/level"])
    await restored.stream(name).appendAll([{ value: utf8("x") }, { value: utf8("y") }]);
  for (let count = 0; count < 3; count++) await restored.stream("lost/paused").append(new Uint8Array(900_000));

  const { code, stderr } = await run(target.url(), ["copy", "lost/*", "--from", restored.url]);

  assert.equal(code, 1);
  assert.match(stderr, /"lost\/behind": the source has lost or replaced records that the copy has/);
  assert.deepEqual(await contentOf(target.client(), "lost/level"), await contentOf(restored.services, "lost/level"));
  assert.match(stderr, /"lost\/paused" has another retention_bytes/);
  const paused = await describe(target.client(), "lost/paused");
  assert.deepEqual(
    [paused.highWatermark, paused.settings?.retentionBytes, paused.settings?.expiresAt?.seconds],
    [3n, 0n, settings.expiresAt.seconds],
  );
  // The original has no branch that would reveal the difference.
  await source.append("lost/level", "b", "c", "d");
  assert.match((await copy("lost/level")).stderr, /lost or replaced records/);
});

test("a follower outlasts outages of both sides, and a standby is released without its source", options, async () => {
  await source.append("standby/a", "1");
  using follower = follow("standby/*");
  const untilEnd = (name: string, end: number) =>
    until(async () => (await endOf(target.client(), name)) === end, follower.stderr);
  await untilEnd("standby/a", 1);

  await target.end("SIGKILL");
  await source.append("standby/a", "2");
  await until(() => /at the target: .*Trying again/.test(follower.stderr()), follower.stderr);
  await target.start();
  await untilEnd("standby/a", 2);

  await source.end("SIGKILL");
  await until(() => /at the source: .*Trying again/.test(follower.stderr()), follower.stderr);
  await source.start();
  await target.client().streams.deleteStream({ name: "standby/a" });
  for (const name of ["standby/a", "standby/b"]) await source.append(name, "3");
  await source.client().streams.closeStream({ name: "standby/b" });
  await source.client().streams.setSnapshot({ name: "standby/b", offset: 1n, value: utf8("state") });
  await untilEnd("standby/a", 3);
  await untilEnd("standby/b", 1);
  await until(async () => {
    const { closed, snapshot } = await describe(target.client(), "standby/b");
    return closed && snapshot !== undefined;
  });
  await assertEqual("standby/a", "standby/b");
  // The source of this copy is idle.
  await target.client().streams.deleteStream({ name: "standby/a" });
  await untilEnd("standby/a", 3);
  follower.kill("SIGTERM");
  assert.equal((await follower.ended).code, 143);

  await target.append("standby/own", "a");
  await target.client().log.fence({ stream: "standby/own", token: utf8("writer") });
  shell.env["TAILRACE_SERVER"] = target.url();
  assert.equal(shell.run(page, "tailrace copy '*' --release", { "*": "standby/*" }), "released 2 streams\n");
  await target.append("standby/a", "4");
});

test("a follower lets an idle source expire, and keeps the copy of a source that is read", options, async () => {
  using follower = follow("idle/*");
  await until(() => follower.stderr().includes("Waiting"), follower.stderr);
  await source.client().log.append({ stream: "idle/left", records: [{}], settings: { idleTtlS: 3n } });
  await until(async () => (await endOf(source.client(), "idle/left")) === -1);

  await source.client().log.append({ stream: "idle/used", records: [{}], settings: { idleTtlS: 10n } });
  await until(async () => (await endOf(target.client(), "idle/used")) === 1);
  const keptUntil = async () => (await describe(target.client(), "idle/used")).keptUntil?.seconds ?? 0n;
  const first = await keptUntil();
  await until(async () => {
    await source.client().log.read({ stream: "idle/used" });
    return (await keptUntil()) > first + 1n;
  });
});

test("two regions mirror each other, and no stream is copied onto itself", options, async () => {
  const urls = { "US-URL": source.url(), "EU-URL": target.url() };
  const mirrors = ["us", "eu"].map((region) => shell.start(page, `tailrace copy '${region}/*'`, urls));
  await source.client().streams.createStream({ name: "us/empty" });
  await source.append("us/a", "1");
  await target.append("eu/a", "2");
  const ends = async () => [
    await endOf(target.client(), "us/a"),
    await endOf(source.client(), "eu/a"),
    await endOf(target.client(), "us/empty"),
  ];
  await until(
    async () => (await ends()).join() === "1,1,0" && (await describe(target.client(), "us/empty")).fence.length > 0,
  );
  await Promise.all(mirrors.map((mirror) => mirror.end("SIGKILL")));
  await assert.rejects(source.append("eu/a", "3"), { reason: "FENCED" });

  const back = await run(source.url(), ["copy", "us/empty", "--from", target.url()]);
  assert.match(back.stderr, /the source is itself a copy of the target/);
  const same = await run(source.url(), ["copy", "us/*", "--from", source.url().replace("127.0.0.1", "localhost")]);
  assert.deepEqual([same.code, /lead to the same cluster/.test(same.stderr)], [2, true]);
  await source.append("us/empty", "still writable");
  assert.deepEqual([(await copy("missing")).code, (await copy("missing/*")).code], [4, 4]);
});

test("each side gets its own credentials, and errors name the side's flags", options, async () => {
  const secured = async (name: string) => {
    const file = (base: string) => path.join(shell.folder, name, "certs", base);
    shell.sh(`mkdir ${name} && cd ${name} && tailrace certs init`);
    const tls = ["--tls-cert", file("server.crt"), "--tls-key", file("server.key"), "--client-ca", file("ca.crt")];
    const { url } = await scene.start(undefined, tls, fs.readFileSync(file("ca.crt"), "utf8"));
    const admin = `--server ${url} --ca ${file("ca.crt")} --cert ${file("client-admin.crt")} --key ${file("client-admin.key")}`;
    return { url, admin, ca: file("ca.crt") };
  };
  const [from, to] = [await secured("from"), await secured("to")];
  shell.sh(`echo a | tailrace append secret ${from.admin}`);
  shell.sh(`tailrace tokens create --allow read --streams secret ${from.admin} > from.token`);
  shell.sh(`tailrace tokens create --allow create,append,read --streams secret ${to.admin} > to.token`);
  const command = `tailrace copy secret --server ${to.url} --ca ${to.ca} --token-file to.token --from ${from.url}`;

  assert.match(shell.sh(`${command} 2>&1`, [3]), /at the source: .*\(--from-ca\)/);
  const anonymous = shell.sh(`${command} --from-ca ${from.ca} 2>&1`, [1]);
  assert.match(anonymous, /at the source: /);
  assert.doesNotMatch(anonymous, /presented/);
  assert.match(shell.sh(`${command} --from-ca ${from.ca} --from-token-file from.token --release`), /^copied 1 record/);
  const partly = `${command.replace("copy secret", "copy 'sec*'")} --from-ca ${from.ca} --from-token-file from.token 2>&1`;
  assert.match(shell.sh(partly, [1]), /you may not read all of sec\* at the source/);
  const withCertificates = `tailrace copy secret ${to.admin} ${from.admin.replace("--server", "--from").replace(/--(ca|cert|key)/g, "--from-$1")} --release`;
  assert.match(shell.sh(withCertificates), /^copied 0 records/);
});

for (const commit of isLong ? releasedCommits : [releasedCommit, fifthReleasedCommit]) {
  test(`release ${commit} is a source, and as a target it never shifts offsets`, {
    ...options,
    ...needsRelease(commit),
  }, async () => {
    const old = await startNode({ data: scene.newPath(), program: releasedProgram(commit) });
    scene.running.push(old);
    await using tailrace = connect(old.url);
    const [name, trimmed] = [`${commit}/a`, `trimmed-${commit}`];
    const records = [{}, { key: utf8("k"), headers: [{ name: "h", value: utf8("v") }] }];
    for (const logStart of [1n, 1n]) {
      await tailrace.services.log.append({ stream: name, records });
      await tailrace.services.streams.trimStream({ name, logStart });
      await runOk(target.url(), ["copy", `${commit}/*`, "--from", old.url]);
    }
    const [original, copied] = [await contentOf(tailrace.services, name), await contentOf(target.client(), name)];
    assert.deepEqual([copied.logStart, copied.records], [1n, original.records]);

    await source.append(trimmed, "a", "b");
    await source.client().streams.trimStream({ name: trimmed, logStart: 1n });
    const { code, stderr } = await run(old.url, ["copy", trimmed, "--from", source.url()]);
    assert.deepEqual([code, await endOf(tailrace.services, trimmed)], [1, -1]);
    assert.match(stderr, /the target is too old to begin a stream at offset 1/);
  });
}
