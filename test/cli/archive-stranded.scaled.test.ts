/** Each way in which a standalone node's log becomes older than its archive. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { before, test } from "node:test";
import { piecesIn, sweeps } from "../support/archived-streams.ts";
import { backUp, backupScene, filesIn, fill, fillArchived, flipBit, run, runOk, valuesOf } from "../support/backups.ts";
import { longTest, variantsOf } from "../support/long.ts";
import { until } from "../support/until.ts";

const options = { timeout: 120_000 };
const { newPath, startWithArchive } = backupScene();
const [original, earlyBackup, snapshot, lastData] = [newPath(), newPath(), newPath(), newPath()];
const written = new Map<string, string[]>();
type Node = Awaited<ReturnType<typeof startWithArchive>>;

/** The backup and the snapshot have 10 records of "s". The archive has 20, and 8 of "newer". */
before(async () => {
  const first = await startWithArchive(original, lastData);
  await fill(first.client, "s", 1);
  await backUp(first, earlyBackup);
  await fillArchived(first.client, "s", 9);
  await backUp(first, original);
  await first.end("SIGTERM");
  fs.cpSync(lastData, snapshot, { recursive: true });
  const node = await startWithArchive(original, lastData);
  await Promise.all([fillArchived(node.client, "s", 12), fillArchived(node.client, "newer", 10)]);
  for (const name of ["s", "newer"]) written.set(name, await textsOf(node, name));
  await node.end("SIGTERM");
}, options);

function copyOf(folder: string): string {
  const copy = newPath();
  fs.cpSync(folder, copy, { recursive: true });
  return copy;
}

async function textsOf({ client }: Node, name: string): Promise<string[]> {
  return (await valuesOf(client, name)).map((value) => value.replace(/^\d+:/, ""));
}

/** Salvages, compares the new streams with what was written, and returns their ranges. */
async function salvaged(node: Node, expectedCode = 0): Promise<string[]> {
  const { code, stdout, stderr } = await run(node.url, ["archive", "salvage", "--json"]);
  assert.equal(code, expectedCode, stderr);
  const ranges: string[] = [];
  for (const line of stdout.split("\n").filter(Boolean)) {
    const { name, startOffset, endOffset, stream } = JSON.parse(line);
    assert.deepEqual(await textsOf(node, stream), written.get(name)?.slice(startOffset, endOffset));
    ranges.push(`${name} ${startOffset}-${endOffset}`);
  }
  return ranges;
}

test(
  "records that are newer than a backup are named, kept and salvaged, and go only with --accept-loss",
  options,
  async () => {
    const [archive, data] = [copyOf(original), newPath()];
    const stranded = piecesIn(archive).slice(2);
    const named =
      /"s".* 10 records at offsets 10 to 19.*\n.*"newer".* 8 records at offsets 0 to 7.*\n.*archive salvage/;
    assert.match((await run("", ["restore", archive, data])).stderr, named);
    const node = await startWithArchive(archive, data);
    for (const [command, expectedCode] of [
      ["check", 1],
      ["adopt", 0],
    ] as const) {
      const { code, stderr } = await run(node.url, ["archive", command]);
      assert.deepEqual([code, named.test(stderr)], [expectedCode, true], stderr);
    }
    await fillArchived(node.client, "s", 16);
    await sweeps(archive);
    const status = async () => (await run(node.url, ["cluster", "status"])).stdout;
    assert.match(await status(), /the archive has 5 stranded objects/);
    const { streams } = node.client.services;
    await streams.setDefaults({ prefix: "salvaged/", settings: { writerTimeoutS: 600n } });
    await streams.setQuota({ quota: { prefix: "salvaged/s/", maxLifetimeS: 3600n } });
    assert.match((await run(node.url, ["archive", "salvage", "s"])).stderr, /has a lifetime or retention/);
    const [copy] = (await streams.listStreams({ prefix: "salvaged/" })).streams;
    assert.ok(copy?.settings && !copy.settings.writerTimeoutS);
    for (const command of ["check", "salvage"]) {
      const { stderr } = await run(node.url, ["archive", command]);
      assert.match(stderr, /"s".*; salvaged into salvaged\/s\/10-\w+\n.*"newer".*; not salvaged/);
    }
    for (const _ of [1, 2]) assert.deepEqual(await salvaged(node), ["s 10-20", "newer 0-8"]);
    const file = `${newPath()}.json`;
    assert.match(await runOk(node.url, ["archive", "adopt", "--save-plan", file]), /delete 5 stranded objects/);
    const plan = JSON.parse(fs.readFileSync(file, "utf8"));
    fs.writeFileSync(file, JSON.stringify({ ...plan, losses: plan.losses.slice(0, 1) }));
    assert.match(
      (await run(node.url, ["archive", "adopt", "--plan", file])).stderr,
      /Nothing is discarded.*of "newer"/,
    );
    assert.match(await status(), /the archive has 5 stranded objects/);
    await runOk(node.url, ["archive", "adopt", "--accept-loss"]);
    assert.doesNotMatch(await status(), /stranded/);
    await until(() => !stranded.some((file) => fs.existsSync(file)));
    await runOk(node.url, ["archive", "check"]);
  },
);

test(
  "a node on an old snapshot of its disk keeps the later records, although it reuses their ids",
  options,
  async () => {
    const archive = copyOf(original);
    const node = await startWithArchive(archive, copyOf(snapshot));
    for (const name of ["a", "b", "c"]) await fill(node.client, name, 0);
    await sweeps(archive);
    for (const name of ["a", "b", "c", "s"]) await node.client.services.streams.deleteStream({ name });
    await sweeps(archive);
    assert.deepEqual(await salvaged(node), ["s 8-20", "newer 0-8"]);
  },
);

test("records that a repair has dropped from the list are salvaged", options, async () => {
  const data = copyOf(snapshot);
  flipBit(filesIn(data).find((file) => file.endsWith(".log") && fs.statSync(file).size > 1e6) ?? "");
  await runOk("", ["repair", data, "--accept-loss"]);
  assert.deepEqual(await salvaged(await startWithArchive(copyOf(original), data)), ["s 0-20", "newer 0-8"]);
});

longTest(
  "a backup from before the first use leads to the archive, and a salvage goes on after damage",
  options,
  async () => {
    const [archive, data] = [copyOf(original), newPath()];
    const { stdout, stderr } = await run("", ["restore", earlyBackup, data, "--archive", archive]);
    assert.match(stderr, /offsets 1 to 19/);
    assert.ok(stdout.includes(`Start every node with --archive ${archive}\n`), stdout);
    flipBit(piecesIn(archive)[1] ?? "");
    const node = await startWithArchive(archive, data);
    assert.deepEqual(await salvaged(node, 1), ["s 1-5", "s 6-20", "newer 0-8"]);
    assert.match((await run(node.url, ["archive", "check"])).stderr, /"s".*; only 18 records salvaged into /);
  },
);

longTest("a restored stream that is deleted before the adoption leaves its later records", options, async () => {
  const [archive, data] = [copyOf(original), newPath()];
  await run("", ["restore", archive, data]);
  const node = await startWithArchive(archive, data);
  await node.client.services.streams.deleteStream({ name: "s" });
  await run(node.url, ["archive", "adopt"]);
  await sweeps(archive);
  assert.deepEqual(await salvaged(node), ["s 8-20", "newer 0-8"]);
});

for (const [cause, action, kept] of variantsOf([
  ["a repair", "deleted", "s 0-20"],
  ["a start from a snapshot", "trimmed", "s 8-20"],
  ["a repair", "trimmed", "s 0-20"],
  ["a start from a snapshot", "deleted", "s 0-20"],
])) {
  test(`after ${cause}, a stream that is ${action} before any survey leaves its lost records`, options, async () => {
    const [archive, data] = [copyOf(original), copyOf(snapshot)];
    if (cause === "a repair") {
      flipBit(filesIn(data).find((file) => file.endsWith(".log") && fs.statSync(file).size > 1e6) ?? "");
      await runOk("", ["repair", data, "--accept-loss"]);
    }
    const unmounted = await startWithArchive(newPath(), data);
    const { streams, log } = unmounted.client.services;
    if (action === "deleted") await streams.deleteStream({ name: "s" });
    else {
      for (let count = 0; count < 40; count++)
        await log.append({ stream: "s", records: [{ value: new Uint8Array(100_000) }] });
      await streams.trimStream({ name: "s", logStart: 45n });
    }
    await unmounted.end("SIGTERM");
    const node = await startWithArchive(archive, data);
    await sweeps(archive);
    assert.deepEqual(await salvaged(node), [kept, "newer 0-8"]);
  });
}

test("check and salvage give no all-clear for an archive that the restore wasn't told of", options, async () => {
  const data = newPath();
  await run("", ["restore", earlyBackup, data]);
  const node = await startWithArchive(copyOf(original), data);
  for (const command of ["check", "salvage"]) {
    const { code, stderr } = await run(node.url, ["archive", command]);
    assert.deepEqual([code, /restore it again with --archive/.test(stderr)], [1, true], stderr);
  }
});
