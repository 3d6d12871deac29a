/** Streams that close and expire, on the command line, and through backups and the offline tools. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { flip } from "../offline/folders.ts";
import { backUp, backupScene, namesOf, run, runOk } from "../support/backups.ts";
import { runCli, startCli } from "../support/cli.ts";
import { until } from "../support/until.ts";

const { newPath, start, restored } = backupScene();
const options = { timeout: 180_000 };

async function append(url: string, input: string, ...args: string[]) {
  const { code, stdout, stderr } = await runCli(url, ["append", ...args], Buffer.from(input));
  return { code, output: `${stdout}${stderr}` };
}

const describeOf = async (url: string, name: string) => await (await fetch(`${url}/v1/streams/${name}`)).json();

test("read --follow exits with 0 at a close, and later appends say why they fail", options, async () => {
  const { url } = await start();
  await append(url, "a\n", "s");
  const follower = startCli(url, ["read", "s", "--follow"]);
  await until(() => follower.stdout() === "a\n");
  assert.match(await runOk(url, ["streams", "close", "s"]), /^closed s \(id \d+\): ends at offset 1\n$/);
  const { code, stderr } = await follower.ended;
  assert.deepEqual([code, stderr], [0, ""]);
  assert.match(await runOk(url, ["streams", "close", "s"]), /^already closed: s/);
  assert.match(await runOk(url, ["streams", "ls"]), /s \(closed\)\n$/);
  const late = await append(url, "b\n", "s");
  assert.deepEqual([late.code, /it is closed, and ends at offset 1/.test(late.output)], [1, true], late.output);
});

test(
  "append --close closes with the last batch, can be repeated, and leaves a failed input open",
  options,
  async () => {
    const { url } = await start();
    const file = newPath();
    fs.writeFileSync(file, "a\nb\n");
    const args = ["append", "s", file, "--close", "--producer", "p", "--idle-ttl", "1d", "--json"];
    const { index, closed } = JSON.parse(await runOk(url, args));
    const { nextIndex, settings } = await describeOf(url, "s");
    assert.deepEqual([closed, Number(nextIndex), settings.idleTtlS], [true, index + 1, "86400"]);
    assert.equal(JSON.parse(await runOk(url, args)).records, 0);
    assert.match(
      (await append(url, "", "empty", "--close")).output,
      /appended 0 records to empty. The stream is closed/,
    );
    await append(url, "1\n", "json", "--content-type", "application/json", "--writer-sequence", "1");
    assert.match((await append(url, "{\n", "json", "--close")).output, /accepts only JSON/);
    assert.match(
      (await append(url, "2\n", "json", "--close", "--writer-sequence", "1")).output,
      /not above the last one/,
    );
    assert.equal((await describeOf(url, "json")).closed, false);
  },
);

test("defaults are set, listed and removed", options, async () => {
  const { url } = await start();
  await runOk(url, ["streams", "defaults", "set", "a/*", "--idle-ttl", "90s", "--retention-bytes", "none"]);
  assert.equal(await runOk(url, ["streams", "defaults", "ls"]), "a/*: retention bytes none, idle ttl 90 s\n");
  await runOk(url, ["streams", "create", "a/1"]);
  await runOk(url, ["streams", "defaults", "rm", "a/"]);
  await runOk(url, ["streams", "create", "a/2"]);
  const lifetimes = [await describeOf(url, "a/1"), await describeOf(url, "a/2")].map(
    ({ settings }) => settings.idleTtlS,
  );
  assert.deepEqual(lifetimes, ["90", "0"]);
  assert.match((await run(url, ["streams", "defaults", "set", "a b", "--idle-ttl", "1s"])).stderr, /Invalid prefix/);
  assert.match((await run(url, ["streams", "defaults", "set", "", "--idle-ttl", "1s"])).stderr, /prefix is empty/);
});

test("a restore keeps closes and defaults, renews idle streams, and warns of a fixed expiry", options, async () => {
  const [node, location] = [await start(), newPath()];
  await runOk(node.url, ["streams", "defaults", "set", "idle/", "--idle-ttl", "1h"]);
  await append(node.url, "a\n", "idle/1", "--close");
  await append(node.url, "a\n", "fixed", "--expires-at", "+30m");
  await backUp(node, location);
  const before = await describeOf(node.url, "idle/1");
  const copy = await restored(location);
  assert.match(copy.stderr, /stream "fixed": the whole stream expires at/);
  await until(async () => (await describeOf(copy.url, "idle/1")).keptUntil > before.keptUntil);
  assert.match((await append(copy.url, "b\n", "idle/1")).output, /it is closed/);
  assert.equal(await runOk(copy.url, ["streams", "defaults", "ls"]), "idle/*: idle ttl 3600 s\n");
  const kept = await restored(location, "--no-retention");
  const { keptUntil, settings } = await describeOf(kept.url, "fixed");
  assert.deepEqual([await namesOf(kept), keptUntil, settings.expiresAt], [["fixed", "idle/1"], undefined, undefined]);
});

test("verify accepts closed streams, and a repair that rebuilds the catalogue keeps lifetimes", options, async () => {
  const data = newPath();
  const node = await start(data);
  await append(node.url, "a\n", "the-answer", "--close-reason", "failed", "--expires-at", "2100-01-01T00:00:00Z");
  await node.end("SIGTERM");
  await runOk("", ["verify", data]);
  assert.equal(JSON.parse(await runOk("", ["inspect", data, "--stream", "the-answer", "--json"])).closed, true);
  // The first mention of the name is the creation in `_meta`.
  flip(data, "journal/0", fs.readFileSync(path.join(data, "journal/0")).indexOf("the-answer"));
  assert.match(await runOk("", ["repair", data, "--accept-loss"]), /rebuilt from the remaining streams \(1\)/);
  const { url } = await start(data);
  const { closeReason, keptUntil } = await describeOf(url, "the-answer");
  assert.deepEqual([closeReason, keptUntil], ["CLOSE_REASON_FAILED", "2100-01-01T00:00:00Z"]);
  assert.match(await (await fetch(`${url}/v1/cluster`)).text(), /"blockedBy":\[[^\]]*"close_reasons"/);
});

test("streams fork copies a stream, and a backup keeps the fork and its origin", options, async () => {
  const node = await start();
  const { url } = node;
  await append(url, "a\nb\nc\n", "s");
  await runOk(url, ["streams", "trim", "s", "1"]);
  const fork = ["streams", "fork", "s", "f", "--at", "2", "--retention-age", "1d"];
  assert.match(await runOk(url, fork), /^created f \(id \d+\): fork of s at offset 2\n$/);
  const { isNew, endOffset, forkedFrom, settings } = JSON.parse(await runOk(url, [...fork, "--json"]));
  assert.deepEqual([isNew, endOffset, forkedFrom.source, settings.retentionAgeS], [false, 2, "s", 86_400]);
  assert.match((await run(url, ["streams", "fork", "s", "g", "--at", "4"])).stderr, /the next offset is 3/);
  await runOk(url, ["streams", "rm", "s"]);
  const place = newPath();
  await backUp(node, place);
  const copy = await restored(place);
  assert.equal(await runOk(copy.url, ["read", "f"]), "b\n");
  assert.match(await runOk(copy.url, ["streams", "describe", "f"]), /forked from +s \(id \d+\) at offset 2\n/);
  await copy.close();
});
