/** Backups that run at the same time in one place. The bucket holds a request, so that each order of steps is certain. */
import assert from "node:assert/strict";
import { before, test } from "node:test";
import { connect, text } from "../../src/client/index.ts";
import { backUp, backupScene, run, runOk } from "../support/backups.ts";
import { startCli } from "../support/cli.ts";
import { variantsOf } from "../support/long.ts";
import { MemoryBucket } from "../support/memory-bucket.ts";

const { newPath, start, restored } = backupScene();
/** Two clusters whose stream "shared" has the same batches, so their backups share its pieces. */
let [original, clone] = ["", ""];
/** A backup of the original, from before it deleted "shared". */
let objects: MemoryBucket["objects"];

before(async () => {
  const node = await start();
  original = node.url;
  await connect(original).stream("shared", { codec: text }).append("record");
  const [location, bucket] = [newPath(), await MemoryBucket.start()];
  await backUp(node, location);
  clone = (await restored(location)).url;
  await runOk(original, ["backup", bucket.place], bucket.program());
  objects = bucket.objects;
  await connect(original).services.streams.deleteStream({ name: "shared" });
});

async function bucketWithOldBackup() {
  const bucket = await MemoryBucket.start();
  for (const [key, object] of objects) bucket.objects.set(key, object);
  const backup = async (server: string, ...args: string[]) =>
    JSON.parse(await runOk(server, ["backup", bucket.place, "--json", ...args], bucket.program()));
  const assertIntact = async ({ name }: { name: string }) => {
    const { code, stderr } = await run("", ["restore", bucket.place, "--check", "--backup", name], bucket.program());
    assert.equal(code, 0, stderr);
  };
  return { bucket, backup, assertIntact };
}

test("a backup can be restored although --keep has removed its reused pieces while it ran", async () => {
  const { bucket, backup, assertIntact } = await bucketWithOldBackup();
  const held = bucket.hold(/^PUT backups\//);
  const slow = backup(clone);
  const release = await held;
  assert.equal((await backup(original, "--keep", "1")).removed.length, 1);
  release();
  await assertIntact(await slow);
  assert.equal([...bucket.objects.keys()].filter((key) => key.startsWith("backups/")).length, 2);
});

for (const step of variantsOf([/^PUT removing\/|^DELETE logs\//, /^DELETE backups\//, /^DELETE logs\//])) {
  test(`a backup can be restored although --keep was paused at ${step.source} while it ran`, async () => {
    const { bucket, backup, assertIntact } = await bucketWithOldBackup();
    const held = bucket.hold(step);
    const pruning = backup(original, "--keep", "1");
    const release = await held;
    const quick = await backup(clone);
    release();
    await assertIntact(await pruning);
    await assertIntact(quick);
  });
}

test("two backups with --keep 1 don't remove each other", async () => {
  const { bucket, backup, assertIntact } = await bucketWithOldBackup();
  const held = bucket.hold(/^PUT backups\//);
  const slow = backup(original, "--keep", "1");
  const release = await held;
  const quick = await backup(original, "--keep", "1");
  release();
  await assertIntact(await slow);
  await assertIntact(quick);
});

test("what killed runs have left blocks nobody, and is removed after 7 days", async () => {
  const { bucket, backup, assertIntact } = await bucketWithOldBackup();
  for (const [server, step] of [
    [clone, /^PUT backups\//],
    [original, /^DELETE logs\//],
  ] as const) {
    const held = bucket.hold(step);
    const command = startCli(server, ["backup", bucket.place, "--keep", "1"], bucket.program());
    await held;
    command.kill("SIGKILL");
    await command.ended;
  }
  for (const [key, { bytes }] of bucket.objects)
    bucket.objects.set(key, { bytes, time: new Date(Date.now() - 8 * 86_400_000) });
  const last = await backup(original, "--keep", "1");
  await assertIntact(last);
  const manifest = `backups/${last.name}.json`;
  const needed =
    bucket.objects
      .get(manifest)
      ?.bytes.toString()
      .match(/logs\/[^"]+/g) ?? [];
  assert.deepEqual([...bucket.objects.keys()].sort(), [manifest, ...needed].sort());
});
