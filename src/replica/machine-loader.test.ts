import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { anyState, idleMachine, records } from "../../test/support/replica-node.ts";
import { Semaphore } from "../base/semaphore.ts";
import type { BatchHeader } from "../model/batch.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { defaultLimits } from "../model/limits.ts";
import { MachineLoader } from "./machine-loader.ts";
import { StandaloneReplicas } from "./standalone.ts";
import type { GroupMachine } from "./types.ts";

/** A state machine that needs all batches, and records the calls. */
function recordingMachine() {
  const events: string[] = [];
  const machine: GroupMachine = {
    ...idleMachine,
    needsRecords: true,
    restore: (_, index) => void events.push(`restore ${index}`),
    apply: ({ index }: BatchHeader) => void events.push(`apply ${index}`),
    truncate: (index) => void events.push(`truncate ${index}`),
    committed: (index) => void events.push(`committed ${index}`),
  };
  return { machine, events };
}

async function logOfTwoRecords() {
  const folder = new MemoryFolder();
  const logs = new StandaloneReplicas(folder, defaultLimits);
  const group = { group: 1, ...logs.describeNew(anyState, 0), appendTimeMicros: 1 };
  const { replica } = logs.create(group, idleMachine);
  await replica.append(records("a"));
  await replica.append(records("b"));
  const log = folder.reopen().log(1);
  assert.ok(log);
  log.setCommit(log.durableEnd.index);
  return log;
}

describe("MachineLoader", () => {
  test("the machine learns what is committed only when it has all batches", async () => {
    const log = await logOfTwoRecords();
    const { machine, events } = recordingMachine();
    const loader = new MachineLoader(log, machine, new Semaphore(1));
    const read = log.read.bind(log);
    log.read = async () => {
      throw new NoSpaceError("too many open files", "EMFILE");
    };
    await assert.rejects(loader.load(), { name: "NoSpaceError" });
    assert.equal(loader.isLoaded, false);
    loader.committed(4);
    assert.deepEqual(events, ["restore 0"]);

    log.read = read;
    await loader.load();
    assert.equal(loader.isLoaded, true);
    assert.deepEqual(events, ["restore 0", "apply 1", "apply 2", "apply 3", "committed 4"]);
  });

  test("the machine counts as loaded only when it knows what is committed", async () => {
    const log = await logOfTwoRecords();
    const { machine, events } = recordingMachine();
    const loader = new MachineLoader(log, machine, new Semaphore(1));
    let isOver = false;
    const loading = loader.load().finally(() => {
      isOver = true;
    });
    while (!isOver) {
      assert.equal(loader.isLoaded, events.at(-1) === "committed 4");
      await Promise.resolve();
    }
    await loading;
  });

  test("a log that was replaced is loaded again from its new base", async () => {
    const log = await logOfTwoRecords();
    const { machine, events } = recordingMachine();
    const loader = new MachineLoader(log, machine, new Semaphore(1));
    await loader.load();
    loader.truncate(0);
    loader.committed(4);
    assert.equal(loader.isLoaded, false);
    events.length = 0;
    await loader.load();
    assert.deepEqual(events, ["restore 0", "apply 1", "apply 2", "apply 3", "committed 4"]);
  });

  test("a new leader doesn't call the machine for each batch without a producer", async () => {
    const { machine, events } = recordingMachine();
    const loader = new MachineLoader(await logOfTwoRecords(), machine, new Semaphore(1));
    await loader.load();
    events.length = 0;
    await loader.loadProducers(() => {});
    assert.deepEqual(events, []);
  });

  test("the machine learns the commit index while its producers are loaded", async () => {
    const folder = new MemoryFolder();
    const logs = new StandaloneReplicas(folder, defaultLimits);
    const group = { group: 1, ...logs.describeNew(anyState, 0), appendTimeMicros: 1 };
    const { replica } = logs.create(group, idleMachine);
    const id = new Uint8Array(16);
    for (let sequence = 0; sequence < 5; sequence++) {
      await replica.append({ ...records("a"), producer: { id, epoch: 0, sequence } });
    }
    const log = folder.reopen().log(1);
    assert.ok(log);
    const uncommitted = new Set<number>();
    const counts: number[] = [];
    const machine: GroupMachine = {
      ...idleMachine,
      records: {
        restoreProducers() {},
        restoreWriterSequence() {},
        applyClose() {},
        addProduced: ({ index }) => {
          uncommitted.add(index);
          counts.push(uncommitted.size);
        },
      },
      committed: (end) => {
        for (const index of uncommitted) if (index < end) uncommitted.delete(index);
      },
    };
    const loader = new MachineLoader(log, machine, new Semaphore(1));
    // The last two batches are not committed.
    log.setCommit(log.durableEnd.index - 2);
    await loader.load();
    await loader.loadProducers(() => {});
    assert.deepEqual(counts, [1, 1, 1, 1, 2]);
  });
});
