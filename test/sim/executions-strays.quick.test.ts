/** Stray batches that a broken disk or a bug leaves after the end of a log. */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { append, appendAll, execution, labels, large, nothingSurvives, readAll } from "./support/machine.ts";
import { plantBatch, plantInSegment } from "./support/planted.ts";

describe("stray batches", () => {
  execution("a journaled batch of another history is dropped, though its index fits", async (machine) => {
    const { log } = await machine.open();
    await appendAll(log, ["a", "b"]);
    const [, , old] = await readAll(log);
    await log.truncateSuffix(1);
    await append(log, "A");
    machine.kill();
    assert.ok(old);
    await plantBatch(machine, 1, old);
    const again = await machine.open();
    assert.equal(again.folder.report.droppedBatches, 1);
    assert.deepEqual(await labels(again.log), ["A"]);
    await append(again.log, "B");
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["A", "B"]);
  });

  execution("a journaled batch after a gap is dropped and reported", async (machine) => {
    const { log } = await machine.open();
    await appendAll(log, ["a", "b", "c"]);
    const [, , , old] = await readAll(log);
    await log.truncateSuffix(2);
    machine.kill();
    assert.ok(old);
    await plantBatch(machine, 1, old);
    const again = await machine.open();
    assert.equal(again.folder.report.droppedBatches, 1);
    await append(again.log, "B");
    machine.powerCut(nothingSurvives);
    const third = await machine.open();
    assert.equal(third.folder.report.droppedBatches, 0);
    assert.deepEqual(await labels(third.log), ["a", "B"]);
  });

  execution(
    "above the flushed position, a batch in a segment is accepted by its digest, not by its index",
    async (machine) => {
      const { log } = await machine.open();
      await append(log, "z", large);
      await append(log, "b", large);
      const [, , old] = await readAll(log);
      await log.truncateSuffix(1);
      await append(log, "y", large);
      machine.kill();
      // A bug or a disk fault has left an intact old batch after the new one.
      await plantInSegment(machine, old);
      assert.deepEqual(await labels((await machine.open()).log), ["y"]);
    },
  );

  execution("a journaled batch wins over one in a segment above the flushed position", async (machine) => {
    const { log } = await machine.open();
    await append(log, "z", large);
    await append(log, "b", large);
    const [, , old] = await readAll(log);
    await log.truncateSuffix(2);
    await append(log, "B");
    machine.kill();
    // Both the old batch and the acknowledged batch "B" are valid successors of the last flushed batch.
    await plantInSegment(machine, old);
    assert.deepEqual(await labels((await machine.open()).log), ["z", "B"]);
  });

  execution("a checkpoint in the middle of a segment is not accepted", async (machine) => {
    machine.segmentMaxBytes = 3000;
    const { log } = await machine.open();
    await appendAll(log, ["a", "b"], large);
    const [, , checkpoint] = await readAll(log);
    machine.kill();
    await plantInSegment(machine, checkpoint);
    assert.deepEqual(await labels((await machine.open()).log), ["a", "b"]);
  });
});
