/** Backups with corrupt or missing files. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, test } from "node:test";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { backUp, backupScene, filesIn, fill, flipBit, namesOf, run, runOk, valuesOf } from "../support/backups.ts";
import { startCli } from "../support/cli.ts";
import { longTest } from "../support/long.ts";
import type { NodeProcess } from "../support/node-process.ts";
import { until } from "../support/until.ts";

const { newPath, start, restored } = backupScene();
const intact = newPath();
let node: NodeProcess;
let firstName: string;

before(async () => {
  node = await start();
  const client = connect(node.url);
  await fill(client, "large", 15);
  for (const name of ["small", "whole"]) await client.stream(name, { codec: text }).append(name);
  await client.stream("large").cursor("ahead").commit(15);
  await client.stream("large").cursor("behind").commit(2);
  await client.services.consumers.setGroup({ stream: "large", group: "mail", offset: 14n });
  firstName = (await backUp(node, intact)).name;
  await backUp(node, intact);
});

/** A copy of the place, and the files of each log in it. */
function copyOfPlace() {
  const location = newPath();
  fs.cpSync(intact, location, { recursive: true });
  const { content } = JSON.parse(fs.readFileSync(path.join(location, "backups", `${firstName}.json`), "utf8"));
  const piece = (name: string, at: number): string =>
    path.join(location, content.logs.find((log: { name: string }) => log.name === name).pieces.at(at));
  return { location, piece };
}

const offsetsOf = async (client: Tailrace, name: string) =>
  (await valuesOf(client, name)).map((value) => Number.parseInt(value, 10));
const append = async (client: Tailrace, name: string) => (await client.stream(name).append(new Uint8Array(1))).offset;

test("--check lists all damage by stream and offsets, and --accept-loss restores the rest", async () => {
  const { location, piece } = copyOfPlace();
  flipBit(piece("large", 1));
  fs.rmSync(piece("small", 0));
  const lines = [
    'stream "large": offsets 5 to 7 are damaged. A restore keeps offsets 8 to 14, and loses offsets 0 to 7. The next offset stays 15',
    'stream "small": offsets up to 0 are damaged. A restore keeps no records, and loses offsets up to 0. The next offset stays 1',
  ].join("\n");
  const check = await run("", ["restore", location, "--check"]);
  assert.deepEqual([check.code, check.stdout], [1, `${lines}\n`]);
  assert.match(check.stderr, /has 2 damaged files.* --accept-loss/);
  const rejected = await run("", ["restore", location, newPath()]);
  assert.deepEqual([rejected.code, /--accept-loss/.test(rejected.stderr)], [1, true], rejected.stderr);

  const copy = await restored(location, "--accept-loss");
  assert.ok(copy.stdout.startsWith(lines), copy.stdout);
  assert.deepEqual(await offsetsOf(copy, "large"), [8, 9, 10, 11, 12, 13, 14]);
  assert.deepEqual([await valuesOf(copy, "small"), await valuesOf(copy, "whole")], [[], ["0:whole"]]);
  assert.deepEqual([await append(copy, "large"), await append(copy, "small")], [15, 1]);
  // The restored cluster can be backed up to the same place.
  await runOk("", ["restore", location, "--check", "--backup", (await backUp(copy, location)).name]);
});

test("a plan accepts the damage that it lists, and no more", async () => {
  const { location, piece } = copyOfPlace();
  const file = `${newPath()}.json`;
  flipBit(piece("large", 1));
  assert.match(await runOk("", ["restore", location, "--backup", firstName, "--save-plan", file]), /DIR --plan /);
  assert.match(
    await runOk("", ["restore", location, newPath(), "--plan", file]),
    new RegExp(`restored backup ${firstName} `),
  );
  const fewer = await run("", ["restore", location, newPath(), "--plan", file, "--streams", "small"]);
  assert.match(fewer.stderr, /was saved without --streams/);
  fs.rmSync(piece("small", 0));
  const { code, stderr } = await run("", ["restore", location, newPath(), "--plan", file]);
  assert.deepEqual([code, /the plan doesn't list: offsets 0 to 0 of "small"/.test(stderr)], [1, true], stderr);
});

test("--salvage prints every intact record that a restore loses", async () => {
  const { location, piece } = copyOfPlace();
  flipBit(piece("large", 1));
  // With a corrupt header, the next batch must be searched for.
  const bytes = fs.readFileSync(piece("large", 0));
  const header = bytes.lastIndexOf("TR\x01\x00", bytes.indexOf("large 1 "));
  fs.writeFileSync(piece("large", 0), bytes.fill(0, header, header + 20));
  const salvaged = async (...args: string[]) => {
    const lines = (await runOk("", ["restore", location, "--salvage", ...args])).trimEnd().split("\n");
    return lines.map((line) => JSON.parse(line)).map(({ stream, offset, value }) => [stream, offset, value.trimEnd()]);
  };
  const records = (...offsets: number[]) => offsets.map((offset) => ["large", offset, `large ${offset}`]);
  assert.deepEqual(await salvaged(), records(0, 2, 3, 4, 6, 7));
  assert.deepEqual(await salvaged("--part", "first"), records(2, 3, 4, 6, 7, 8, 9, 10, 11, 12, 13, 14));
  assert.match((await run("", ["restore", location, newPath(), "--accept-loss"])).stderr, /--salvage/);
});

test("a file that can't be read counts as damage of that file alone", async () => {
  const { location, piece } = copyOfPlace();
  for (const name of ["small", "large"]) fs.rmSync(piece(name, 0));
  fs.mkdirSync(piece("small", 0));
  fs.symlinkSync(piece("large", 0), piece("large", 0));
  const { code, stdout, stderr } = await run("", ["restore", location, "--check"]);
  assert.deepEqual([code, stdout.match(/^stream "\w+"/gm)], [1, ['stream "large"', 'stream "small"']], stderr);
  assert.match(stderr, /is unreadable: EISDIR/);
  assert.deepEqual(await valuesOf(await restored(location, "--accept-loss"), "whole"), ["0:whole"]);
  await backUp(node, location);
  await runOk("", ["restore", location, "--check", "--backup", firstName]);
});

test("cursors and groups move back to the end of a stream that has lost its end", async () => {
  const { location, piece } = copyOfPlace();
  flipBit(piece("large", 1));
  const copy = await restored(location, "--accept-loss", "--part", "first");
  assert.match(copy.stdout, /keeps offsets 0 to 4, and loses offsets 5 to 14. New records reuse the offsets from 5 on/);
  assert.deepEqual(await offsetsOf(copy, "large"), [0, 1, 2, 3, 4]);
  const cursor = (name: string) => copy.stream("large").cursor(name).get();
  const { group } = await copy.services.consumers.getGroup({ stream: "large", group: "mail" });
  assert.deepEqual([await cursor("ahead"), await cursor("behind"), group?.nextOffset], [5, 2, 5n]);
  assert.equal(await append(copy, "large"), 5);
});

test("the streams survive the loss of the catalogue and of the cursors", async () => {
  const { location, piece } = copyOfPlace();
  for (const name of ["_meta", "_consumers"]) fs.rmSync(piece(name, 0));
  const copy = await restored(location, "--accept-loss");
  assert.deepEqual(await namesOf(copy), ["large", "small", "whole"]);
  assert.deepEqual([(await offsetsOf(copy, "large")).length, await valuesOf(copy, "whole")], [15, ["0:whole"]]);
  await copy.stream("whole").cursor("new").commit(1);
  assert.equal(await append(copy, "new"), 0);
});

test("the next backup replaces what a check has found damaged, which repairs the earlier backups", async () => {
  const { location, piece } = copyOfPlace();
  flipBit(piece("large", 0));
  fs.rmSync(piece("large", 1));
  fs.appendFileSync(piece("large", 2), "x");
  for (const name of ["small", "_meta", "_consumers"]) flipBit(piece(name, -1));
  assert.equal((await run("", ["restore", location, "--check"])).code, 1);
  await append(connect(node.url), "small");
  const { replaced, name } = await backUp(node, location);
  assert.equal(replaced.length, 6);
  for (const each of [firstName, name]) await runOk("", ["restore", location, "--check", "--backup", each]);
  assert.equal((await backUp(node, location)).copiedBytes, 0);
});

longTest("a backup repairs a small piece that only earlier backups use", {}, async () => {
  const [own, location] = [await start(), newPath()];
  const client = connect(own.url);
  await fill(client, "s", 1);
  const first = await backUp(own, location);
  const [small = ""] = filesIn(location).filter((file) => fs.statSync(file).size > 300_000);
  await fill(client, "s", 4);
  await backUp(own, location);
  flipBit(small);
  const check = async (name: string) => (await run("", ["restore", location, "--check", "--backup", name])).code;
  assert.equal(await check(first.name), 1);
  assert.deepEqual((await backUp(own, location)).replaced, [path.relative(location, small)]);
  assert.equal(await check(first.name), 0);
});

test("a backup replaces a damaged copy of the catalogue without a check", async () => {
  const { location, piece } = copyOfPlace();
  flipBit(piece("_meta", 0));
  await backUp(node, location);
  await runOk("", ["restore", location, "--check"]);
});

test("intact streams can be chosen from a damaged backup", async () => {
  const { location, piece } = copyOfPlace();
  flipBit(piece("large", 0));
  await runOk("", ["restore", location, "--check", "--exclude", "large"]);
  const copy = await restored(location, "--streams", "w*");
  assert.deepEqual([await namesOf(copy), await valuesOf(copy, "whole")], [["whole"], ["0:whole"]]);
  assert.equal(await append(copy, "large"), 0);
  assert.equal(await copy.stream("large").cursor("ahead").get(), undefined);
});

test("a backup waits for the repair of a corrupt stream, and names a stream that stays corrupt", async () => {
  const data = newPath();
  await runOk("", ["restore", intact, data]);
  const { url } = await start(data);
  const [segment = ""] = filesIn(path.join(data, "groups"))
    .filter((file) => fs.statSync(file).size > 1 << 20)
    .sort();
  flipBit(segment);
  const failures = async () =>
    /^tailrace_calls_total.*ReadLog.*data_loss.*$/im.test(await (await fetch(`${url}/metrics`)).text());
  const waiting = startCli(url, ["backup", newPath()]);
  await until(failures, waiting.stderr);
  flipBit(segment);
  assert.equal((await waiting.ended).code, 0, waiting.stderr());

  flipBit(segment);
  const { code, stderr } = await run(url, ["backup", newPath()]);
  assert.deepEqual([code, /it is corrupt, and no replica .* add --exclude large\./.test(stderr)], [1, true], stderr);
  await runOk(url, ["backup", newPath(), "--exclude", "large"]);
});
