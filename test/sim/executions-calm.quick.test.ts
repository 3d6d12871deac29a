/** The control test for mutants: it injects no faults, so it must pass with every mutant of the log. */
import assert from "node:assert/strict";
import { append, appendAll, execution, labels, large } from "./support/machine.ts";

execution(
  "without faults, no rule is needed",
  async (machine) => {
    machine.segmentMaxBytes = 20_000;
    const { folder, log } = await machine.open();
    const other = machine.logOf(folder, 2);
    await appendAll(log, ["a", "b"]);
    await append(log, "c", large);
    await appendAll(other, ["p", "q"]);
    await log.truncateSuffix(3);
    await append(log, "C");
    await folder.remove(2);
    assert.deepEqual(await labels(log), ["a", "b", "C"]);
    await folder.close();
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a", "b", "C"]);
    assert.equal(again.folder.log(2), undefined);
  },
  { settings: { flushedPositionDelayMs: 10 } },
);
