/** Snapshots in the archive, in backups and in the folder of a stopped node. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { before, test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { python, readByPage } from "../format/both-readers.ts";
import { archiveArgs } from "../support/archived-streams.ts";
import { backUp, backupScene, filesIn, run, runOk } from "../support/backups.ts";
import { JsonRpcs } from "../support/fork-cases.ts";
import { until } from "../support/until.ts";
import { copied } from "./folders.ts";

const options = { timeout: 120_000 };
const { newPath, start, restored } = backupScene();
const [data, backups] = [newPath(), newPath()];
const rpcsOf = ({ url }: { url: string }) => new JsonRpcs(() => url);
/** Fills a segment. */
const large = (text: string) => text.padEnd(1 << 20);
let firstBackup: string;

before(async () => {
  const node = await start(data);
  const rpcs = rpcsOf(node);
  await rpcs.create("doc", ["0", "1", "2"]);
  await rpcs.setSnapshot("doc", 2, large("<first>"));
  await rpcs.trim("doc", 2);
  firstBackup = (await backUp(node, backups)).name;
  await rpcs.setSnapshot("doc", 3, large("<second>"));
  await backUp(node, backups);
  await node.end("SIGTERM");
}, options);

/** Changes a byte of the text, in all files that have it. */
function corrupt(folder: string, text: string): string {
  for (const file of filesIn(folder)) {
    const bytes = fs.readFileSync(file);
    const at = bytes.indexOf(text);
    if (at >= 0) fs.writeFileSync(file, bytes.fill(0, at, at + 1));
  }
  return folder;
}

test("each backup restores the snapshot of its time, even if no record came between them", options, async () => {
  await using latest = await restored(backups);
  assert.equal(await rpcsOf(latest).snapshot("doc"), "3:<second>");
  await using earlier = await restored(backups, "--backup", firstBackup);
  assert.equal(await rpcsOf(earlier).snapshot("doc"), "2:<first>");
});

test("the restore of a damaged backup says which snapshot it keeps", options, async () => {
  await using head = await restored(corrupt(copied(backups), "<second>"), "--accept-loss");
  assert.match(head.stderr, /"doc": the snapshot at offset 2 is kept/);
  assert.equal(await rpcsOf(head).snapshot("doc"), "2:<first>");
  await using tail = await restored(corrupt(copied(backups), "<first>"), "--accept-loss", "--part", "last");
  assert.match(tail.stderr, /"doc": no snapshot is kept/);
  assert.equal(await rpcsOf(tail).snapshot("doc"), undefined);
});

test("inspect describes the snapshot, and prints its value only with --batch", options, async () => {
  const inspect = (...args: string[]) => runOk("", ["inspect", data, "--stream", "doc", "--json", ...args]);
  const summary = await inspect();
  const { offset, sizeBytes, index } = JSON.parse(summary).snapshot;
  assert.deepEqual([offset, sizeBytes, summary.length < 10_000], [3, 1 << 20, true]);
  assert.equal(atob(JSON.parse(await inspect("--batch", String(index))).says.value).trimEnd(), "<second>");
});

test("verify finds a corrupt snapshot, and a repair returns to the one before it", options, async () => {
  const folder = copied(data);
  corrupt(`${folder}/groups`, "<second>");
  assert.equal((await run("", ["verify", folder])).code, 1);
  assert.match(await runOk("", ["repair", folder, "--accept-loss"]), /the snapshot at offset 2 is kept/);
  assert.equal(await rpcsOf(await start(folder)).snapshot("doc"), "2:<first>");
});

test("a catalogue that is rebuilt from the streams still keeps older versions out", options, async () => {
  const [damaged, folder] = [corrupt(copied(backups), "snapshots"), newPath()];
  await runOk("", ["restore", damaged, folder, "--accept-loss"]);
  assert.match(await runOk("", ["inspect", folder, "--stream", "_meta", "--json"]), /"snapshots"/);
});

test("reader.py derives the same snapshot as the checkpoints", { ...options, ...python }, () => {
  const { errors, summary } = readByPage(data);
  assert.deepEqual([errors, summary.snapshots], [[], 1]);
});

test("an archived snapshot is served, forked and restored, and doesn't stop retention", options, async () => {
  const [archive, folder, place, restoredFolder] = [newPath(), newPath(), newPath(), newPath()];
  fs.mkdirSync(archive);
  const node = await start(folder, archiveArgs(archive));
  const rpcs = rpcsOf(node);
  await rpcs.create("old", ["0", "1"], { segmentMaxBytes: 1 << 20, localRetentionBytes: 1 << 20 });
  // The last two get segments without records.
  for (const text of ["<a>", "<b>", "<archived>"]) await rpcs.setSnapshot("old", 2, large(text));
  await rpcs.trim("old", 2);
  for (let count = 0; count < 7; count++) await rpcs.append("old", ["x".repeat(600_000)]);
  await until(async () => Number((await rpcs.get("old")).stream.archive?.localStart) >= 6);
  assert.equal(await rpcs.snapshot("old"), "2:<archived>");
  assert.equal((await rpcs.records("old")).length, 8);
  // A save is checked also at the border of the archive.
  const offset = (await rpcs.get("old")).stream.archive.localStart;
  const foreign = { name: "old", offset, previousDigest: btoa("12345678"), value: btoa("lost") };
  assert.match((await rpcs.call("StreamService/SetSnapshot", foreign)).message, /different record/);
  await rpcs.fork({ name: "fork", source: "old", endOffset: 2 });
  assert.equal(await rpcs.snapshot("fork"), "2:<archived>");
  await runOk(node.url, ["archive", "check"]);

  await backUp(node, place, "--streams", "old");
  await runOk("", ["restore", place, restoredFolder]);
  const piece = present(
    filesIn(place).find((file) => fs.readFileSync(file).includes("<archived>")),
    "it is copied",
  );
  const copy = await start(restoredFolder, archiveArgs(place));
  assert.equal(await rpcsOf(copy).snapshot("old"), "2:<archived>");
  await copy.end("SIGKILL");
  fs.rmSync(piece);
  const damaged = rpcsOf(await start(restoredFolder, archiveArgs(place)));
  assert.equal((await damaged.call("StreamService/GetSnapshot", { name: "old" })).code, "data_loss");

  await rpcs.call("StreamService/UpdateStream", { name: "old", settings: { retentionBytes: 3_500_000 } });
  await until(async () => (await rpcs.get("old")).stream.snapshot === undefined);
});
