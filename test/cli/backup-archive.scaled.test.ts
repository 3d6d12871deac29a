/** Backups of archived streams, at the archive's own location and elsewhere, and the clusters restored from them. */

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { openStore } from "../../src/archive/open-store.ts";
import { writeSweepNote } from "../../src/archive/sweep-note.ts";
import { connect } from "../../src/client/index.ts";
import { once } from "../format/both-readers.ts";
import { sweeps } from "../support/archived-streams.ts";
import {
  archiveAll,
  backUp,
  backupScene,
  filesIn,
  fill,
  fillArchived,
  flipBit,
  run,
  runOk,
  valuesOf,
} from "../support/backups.ts";
import { startCli } from "../support/cli.ts";
import { longTest } from "../support/long.ts";
import { MemoryBucket } from "../support/memory-bucket.ts";
import { needsRelease, secondReleasedCommit } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const { newPath, start, startWithArchive } = backupScene();

const stoppedOriginal = once(async () => {
  const archive = newPath();
  const node = await startWithArchive(archive);
  await fillArchived(node.client, "s", 14);
  await node.end("SIGTERM");
  return { archive, data: node.data };
});

/** A node with the stream "s": offsets 0 to 11 are archived, and 0 to 7 have left the disk. */
async function original() {
  const [stopped, archive, data] = [await stoppedOriginal(), newPath(), newPath()];
  fs.cpSync(stopped.archive, archive, { recursive: true });
  fs.cpSync(stopped.data, data, { recursive: true });
  const node = await startWithArchive(archive, data);
  return { archive, node, streams: node.client.services.streams, values: await valuesOf(node.client, "s") };
}

async function restoredAt(archive: string, place: string, ...args: string[]) {
  const data = newPath();
  const { code, stdout, stderr } = await run("", ["restore", place, data, ...args]);
  assert.equal(code, 0, stderr);
  return Object.assign(await startWithArchive(archive, data), { stdout, stderr });
}

/** The keys of the archived pieces, in the order of the streams and their logs. */
function piecesIn(place: string): string[] {
  const names = fs.readdirSync(path.join(place, "archive"), { recursive: true, encoding: "utf8" });
  const pieces = names.filter((name) => /^\d+\/\d+-/.test(name)).map((name) => `archive/${name}`);
  return pieces.sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
}

function holdsIn(place: string): string[] {
  const folder = path.join(place, "archive/holds");
  return fs.existsSync(folder) ? fs.readdirSync(folder).sort() : [];
}

function makeOld(file: string): void {
  const time = new Date(Date.now() - 8 * 86_400_000);
  fs.utimesSync(file, time, time);
}

longTest(
  "a restored node checks a position at the end of a closed stream that no eviction has reached",
  {},
  async () => {
    const { archive, node, streams } = await original();
    await streams.updateStream({ name: "s", settings: { localRetentionBytes: 1n << 30n } });
    const records = [{ value: new Uint8Array(600_000) }];
    const { digest, nextOffset = 0n } = await node.client.services.log.append({ stream: "s", records, close: true });
    await until(async () => (await streams.getStream({ name: "s" })).stream?.archive?.endOffset === nextOffset);
    await backUp(node, archive);
    const { services } = (await restoredAt(archive, archive)).client;
    assert.equal((await services.streams.getStream({ name: "s" })).stream?.archive?.localStart, nextOffset);
    const read = (previousDigest: Uint8Array) =>
      services.log.read({ stream: "s", start: { at: { case: "offset", value: nextOffset } }, previousDigest });
    assert.equal((await read(digest)).unchecked, undefined);
    await assert.rejects(read(new Uint8Array(32)), /different record/);
  },
);

test("a restored node reads its whole history at once, from the archive or from a backup's copy of it", async () => {
  const { archive, node, values } = await original();
  const elsewhere = newPath();
  const recordsCopied = async (place: string) => Math.floor((await backUp(node, place)).copiedBytes / 300_000);
  assert.deepEqual([await recordsCopied(archive), await recordsCopied(elsewhere)], [2, 14]);
  assert.equal((await backUp(node, elsewhere)).copiedBytes, 0);
  assert.deepEqual(piecesIn(elsewhere), piecesIn(archive));
  for (const [place, location] of [
    [archive, archive],
    [elsewhere, elsewhere],
    [elsewhere, archive],
  ] as const) {
    const copy = await restoredAt(location, place);
    assert.ok(copy.stdout.includes(`Start every node with --archive ${place}`), copy.stdout);
    assert.match(copy.stdout, /may lack records that were trimmed or deleted after the backup.*archive check/);
    assert.deepEqual(await valuesOf(copy.client, "s"), values);
    assert.equal((await copy.client.services.streams.getStream({ name: "s" })).stream?.archive?.localStart, 12n);
  }
});

test("a restored cluster can't harm the archive of its original, and uses the archive once it has adopted it", async () => {
  const { archive, node } = await original();
  await fillArchived(node.client, "deleted", 9);
  await backUp(node, archive);
  const data = newPath();
  await runOk("", ["restore", archive, data]);
  await node.end("SIGTERM");
  // Without the hold, only the owner protects the objects.
  fs.rmSync(path.join(archive, "archive/holds"), { recursive: true });
  const contents = () =>
    filesIn(path.join(archive, "archive")).map((file) => [
      file,
      createHash("sha256").update(fs.readFileSync(file)).digest("hex"),
    ]);
  const [before, pieces] = [contents(), piecesIn(archive)];

  const copy = await startWithArchive(archive, data);
  const { streams } = copy.client.services;
  await streams.trimStream({ name: "s", logStart: 9n });
  await streams.deleteStream({ name: "deleted" });
  await fill(copy.client, "s", 12);
  const errors = async (activity: string) => {
    const metrics = await (await fetch(`${copy.url}/metrics`)).text();
    return Number(new RegExp(`^tailrace_archive_errors_total\\{.*"${activity}".*\\} (\\d+)`, "m").exec(metrics)?.[1]);
  };
  const sweepErrors = await errors("sweep");
  // A sweep is tried ten times in each interval.
  const hasTried = async () => (await errors("upload")) > 0 && (await errors("sweep")) > sweepErrors + 20;
  await until(async () => piecesIn(archive).join() !== pieces.join() || (await hasTried()));
  assert.deepEqual(contents(), before);
  const values = await valuesOf(copy.client, "s");
  assert.equal(values.length, 17);

  await run(copy.url, ["archive", "adopt"]);
  await archiveAll(copy.client, "s");
  await until(() => pieces.filter((key) => fs.existsSync(path.join(archive, key))).join() === pieces[2]);
  assert.deepEqual(await valuesOf(copy.client, "s"), values);
});

test("a hold keeps trimmed and deleted records restorable, until --keep removes it with its backup", async () => {
  const { archive, node, streams, values } = await original();
  await fillArchived(node.client, "deleted", 9);
  const first = await backUp(node, archive);
  const pieces = piecesIn(archive);
  await streams.deleteStream({ name: "deleted" });
  await streams.trimStream({ name: "s", logStart: 9n });
  await until(async () => ((await streams.getStream({ name: "s" })).stream?.archive?.bytes ?? 0n) < 2n << 20n);
  await sweeps(archive);
  const copy = await restoredAt(archive, archive);
  assert.deepEqual([await valuesOf(copy.client, "s"), (await valuesOf(copy.client, "deleted")).length], [values, 9]);

  const [abandoned, running] = ["20200101T000000.000Z", "20200102T000000.000Z"];
  const holdOf = (name: string) => path.join(archive, "archive/holds", name);
  for (const name of [abandoned, running]) fs.copyFileSync(holdOf(first.name), holdOf(name));
  for (const name of [abandoned, first.name]) makeOld(holdOf(name));
  const second = await backUp(node, archive, "--keep", "2");
  assert.deepEqual(holdsIn(archive), [running, first.name, second.name]);
  fs.rmSync(holdOf(running));
  const third = await backUp(node, archive, "--keep", "1");
  assert.deepEqual(holdsIn(archive), [third.name]);
  await until(() => piecesIn(archive).join() === pieces[2]);
});

test("a backup that a signal stops releases its hold, unless its manifest is written", async () => {
  const { node } = await original();
  const bucket = await MemoryBucket.start();
  const namesIn = (folder: string) => [...bucket.objects.keys()].filter((key) => key.startsWith(folder));
  const stopAt = async (request: RegExp, signal: NodeJS.Signals, isAnswered: boolean) => {
    const holding = bucket.hold(request);
    const backup = startCli(node.url, ["backup", bucket.place], bucket.program());
    const answer = await holding;
    backup.kill(signal);
    if (isAnswered) await until(() => backup.stderr().includes("Stopping")).then(answer);
    return [(await backup.ended).code, namesIn("archive/holds/").length, namesIn("backups/").length];
  };
  assert.deepEqual(await stopAt(/^PUT archive\/\d/, "SIGTERM", false), [143, 0, 0]);
  assert.deepEqual(await stopAt(/^PUT archive\/holds\//, "SIGINT", true), [130, 0, 0]);
  // A bucket that doesn't answer delays the exit only for a few seconds.
  assert.deepEqual(await stopAt(/^PUT archive\/holds\//, "SIGTERM", false), [143, 0, 0]);
  assert.deepEqual(await stopAt(/^PUT backups\//, "SIGTERM", true), [143, 1, 1]);
});

test("--list names the holds that have no backup", async () => {
  const { archive, node } = await original();
  const [first, second] = [await backUp(node, archive), await backUp(node, archive)];
  const listWithout = async ({ name }: { name: string }) => {
    fs.rmSync(path.join(archive, `backups/${name}.json`));
    const { code, stderr } = await run("", ["backup", archive, "--list"]);
    return [
      code,
      ...[...stderr.matchAll(/archive\/holds\/(\S+) in .* has no backup.*delete/g)].map(([, hold]) => hold),
    ];
  };
  assert.deepEqual(await listWithout(first), [0, first.name]);
  assert.deepEqual(await listWithout(second), [4, first.name, second.name]);
});

test(
  "a backup writes nothing to a folder whose archive belongs to another user",
  unless(process.getuid?.() === 0, "only root can give a folder to another user"),
  async () => {
    const { archive, node } = await original();
    fs.chownSync(path.join(archive, "archive"), 65534, 65534);
    const { code, stderr } = await run(node.url, ["backup", archive]);
    assert.match(stderr, /belongs to user 65534.*sudo -u '#65534'/);
    assert.deepEqual([code, fs.readdirSync(archive), holdsIn(archive)], [2, ["archive"], []]);
  },
);

test("--keep prunes a copy of the archive, but not the archive itself, nor a copy that a cluster has adopted", async () => {
  const archive = newPath();
  fs.mkdirSync(archive);
  // Its sweep deletes nothing for a day.
  const node = await start(newPath(), ["--archive", archive]);
  const client = connect(node.url);
  for (const name of ["s", "deleted", "excluded"]) await fillArchived(client, name, 10);
  const [copy, adopted] = [newPath(), newPath()];
  for (const place of [archive, copy, adopted]) await backUp(node, place);
  const adopter = await restoredAt(adopted, adopted);
  await runOk(adopter.url, ["archive", "adopt"]);
  await adopter.end("SIGTERM");
  const pieces = piecesIn(archive);
  const { streams } = client.services;
  await streams.deleteStream({ name: "deleted" });
  await streams.trimStream({ name: "s", logStart: 5n });
  await until(async () => ((await streams.getStream({ name: "s" })).stream?.archive?.bytes ?? 0n) < 2n << 20n);
  for (const place of [archive, copy, adopted]) {
    for (const key of pieces) makeOld(path.join(place, key));
    await backUp(node, place, "--keep", "1");
    await runOk("", ["restore", place, "--check"]);
  }
  assert.deepEqual([archive, copy, adopted].map(piecesIn), [pieces, [pieces[1], pieces[4], pieces[5]], pieces]);
});

test("the second release removes nothing at the archive's location", needsRelease(), async () => {
  const program = releasedProgram(secondReleasedCommit);
  const { archive, node } = await original();
  const [other, pieces] = [await start(), piecesIn(archive)];
  for (const key of pieces) makeOld(path.join(archive, key));
  for (const _ of [1, 2]) await runOk(other.url, ["backup", archive, "--keep", "1"], program);
  await backUp(node, archive);
  assert.match(
    (await run("", ["restore", archive, newPath()], program)).stderr,
    /\.json in .* written by a newer version/,
  );
  assert.deepEqual(piecesIn(archive), pieces);
});

test("a backup beside --keep gets all its archived objects, although they are trimmed before it holds them", async () => {
  const { node, streams } = await original();
  const bucket = await MemoryBucket.start();
  const backup = async (...args: string[]) =>
    JSON.parse(await runOk(node.url, ["backup", bucket.place, "--json", ...args], bucket.program()));
  await backup();
  const holding = bucket.hold(/^PUT archive\/holds\//);
  const slow = backup();
  const releaseHold = await holding;
  await streams.trimStream({ name: "s", logStart: 5n });
  await until(async () => ((await streams.getStream({ name: "s" })).stream?.archive?.bytes ?? 0n) < 3n << 20n);
  const removing = bucket.hold(/^DELETE archive\/\d/);
  const pruning = backup("--keep", "1");
  const releaseRemoval = await removing;
  releaseHold();
  const { name } = await slow;
  releaseRemoval();
  const names = [name, (await pruning).name].sort();
  for (const each of names) await runOk("", ["restore", bucket.place, "--check", "--backup", each], bucket.program());
  const holds = [...bucket.objects.keys()].flatMap((key) => /^archive\/holds\/(.*)/.exec(key)?.[1] ?? []);
  assert.deepEqual(holds.sort(), names);
});

test("a backup doesn't share objects that a running sweep may delete", async () => {
  const { archive, node } = await original();
  await node.end("SIGTERM");
  const calm = await start(node.data, ["--archive", archive]);
  const { clusterId, streams } = await backUp(calm, archive);
  const store = openStore(archive, { usedBy: "command" });
  await writeSweepNote(store, { clusterId, atMicros: Date.now() * 1000, bounds: [[streams[0].streamId, 6]] });
  const { code, stderr } = await run(calm.url, ["backup", archive]);
  assert.deepEqual([code, /being removed/.test(stderr), holdsIn(archive).length], [1, true, 1], stderr);
});

test("a backup restores whole although its range is uploaded and evicted while it runs", async () => {
  const { archive, node } = await original();
  await fill(node.client, "s", 1);
  const values = await valuesOf(node.client, "s");
  const bucket = await MemoryBucket.start();
  const holding = bucket.hold(/^PUT archive\/holds\//);
  const backup = runOk(node.url, ["backup", bucket.place], bucket.program());
  const release = await holding;
  await fillArchived(node.client, "s", 12);
  const appends = fill(node.client, "s", 12);
  release();
  await Promise.all([backup, appends]);
  await runOk("", ["restore", bucket.place, "--check"], bucket.program());
  const data = newPath();
  await runOk("", ["restore", bucket.place, data], bucket.program());
  assert.deepEqual(await valuesOf((await startWithArchive(archive, data)).client, "s"), values);
});

test("a place with another archive, or with objects but no owner, is rejected", async () => {
  const [{ archive }, node] = await Promise.all([original(), startWithArchive(newPath())]);
  await fillArchived(node.client, "s", 9);
  assert.match((await run(node.url, ["backup", archive])).stderr, /archive of another cluster.*prefix of its own/);
  const unowned = newPath();
  await backUp(node, unowned);
  fs.rmSync(path.join(unowned, "archive/owner"));
  assert.match((await run(node.url, ["backup", unowned])).stderr, /has archived objects, but no archive\/owner/);
  assert.deepEqual(holdsIn(archive), []);
});

test("damage of archived objects is reported, salvaged, and repaired by the next backup", async () => {
  const { node, values } = await original();
  const place = newPath();
  await backUp(node, place);
  const [first = "", second = ""] = piecesIn(place);
  flipBit(path.join(place, first));
  fs.rmSync(path.join(place, second));
  const check = await run("", ["restore", place, "--check"]);
  assert.match(check.stdout, /^stream "s": in the archive, offsets 0 to 3 and offsets 4 to 7 are damaged\./);
  assert.match((await run("", ["restore", place, newPath()])).stderr, /offsets 4 to 7 are damaged.*--accept-loss/s);
  const salvaged = (await runOk("", ["restore", place, "--salvage"])).trimEnd().split("\n");
  assert.deepEqual(
    salvaged.map((line) => JSON.parse(line).offset),
    [0, 2, 3],
  );
  const copy = await restoredAt(place, place, "--accept-loss");
  assert.deepEqual((await backUp(node, place)).replaced.sort(), [first, second].sort());
  assert.deepEqual(await valuesOf(copy.client, "s"), values);
});

test("a restore that loses the end of a log and the catalogue keeps the archived records", async () => {
  const { archive, node, values } = await original();
  const place = newPath();
  await backUp(node, place);
  fs.rmSync(path.join(place, "logs/0"), { recursive: true });
  for (const file of filesIn(path.join(place, "logs"))) fs.truncateSync(file, 400_000);
  const copy = await restoredAt(archive, place, "--accept-loss");
  assert.match(copy.stdout, /A restore keeps offsets 0 to 12, and loses offsets 13 to 13/);
  assert.deepEqual(await valuesOf(copy.client, "s"), values.slice(0, 13));
  await runOk(copy.url, ["archive", "adopt"]);
});

test("a restore that loses the records after the archived ones reports the gap, and no reader skips it", async () => {
  const { archive, node, streams, values } = await original();
  await streams.updateStream({ name: "s", settings: { localRetentionBytes: 0n } });
  await fill(node.client, "s", 4);
  await backUp(node, archive);
  const [lost = "", last = ""] = filesIn(path.join(archive, "logs"))
    .filter((file) => !file.includes("/logs/0/"))
    .sort((a, b) => fs.statSync(b).size - fs.statSync(a).size);
  fs.rmSync(lost);
  const { client, stdout, url } = await restoredAt(archive, archive, "--accept-loss");
  assert.match(stdout, /keeps offsets 16 to 17, and loses offsets 12 to 15.* archived offsets 0 to 11 stay readable/);
  const offsets: number[] = [];
  await assert.rejects(async () => {
    for await (const { offset } of client.stream("s").read()) offsets.push(offset);
  }, /offsets 12 to 15 are neither on the disk nor in the list/);
  assert.equal(offsets.length, 12);
  const backup = await run(url, ["backup", newPath(), "--json"]);
  assert.deepEqual(JSON.parse(backup.stdout).gaps, [{ name: "s", startOffset: 12, endOffset: 16 }]);
  assert.match(backup.stderr, /The backup lacks offsets 12 to 15 of stream "s"/);
  assert.match((await run(url, ["archive", "check"])).stderr, /checked 3 objects .*: 1 gap\. .*archive salvage/);
  await client.services.streams.trimStream({ name: "s", logStart: 16n });
  assert.deepEqual(await valuesOf(client, "s"), ["16:s 2", "17:s 3"]);

  fs.rmSync(last);
  const salvaged = (await runOk("", ["restore", archive, "--salvage"])).trimEnd().split("\n");
  const records = salvaged.map((line) => JSON.parse(line)).map(({ offset, value }) => `${offset}:${value.trimEnd()}`);
  assert.deepEqual(records, values.slice(0, 12));
});

test("restore warns of archived records that expire, and --no-retention keeps them", async () => {
  const archive = newPath();
  const node = await startWithArchive(archive);
  await fillArchived(node.client, "s", 12);
  await node.client.services.streams.updateStream({ name: "s", settings: { retentionAgeS: 600n } });
  await backUp(node, archive);
  assert.match((await run("", ["restore", archive, newPath()])).stderr, /"s": offsets 0 to 11 expire/);
  const { client } = await restoredAt(archive, archive, "--no-retention");
  const { stream } = await client.services.streams.getStream({ name: "s" });
  assert.deepEqual([stream?.settings?.retentionAgeS ?? 0n, (await valuesOf(client, "s")).length], [0n, 12]);
});

test("--keep removes no backup whose records the new one has only in a corrupt object", async () => {
  const archive = newPath();
  const node = await startWithArchive(archive);
  await fill(node.client, "s", 10);
  const { name } = await backUp(node, archive);
  await archiveAll(node.client, "s");
  flipBit(path.join(archive, piecesIn(archive)[0] ?? ""));
  assert.match((await run(node.url, ["backup", archive, "--keep", "1"])).stderr, /the new one is damaged/);
  assert.ok((await backUp(node, archive, "--keep", "1")).removed.includes(name));
  assert.equal((await valuesOf(node.client, "s")).length, 10);
});
