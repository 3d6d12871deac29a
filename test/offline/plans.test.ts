/** `repair --plan` loses no more than `--save-plan` has listed. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { run, runOk } from "../support/backups.ts";
import { openFolder } from "../support/data-folder.ts";
import {
  batchesIn,
  copied,
  fingerprint,
  flip,
  oneOfThree,
  place,
  segmentsOf,
  stoppedFolder,
  valueBytes,
} from "./folders.ts";

test("a repair is bound to its plan's folder, flags and losses", { timeout: 120_000 }, async () => {
  const { data, large } = await stoppedFolder("SIGTERM");
  const file = `${place()}.json`;
  const lose = (folder: string, segment: number) =>
    fs.rmSync(path.join(folder, segmentsOf(folder, large)[segment] ?? ""));
  const rejection = async (folder: string, ...flags: string[]) => {
    const before = fingerprint(folder);
    const { code, stderr } = await run("", ["repair", folder, "--plan", file, ...flags]);
    assert.deepEqual([code === 0, fingerprint(folder)], [false, before]);
    return stderr;
  };
  lose(data, 2);
  assert.match(await runOk("", ["repair", data, "--save-plan", file]), /run "tailrace repair \S+ --plan \S+"\n$/);
  assert.deepEqual(JSON.parse(fs.readFileSync(file, "utf8")).losses, [{ id: large, stream: "large", from: 8 }]);

  const worse = copied(data);
  lose(worse, 1);
  assert.match(await rejection(worse), /the plan doesn't list: records from offset 4 on of "large"/);
  await runOk("", ["repair", worse, "--new-disk-id", "--accept-loss"]);
  assert.match(await rejection(data, "--alone"), /is a plan for "tailrace repair", not for "tailrace repair --alone"/);
  assert.match(await runOk("", ["repair", data, "--plan", file]), /repaired: .*\nNext: start the node/);
  assert.match(await runOk("", ["repair", data, "--plan", file]), /already carried out, so there is nothing to repair/);
  const corruptAgain = copied(data);
  fs.rmSync(path.join(corruptAgain, "journal/0"));
  assert.match(await rejection(corruptAgain), /already carried out, and the folder has changed since/);

  await runOk("", ["repair", data, "--save-plan", file]);
  assert.deepEqual(JSON.parse(fs.readFileSync(file, "utf8")).losses, []);
  assert.match(await runOk("", ["repair", data, "--alone", "--save-plan", file]), /^small +records from offset 5 on$/m);
  assert.match(await rejection(worse, "--alone"), /the plan is for another data folder/);

  await runOk("", ["repair", data, "--alone", "--plan", file]);
  const repaired = fingerprint(data);
  assert.match(await runOk("", ["repair", data, "--alone", "--plan", file]), /already carried out/);
  assert.deepEqual(fingerprint(data), repaired);

  // As on a read-only file system, the temporary file can be neither written nor removed.
  const unwritable = await run("", ["repair", data, "--save-plan", path.join(path.dirname(file), "x".repeat(250))]);
  assert.match(unwritable.stderr, /cannot write .* Or use "--save-plan - > plan.json"/i);
  assert.match((await run("", ["repair", data, "--plan", "-"])).stderr, /standard input is empty.*"kubectl exec"/i);
});

test("verify announces the loss that the repair has", { timeout: 120_000 }, async () => {
  const { data, large } = await stoppedFolder("SIGTERM");
  flip(data, segmentsOf(data, large)[0] ?? assert.fail(), 400_000);
  const lossIn = async (command: string, pattern: RegExp) => pattern.exec((await run("", [command, data])).stdout)?.[1];
  const announced = await lossIn("verify", /lost from stream "large" .*?: (.*)/);
  assert.equal(announced, await lossIn("repair", /"large".*; lost: (.*?);/));
  assert.match(announced ?? "", /offsets 1 to \d+/);
});

test("the preview says how to save the intact records after the corruption", { timeout: 120_000 }, async () => {
  const { data, large } = await stoppedFolder("SIGTERM");
  flip(data, segmentsOf(data, large)[0] ?? assert.fail(), 400_000);
  const { stdout } = await run("", ["repair", data]);
  assert.match(stdout, /save them before the repair.*"tailrace inspect DIR --stream/);
  assert.match(stdout, /readable again from batch \d+ \(offset \d+\) on/);
  const batch = batchesIn(data, segmentsOf(data, large)[1] ?? assert.fail()).at(-1) ?? assert.fail();
  const saved = await runOk("", ["inspect", data, "--stream", "large", "--batch", `${batch.index}`, "--json"]);
  assert.ok(saved.length > valueBytes);
});

test("a repair that loses the journal doesn't take a cluster's catalogue for committed", {
  timeout: 120_000,
}, async () => {
  const { data } = await stoppedFolder("SIGTERM");
  await oneOfThree(data);
  await runOk("", ["repair", data, "--new-disk-id", "--accept-loss"]);
  fs.rmSync(path.join(data, "journal"), { recursive: true });
  await runOk("", ["repair", data, "--accept-loss"]);
  const folder = await openFolder(data);
  const { knownCommit, durableEnd } = folder.log(0) ?? assert.fail();
  await folder.close();
  assert.deepEqual([knownCommit, durableEnd.index > 1], [0, true]);
});
