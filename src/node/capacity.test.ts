import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, test } from "node:test";
import { systemClock } from "../host/clock.ts";
import { systemHash } from "../host/hash.ts";
import { systemHost } from "../host/host.ts";
import { nodeDisk } from "../host/node-disk.ts";
import { systemRandom } from "../host/random.ts";
import { openDataFolder } from "../log/data-folder.ts";
import type { DataFolder } from "../log/state/types.ts";
import { defaultLimits } from "../model/limits.ts";
import { memoryBudgets, rowsBytes, streamsInMemory } from "../model/memory-budgets.ts";
import { checkJournalFits, lackOfInodes, lackOfMemory, type WantedCapacity } from "./capacity.ts";
import { createNode } from "./create-node.ts";
import { servingHealth } from "./health.ts";
import type { NodeOptions } from "./options.ts";
import { budgetShrinker } from "./shrink-budgets.ts";
import { checkedSettings } from "./start-checks.ts";

const root = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-capacity-"));
after(() => fs.rmSync(root, { recursive: true, force: true }));

const mebibyte = 1 << 20;

function wanted(streamsMax: number, log: NodeOptions["log"] = {}): WantedCapacity {
  const settings = checkedSettings({ dataFolder: root, limits: { streamsMax }, log }, systemHost);
  return { streamsMax, isInCluster: true, log: settings.log };
}

function volume(totalBytes: number) {
  return { totalBytes, freeBytes: totalBytes };
}

test("journal files grow with a streams_max of up to 200,000, unless their size is set", () => {
  const sizes = [
    wanted(10_000),
    wanted(100_000),
    wanted(200_001),
    wanted(100_000, { journalFiles: 25 }),
    wanted(100_000, { journalFileBytes: 150 * mebibyte }),
  ].map(({ log }) => (log.journalFileBytes ?? 0) / mebibyte);
  assert.deepEqual(sizes, [64, 196, 64, 163, 150]);
});

test("a volume that is too small for the journal is rejected with the size that it needs", () => {
  checkJournalFits(wanted(10_000), volume(64 * mebibyte));
  checkJournalFits(wanted(1_000_000), volume(64 * mebibyte));
  checkJournalFits(wanted(100_000), volume(10e9));
  assert.throws(() => checkJournalFits(wanted(100_000), volume(5e9)), {
    message:
      "A streams_max of 100,000 needs journal files of 147MiB, and so a volume of 9.9 GB, but the volume of the data folder has 5.0 GB",
  });
});

test("a node with journal files that are too small for its streams_max doesn't start", async () => {
  const options = { limits: { streamsMax: 100_000 }, log: { journalFileBytes: 64 * mebibyte } };
  await assert.rejects(createNode({ dataFolder: path.join(root, "rejected"), ...options }), {
    message: "A streams_max of 100,000 needs journal files of 147MiB, but they have 64MiB",
  });
});

test("the default budgets fit into any memory from 512 MiB on, and a lack is reported with the need", () => {
  const lack = (streams: number, bytes: number) =>
    lackOfMemory(memoryBudgets(bytes, wanted(streams)), wanted(streams), bytes);
  for (let mebibytes = 512; mebibytes <= 8_192; mebibytes += 16)
    assert.equal(lack(10_000, mebibytes * 2 ** 20), undefined);
  assert.match(lack(10_000, 256 << 20)?.why ?? "", /needs about 425\.7 MB of memory .* has 268\.4 MB/);
  assert.match(lack(100_000, 1e9)?.todo ?? "", /lower --streams-max/);
  assert.equal(lack(100_000, 2e9), undefined);
});

test("the budgets shrink as the rows grow, so that both fit into the memory", () => {
  for (const mebibytes of [512, 700, 1_024, 1_536, 4_096]) {
    const bytes = mebibytes * mebibyte;
    const count = Math.min(streamsInMemory(bytes, { count: 0, catalogueBytes: 0 }), 2_000_000);
    const streams = { ...wanted(2_000_000), rowsBytes: rowsBytes({ count, catalogueBytes: 100 * count }) };
    assert.deepEqual(memoryBudgets(bytes, wanted(2_000_000)), memoryBudgets(bytes, wanted(10_000)));
    assert.equal(lackOfMemory(memoryBudgets(bytes, streams), streams, bytes), undefined);
  }
});

test("a running node shrinks the budgets that are not set, in steps", () => {
  const options = { dataFolder: root, limits: { answersMaxBytes: 40 * mebibyte } };
  const capacity = { memoryBytes: 1 << 30, rows: { count: 0, catalogueBytes: 0 } };
  const shrunk: number[][] = [];
  const changed = budgetShrinker(
    { options, limits: defaultLimits, capacity },
    {
      shrink: (budgets) => shrunk.push([budgets.requestBodiesMaxBytes / mebibyte, budgets.answersMaxBytes / mebibyte]),
    },
  );
  for (const count of [10_000, 505_000, 505_001, 1_000_000, 20_000]) {
    capacity.rows.count = count;
    changed();
  }
  assert.deepEqual(shrunk, [
    [68, 40],
    [32.25, 40],
  ]);
});

test("a lack of inodes is reported with the need, and only for a raised limit", () => {
  const inodes = (totalInodes: number) => ({ ...volume(10e9), totalInodes });
  assert.match(lackOfInodes(wanted(100_000), inodes(300_000))?.why ?? "", /400,000 inodes, .* has 300,000/);
  assert.equal(lackOfInodes(wanted(100_000), inodes(400_000)), undefined);
  assert.equal(lackOfInodes(wanted(10_000), inodes(1_000)), undefined);
});

test("a node with a full snapshot is degraded until a stream is deleted, or its journal files grow", async () => {
  const open = (journalFileBytes: number) =>
    openDataFolder({
      path: path.join(root, "growing"),
      disk: nodeDisk(),
      clock: systemClock,
      hash: systemHash,
      random: systemRandom,
      settings: { journalFileBytes },
    });
  const create = (folder: DataFolder, group: number) => {
    const checkpointState = new Uint8Array(3000).fill(group);
    return folder.create({ group, checkpointState, startOffset: 0, appendTimeMicros: 1, note: new Uint8Array(1000) });
  };
  const small = await open(mebibyte);
  // These batches fill more than one file.
  for (let group = 1; group <= 210; group++) await create(small, group).made;
  assert.equal(servingHealth(small, undefined).kind, "serving");
  assert.throws(() => create(small, 211), /journal_snapshot_max_bytes/);
  assert.equal(servingHealth(small, undefined).kind, "degraded");
  await small.remove(1);
  assert.equal(servingHealth(small, undefined).kind, "serving");
  await small.close();

  const large = await open(2 * mebibyte);
  for (let group = 211; group <= 400; group++) await create(large, group).made;
  await large.close();
  const again = await open(2 * mebibyte);
  for (let group = 2; group <= 400; group++) {
    const batch = await again.log(group)?.lastCheckpoint();
    assert.equal(batch?.payload.at(-1), group % 256);
  }
  await again.close();
});
