/**
 * Checks in which logs `tailrace repair` makes the folder's new disk the voter. A repair must never give a log a second
 * leader, while the original of a copied folder or another node of the cluster may still lead it.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { systemHost } from "../../src/host/host.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { repairOn } from "../../src/offline/repair.ts";
import { encodeVoters } from "../../src/wire/checkpoint.ts";
import { votersIn } from "../../src/wire/own-log.ts";
import { openFolder, temporaryFolder } from "../support/data-folder.ts";
import { payloadOf, streamsOf } from "../support/streams.ts";
import { flip, oneOfThree } from "./folders.ts";

const disk = { ...nodeDisk(), lock: async () => ({ release: async () => {} }) };
const elsewhere = { diskId: new Uint8Array(16).fill(9), generation: 0, nodeId: "elsewhere" };

/**
 * The folder of a node in a cluster of three. This node is the only voter of the stream "own", and another node is the
 * only voter of "other".
 */
async function ofThree(): Promise<string> {
  const data = temporaryFolder();
  const folder = await openFolder(data);
  const streams = await streamsOf(folder);
  for (const name of ["own", "other"]) {
    const { stream } = await streams.create(name, {});
    await stream.append(payloadOf(`record of ${name}`));
  }
  const payload = encodeVoters([elsewhere]);
  const { id } = streams.get("other");
  await folder.log(id)?.append({ kind: BatchKind.voters, payload, recordCount: 0, note: payload });
  await folder.close();
  await oneOfThree(data, [0]);
  return data;
}

/** The voters of `_meta`, "own" and "other": `old` for the folder's first disk, `new` for its present one. */
async function votersOf(data: string, old: Uint8Array): Promise<string[]> {
  const folder = await openFolder(data);
  const known = new Map([
    [hex(old), "old"],
    [hex(folder.diskId), "new"],
    [hex(elsewhere.diskId), "elsewhere"],
  ]);
  const voters = [...folder.groups()]
    .sort((a, b) => a - b)
    .map((group) => votersIn(folder.log(group)?.note ?? new Uint8Array(0)))
    .map((all) => all.map(({ diskId }) => known.get(hex(diskId)) ?? "lost").join(" "));
  await folder.close();
  return voters;
}

const diskOf = (data: string) => fs.readFileSync(path.join(data, "id")).subarray(16, 32);
const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString("hex");

describe("in a cluster of several nodes", () => {
  test("a copy gets no votes, not even from a later repair", async () => {
    const data = await ofThree();
    const old = diskOf(data);
    await repairOn({ ...systemHost, disk }, data, { newDiskId: true, nodeId: "copy" }, async () => {});
    const expected = ["old lost lost", "old", "elsewhere"];
    assert.deepEqual(await votersOf(data, old), expected);
    const printed: string[] = [];
    await repairOn({ ...systemHost, disk }, data, { acceptLoss: true }, async (lines) => void printed.push(...lines));
    assert.match(printed.join("\n"), /^no corruption found: there is nothing to repair\nNext: start the node/);
    assert.deepEqual(await votersOf(data, old), expected);
  });

  test("a folder that lost its journal leaves its only copies to the cluster", async () => {
    const data = await ofThree();
    const old = diskOf(data);
    flip(data, "journal/0", fs.readFileSync(path.join(data, "journal/0")).indexOf("record of own"));
    await repairOn({ ...systemHost, disk }, data, { acceptLoss: true }, async () => {});
    assert.deepEqual(await votersOf(data, old), ["old lost lost", "old", "elsewhere"]);
    assert.equal(fs.readdirSync(path.join(data, "repaired")).length, 1);
    const printed: string[] = [];
    await repairOn({ ...systemHost, disk }, data, { acceptLoss: true }, async (lines) => void printed.push(...lines));
    assert.match(printed.join("\n"), /^no corruption found: there is nothing to repair\nNext: start the node/);
  });
});
