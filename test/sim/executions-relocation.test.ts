/**
 * The unflushed batches of a corrupt log can only be relocated. That takes several frames, which may start anywhere in
 * a journal file.
 */
import assert from "node:assert/strict";
import { FileNode } from "../../src/sim/storage/file-node.ts";
import {
  append,
  appendAll,
  dataFolder,
  execution,
  journal,
  kibibyte,
  labels,
  type Machine,
  nothingSurvives,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { flip } from "./support/planted.ts";
import { busy, groupLog } from "./support/ring-load.ts";
import type { DiskCall } from "./support/scripted-disk.ts";

/** Twelve batches, which need more than two frames. */
const unflushedLabels = Array.from({ length: 12 }, (_, batch) => `item ${batch}`);
const batchBytes = 2500;

execution(
  "the relocated batches of a corrupt log may span two journal files, with a snapshot between them",
  async (machine, others) => {
    const first = await machine.open();
    await append(first.log, "flushed", 9000);
    await appendAll(first.log, unflushedLabels, batchBytes);
    assert.equal(first.folder.metrics.unflushedBytes, unflushedLabels.length * (128 + batchBytes));
    const end = first.log.durableEnd.index;
    await first.folder.close();
    const disk = machine.disk.attach();
    await disk.remove(segmentPath());
    disk.kill();

    for (let start = 0; start < 4; start++) {
      const { folder, log } = await machine.open();
      assert.match(log.corruption ?? "", /is missing/);
      assert.equal(log.durableEnd.index, end);
      // Flushes come before relocated batches, so these appends determine where in a file the relocation begins.
      for (let group = 3; group < 3 + others; group++) await append(machine.logOf(folder, group), "pins", 4500);
      const busy = machine.logOf(folder, 2);
      while (folder.metrics.frameBytes < 200 * kibibyte + others * 5000) await append(busy, "more", 3500);
      const unflushed = await log.read({ from: { index: 2 }, belowIndex: end, maxBytes: 1 << 20 });
      const texts = unflushed.map(({ payload }) => new TextDecoder().decode(payload.subarray(0, 10)).split(".")[0]);
      assert.deepEqual(texts, unflushedLabels);
      machine.kill();
    }
  },
  { settings: { journalFiles: 4 }, variants: Array.from({ length: 20 }, (_, others) => others) },
);

execution(
  "a corrupt batch in the journal is not relocated: the node stops, and reports its position",
  async (machine, bit) => {
    const first = await machine.open();
    await append(first.log, "a");
    await appendAll(first.log, ["b", "c"]);
    await first.folder.close();
    const { folder } = await machine.open();
    const node = machine.disk.find(journal(0));
    assert.ok(node instanceof FileNode);
    const bytes = new Uint8Array(node.size);
    node.read(bytes, 0);
    const payloadAt = Buffer.from(bytes).indexOf("b.bbbb");
    assert.ok(payloadAt > 0);
    await flip(machine, journal(0), payloadAt - 128 + bit);
    const busy = machine.logOf(folder, 2);
    const writing = watch(
      (async () => {
        for (;;) await append(busy, "more", 3500);
      })(),
    );
    const failure = await folder.failed;
    assert.match(failure.message, /^journal\/0 is corrupt: batch 2 of group 1/);
    await machine.until("appends are rejected", () => writing.outcome === failure);
    machine.kill();
    await assert.rejects(machine.open(), /The journal is corrupt: .*journal\/0/);
  },
  { variants: [128 + 50, 40] },
);

execution(
  "a node starts even if its journal is full of a corrupt log's unflushed batches",
  async (machine) => {
    const first = await machine.open();
    await append(first.log, "flushed", 9000);
    await appendAll(first.log, unflushedLabels, batchBytes);
    const end = first.log.durableEnd.index;
    await first.folder.close();
    const disk = machine.disk.attach();
    await disk.remove(segmentPath());
    disk.kill();

    // Each process writes a little during startup, and is killed before it can do anything else.
    for (let start = 0; start < 250; start++) {
      const { log } = await machine.open();
      assert.equal(log.durableEnd.index, end);
      machine.kill();
    }
    const { log } = await machine.open();
    assert.equal(
      (await log.read({ from: { index: 2 }, belowIndex: end, maxBytes: 1 << 20 })).length,
      unflushedLabels.length,
    );
    machine.kill();
  },
  { settings: { journalFiles: 2 } },
);

const isSegmentWrite = ({ name, path }: DiskCall) => name === "write" && path.includes("/groups/");

/** Fills the journal with batches of `count` logs while flushes fail, and removes their segments. Returns their ends. */
async function fullOfCorruptLogs(machine: Machine, count: number, batches: number): Promise<number[]> {
  const { folder, disk } = await machine.open();
  const logs = Array.from({ length: count }, (_, at) => machine.logOf(folder, 1 + at));
  for (const log of logs) await append(log, "flushed", 9000);
  disk.reject(isSegmentWrite);
  const fill = async () => {
    for (let batch = 0; batch < batches; batch++) for (const log of logs) await append(log, "item", 3500);
    for (;;) await append(machine.logOf(folder, 100), "more", 3500);
  };
  await assert.rejects(fill(), { name: "NoSpaceError" });
  machine.kill();
  const other = machine.disk.attach();
  for (const { group } of logs) await other.remove(segmentPath(0, { group }));
  return logs.map(({ durableEnd }) => durableEnd.index);
}

async function journalFiles(machine: Machine): Promise<number> {
  const names = (await machine.disk.attach().list(`${dataFolder}/journal`)) ?? [];
  return names.filter((name) => /^\d+$/.test(name)).length;
}

execution(
  "other logs accept appends after a full journal was found to have batches of corrupt logs",
  async (machine, [count, batches, filesMax]) => {
    const ends = await fullOfCorruptLogs(machine, count, batches);
    const { folder } = await machine.open();
    const { acknowledged, done } = busy(machine.logOf(folder, 101), 200);
    await done;
    assert.ok((await journalFiles(machine)) <= filesMax, `${await journalFiles(machine)} files`);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual(await labels(groupLog(again.folder, 101)), acknowledged);
    for (const [at, belowIndex] of ends.entries()) {
      const kept = await groupLog(again.folder, 1 + at).read({ from: { index: 2 }, belowIndex, maxBytes: 1 << 20 });
      assert.equal(kept.length, belowIndex - 2);
    }
  },
  {
    settings: { journalFiles: 4 },
    variants: [
      [1, 1, 5],
      [1, 8, 5],
      [5, 8, 8],
      [5, 100, 8],
    ] as const,
  },
);

execution(
  "a journal with batches of corrupt logs accepts appends as soon as flushes succeed again",
  async (machine) => {
    await fullOfCorruptLogs(machine, 1, 8);
    const { folder, disk } = await machine.open();
    const freeSpace = disk.reject(isSegmentWrite);
    await assert.rejects(busy(machine.logOf(folder, 101), 200).done, { name: "NoSpaceError" });
    freeSpace();
    await busy(machine.logOf(folder, 102), 200).done;
    assert.ok((await journalFiles(machine)) <= 6, `${await journalFiles(machine)} files`);
  },
  { settings: { journalFiles: 4 } },
);
