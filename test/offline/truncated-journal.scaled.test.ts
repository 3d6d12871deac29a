/** An interrupted copy of a data folder leaves a short journal file, whose remaining frames are all valid. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { runCli } from "../support/cli.ts";
import { longTest, variantsOf } from "../support/long.ts";
import { RestartedNode } from "../support/restarted-node.ts";
import { until } from "../support/until.ts";
import { withCluster } from "../support/with-cluster.ts";
import { copied, fingerprint, nowhere, oneOfThree, segmentsOf, stoppedFolder } from "./folders.ts";

const timeout = 120_000;

longTest("a journal that has only zeros after its first frame deletes nothing", { timeout }, async () => {
  const node = new RestartedNode();
  await node.start();
  await node.createLarge("large", 8);
  await node.stop("SIGKILL");
  const file = path.join(node.data, "journal/0");
  fs.writeFileSync(file, fs.readFileSync(file).fill(0, 4096));
  const rejectedStart = async () => {
    assert.equal((await runCli(nowhere, ["verify", node.data])).code, 1);
    return (await runCli(nowhere, ["serve", "--data", node.data, "--listen", "127.0.0.1:0"])).stderr;
  };
  assert.match(await rejectedStart(), /the journal ends with frame 1, but it was synced up to frame/);
  // Older versions don't write this file.
  fs.rmSync(path.join(node.data, "journal/synced"));
  assert.match(await rejectedStart(), /is older than its streams/);
  assert.equal((await runCli(nowhere, ["repair", node.data, "--accept-loss"])).code, 0);
  await node.start();
  assert.deepEqual(await node.ends("large"), [0n, 8n]);
  await node.stop("SIGTERM");
});

test("a replica that also lacks its first segment is dropped, unless it leaves its cluster", { timeout }, async () => {
  const { data, large } = await stoppedFolder("SIGTERM");
  await oneOfThree(data);
  fs.rmSync(path.join(data, segmentsOf(data, large)[0] ?? ""));
  const file = path.join(data, "journal/0");
  fs.truncateSync(file, fs.statSync(file).size - 4096);
  const planOf = async (...flags: string[]) =>
    (await runCli(nowhere, ["repair", copied(data), "--accept-loss", ...flags])).stdout.toString();
  assert.match(await planOf(), /"large".*: nothing is kept/);
  assert.match(await planOf("--alone"), /"large".*: offsets 0 to \d+ were trimmed, or are lost/);
});

test("a voter that has lost its whole journal starts a new cluster only with --alone", { timeout }, () =>
  withCluster({ nodes: 3 }, async (cluster) => {
    const { data } = cluster.node("a");
    await until(() => fs.existsSync(path.join(data, "peers")));
    await cluster.end("SIGKILL");
    fs.rmSync(path.join(data, "journal"), { recursive: true });
    const repaired = await runCli(nowhere, ["repair", copied(data), "--accept-loss"]);
    assert.match(String(repaired.stdout), /the node rejoins its other voters/);
    assert.equal((await runCli(nowhere, ["repair", data, "--accept-loss", "--alone"])).code, 0);
    fs.rmSync(path.join(data, "journal"), { recursive: true });
    assert.match(String((await runCli(nowhere, ["repair", data, "--accept-loss"])).stdout), /no other voter was found/);
  }),
);

test("the hint to repair quotes a path with a space", { timeout }, async () => {
  const node = new RestartedNode();
  await node.start();
  await node.stop("SIGTERM");
  const folder = `${node.data} copy`;
  fs.cpSync(node.data, folder, { recursive: true });
  fs.truncateSync(path.join(folder, "journal/0"), 4096);
  const { stdout } = await runCli(nowhere, ["verify", folder]);
  assert.ok(stdout.toString().includes(`tailrace repair '${folder}'`), stdout.toString());
});

describe("a truncated journal is reported, and deletes nothing", () => {
  for (const { where, signal, sizeOf } of variantsOf([
    { where: "after its first frame", signal: "SIGTERM", sizeOf: () => 4096 },
    { where: "before the stream was created", signal: "SIGKILL", sizeOf: () => 12_288 },
    { where: "within the last append", signal: "SIGTERM", sizeOf: (lastAt: number) => lastAt },
    { where: "right before the last append", signal: "SIGKILL", sizeOf: (lastAt: number) => lastAt & -4096 },
  ] as const)) {
    test(`${where}, after ${signal}`, { timeout }, async () => {
      const node = new RestartedNode();
      await node.start();
      await node.createLarge("large", 8);
      for (const value of ["first append", "last append"])
        await node.client.log.append({ stream: "small", records: [{ value: Buffer.from(value) }] });
      await node.stop(signal);
      const file = path.join(node.data, "journal/0");
      fs.truncateSync(file, sizeOf(fs.readFileSync(file).indexOf("last append")));
      const groups = path.join(node.data, "groups");
      const before = fingerprint(groups);

      const verified = await runCli(nowhere, ["verify", node.data]);
      assert.equal(verified.code, 1);
      assert.match(verified.stdout.toString(), /^damage {2}journal\/0, .*the file is truncated/m);
      const started = await runCli(nowhere, ["serve", "--data", node.data, "--listen", "127.0.0.1:0"]);
      assert.equal(started.code, 1);
      assert.match(started.stderr, /the file is truncated .*copy the whole folder again.*tailrace repair/);
      assert.deepEqual(fingerprint(groups), before);

      assert.equal((await runCli(nowhere, ["repair", node.data, "--accept-loss"])).code, 0);
      await node.start();
      assert.equal((await node.client.streams.getStream({ name: "large" })).stream?.highWatermark, 8n);
      await node.stop("SIGTERM");
    });
  }
});
