/**
 * The unflushed batches of a corrupt log can only be relocated. That takes several frames, which may start anywhere in
 * a journal file.
 */
import assert from "node:assert/strict";
import { FileNode } from "../../src/sim/file-node.ts";
import { append, appendAll, execution, journal, kibibyte, segmentPath, watch } from "./support/machine.ts";
import { flip } from "./support/planted.ts";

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
