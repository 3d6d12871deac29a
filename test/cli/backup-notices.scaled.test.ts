/** The choices and notices of `backup` and `restore`, and how they work with the released versions. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { connect, text } from "../../src/client/index.ts";
import { backUp, backupScene, fill, namesOf, run, runOk, valuesOf } from "../support/backups.ts";
import { longTest } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { needsRelease, releasedCommit, secondReleasedCommit } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { until } from "../support/until.ts";

const { newPath, start, restored, running } = backupScene();
const needsReleased = needsRelease();

test("a backup of chosen streams says so, and displaces no backup of all", async () => {
  const [node, location] = [await start(), newPath()];
  for (const name of ["a/1", "a/2", "b"]) await connect(node.url).stream(name, { codec: text }).append(name);
  const whole = await backUp(node, location);
  const { removed } = await backUp(node, location, "--streams", "a/*", "--exclude", "a/2", "--keep", "1");
  assert.deepEqual(removed, []);
  const copy = await restored(location);
  assert.deepEqual([await namesOf(copy), await valuesOf(copy, "a/1")], [["a/1"], ["0:a/1"]]);
  assert.match(copy.stderr, new RegExp(`with all streams, add --backup ${whole.name}.*made with --streams a/`, "s"));
  const misspelt = await run(node.url, ["backup", location, "--streams", "b,c"]);
  assert.deepEqual([misspelt.code, /No stream of the cluster matches "c"/.test(misspelt.stderr)], [4, true]);
});

test("restore and --check say which cluster's backup they take, and restore says to purge caches", async () => {
  const location = newPath();
  const [first, second] = [await backUp(await start(), location), await backUp(await start(), location)];
  const said = `Taking the newest, ${second.name} of cluster ${second.clusterId}. For another cluster, add --cluster ${first.clusterId}`;
  for (const target of ["--check", newPath()]) {
    const { code, stdout, stderr } = await run("", ["restore", location, target]);
    assert.equal(stdout.includes("later rules and blocks are gone"), target !== "--check");
    assert.deepEqual([code, stderr.includes(said)], [0, true], stderr);
  }
  const { stdout, stderr } = await run("", ["restore", location, newPath(), "--json", "--cluster", first.clusterId]);
  assert.equal(JSON.parse(stdout).name, first.name);
  assert.match(stderr, /^tailrace: Repeat the erasures[^\n]*\ntailrace: Purge any CDN or caching proxy[^\n]*\n$/);
});

test("restore warns that closes may be pushed again, if the backup has consumers", async () => {
  const [node, location] = [await start(), newPath()];
  const stream = connect(node.url).stream("s", { codec: text });
  await stream.append("a");
  await stream.cursor("c").commit(1);
  await backUp(node, location);
  assert.match(await runOk("", ["restore", location, newPath()]), /push resume.*must not overwrite/);
});

test("restore warns of the records that retention will delete, and --no-retention keeps them", async () => {
  const [node, location] = [await start(), newPath()];
  const client = connect(node.url);
  for (const [name, retentionAgeS] of [
    ["brief", 1_800n],
    ["lasting", 86_400n],
  ] as const) {
    await client.services.streams.createStream({ name, settings: { retentionAgeS } });
    for (const value of ["a", "b"]) await client.stream(name, { codec: text }).append(value);
  }
  await backUp(node, location);
  const { stderr } = await run("", ["restore", location, newPath()]);
  assert.match(stderr, /^tailrace: stream "brief": offsets 0 to 1 expire.*\n.* of 1 stream .*--no-retention/);

  const copy = await restored(location, "--no-retention");
  const { streams } = copy.services;
  const { stream } = await streams.getStream({ name: "brief" });
  assert.deepEqual([copy.stderr, stream?.settings?.retentionAgeS], ["", 0n]);
  assert.deepEqual(await valuesOf(copy, "brief"), ["0:a", "1:b"]);
  await streams.updateStream({ name: "brief", settings: { retentionAgeS: 1n } });
  await streams.resumeRetention({ streams: ["brief"] });
  await until(async () => (await streams.getStream({ name: "brief" })).stream?.logStart === 2n);
});

test("--metrics-file has the time of the last success, and 0 before the first", async () => {
  const [node, location, file] = [await start(), newPath(), newPath()];
  const timeAfter = async (code: number, ...args: string[]) => {
    assert.equal((await run(node.url, ["backup", location, "--metrics-file", file, ...args])).code, code);
    return Number(
      /^tailrace_backup_last_success_timestamp_seconds{.*} (\d+)$/m.exec(fs.readFileSync(file, "utf8"))?.[1],
    );
  };
  assert.equal(await timeAfter(4, "--streams", "none"), 0);
  const beginS = Math.floor(Date.now() / 1000);
  const timeS = await timeAfter(0);
  assert.ok(timeS >= beginS && timeS <= Date.now() / 1000);
  assert.equal(await timeAfter(4, "--streams", "none"), timeS);
});

test("a backup of a node of version 0.1.0 says what to do", needsReleased, async () => {
  const node = await startNode({ data: newPath(), program: releasedProgram(releasedCommit) });
  running.push(node);
  const { code, stderr } = await run(node.url, ["backup", newPath()]);
  assert.equal(code, 1);
  assert.match(stderr, /version 0\.1\.0, which has no backups.*Upgrade all nodes.*copy its folder/);
});

test("this version and the second release restore and extend each other's backups", needsReleased, async () => {
  const program = releasedProgram(secondReleasedCommit);
  const [node, location, data] = [await startNode({ data: newPath(), program }), newPath(), newPath()];
  running.push(node);
  const client = connect(node.url);
  await fill(client, "s", 5);
  await runOk(node.url, ["backup", location], program);
  const copy = await restored(location);
  assert.deepEqual(await valuesOf(copy, "s"), await valuesOf(client, "s"));
  assert.equal((await backUp(node, location, "--keep", "1")).copiedBytes, 0);

  await client.stream("s", { codec: text }).append("new");
  await backUp(node, location);
  await runOk("", ["restore", location, data], program);
  const old = await startNode({ data, program });
  running.push(old);
  assert.deepEqual(await valuesOf(connect(old.url), "s"), await valuesOf(client, "s"));
  // The release can't read a catalogue with branches, and would restore no stream.
  const branched = newPath();
  await backUp(copy, branched);
  assert.match((await run("", ["restore", branched, newPath()], program)).stderr, /written by a newer version/);
  await backUp(node, location, "--exclude", "s");
  assert.match((await run("", ["restore", location, "--check"], program)).stderr, /written by a newer version/);
});

longTest("the pieces of 16 MiB that the second release has written are not copied again", needsReleased, async () => {
  const [node, location] = [await start(), newPath()];
  const stream = connect(node.url).stream("s");
  for (let i = 0; i < 34; i++) await stream.append(new Uint8Array(1 << 19));
  await runOk(node.url, ["backup", location], releasedProgram(secondReleasedCommit));
  await stream.append(new Uint8Array(1 << 19));
  assert.equal((await backUp(node, location, "--keep", "1")).copiedBytes >> 19, 1);
  await runOk("", ["restore", location, "--check"]);
});

test("restore pauses idle lifetimes, and --no-lifetimes removes them", async () => {
  const [node, location] = [await start(), newPath()];
  await using client = connect(node.url);
  await client.stream("used", { codec: text, idleTtlMs: 600_000 }).append("a");
  await client.stream("empty", { idleTtlMs: 900_000 }).create();
  await backUp(node, location);
  assert.match(await runOk("", ["restore", location, newPath()]), /Retention and expiry are paused/);
  const copy = await restored(location, "--no-lifetimes");
  assert.equal(copy.stderr, "");
  for (const name of ["used", "empty"]) {
    await copy.stream(name, { codec: text }).append("b");
    const { stream } = await copy.services.streams.getStream({ name });
    assert.deepEqual([stream?.name, stream?.settings?.idleTtlS ?? 0n, stream?.keptUntil], [name, 0n, undefined]);
  }
});
