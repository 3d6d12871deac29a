import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { anyState, gate, idleMachine, ReplicaNode, records, second, until } from "../../test/support/replica-node.ts";
import { type BatchHeader, BatchKind } from "../model/batch.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { defaultLimits } from "../model/limits.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { replicaOf } from "./core-batch.ts";
import { Replica, sharedLimits } from "./replica.ts";
import type { ReplicaGroup } from "./replica-group.ts";
import type { GroupMachine } from "./types.ts";

/** Records its fence and the batches of producers. */
class RecordingMachine implements GroupMachine {
  readonly needsRecords = false;
  readonly settings = anyState.settings;
  readonly logStart = 0;
  fence = "";
  /** Indexes of the producers' batches since the last checkpoint. Undefined while producers are not loaded. */
  produced: number[] | undefined;

  restore(): void {
    this.fence = "";
  }

  readonly records = this;

  restoreProducers(): void {
    this.produced = [];
  }

  restoreWriterSequence(): void {}

  applyClose(): void {}

  addProduced({ index }: { index: number }): void {
    this.produced?.push(index);
  }

  forgetProducers(): void {
    this.produced = undefined;
  }

  admit(): undefined {}

  apply({ kind }: BatchHeader, payload: Uint8Array): void {
    if (kind === BatchKind.fence) this.fence = new TextDecoder().decode(controlKinds.fence.decode(payload));
  }

  truncate(): void {}

  committed(): void {}

  snapshot() {
    return anyState;
  }
}

function replicaWith(consensus: ReplicaGroup, machine: GroupMachine): Replica {
  return new Replica({ consensus, machine, shared: sharedLimits(defaultLimits) });
}

const producer = { id: new Uint8Array(16).fill(1), epoch: 0 };

describe("Replica", () => {
  test("counts as unread only a while after its opening, its last read and its last listener", async () => {
    const node = await ReplicaNode.make(() => ({}));
    const replica = replicaWith(node.replica, new RecordingMachine());
    let nowMs = 0;
    node.clock.monotonicMs = () => nowMs;
    const unreadAfter = (...pausesMs: number[]) =>
      pausesMs.map((ms) => {
        nowMs += ms;
        return node.replica.driver.dormancy.checkUnread(node.replica.group);
      });
    assert.deepEqual(unreadAfter(100, 1000), [false, true]);
    await replica.read({ from: { index: 0 }, belowIndex: 1, maxBytes: 1 });
    assert.deepEqual(unreadAfter(0, 100, 1000), [false, false, true]);
    const stop = replica.onCommit(() => {});
    assert.deepEqual(unreadAfter(1000, 1000, 1000), [false, false, false]);
    stop();
    assert.deepEqual(unreadAfter(0, 1000), [false, true]);
  });

  test("a read and a concurrent first append load the state only once", async () => {
    const [reader, recall] = [gate(), gate()];
    let isOpen = false;
    let checkpoints = 0;
    const fence = {
      kind: BatchKind.fence,
      payload: controlKinds.fence.encode(new TextEncoder().encode("new")),
      recordCount: 0,
    };
    const node = await ReplicaNode.make(
      (log) => ({
        lastCheckpoint: async () => {
          checkpoints += 1;
          if (checkpoints === 1) await reader.passed;
          return await log.lastCheckpoint();
        },
        headers: async function* (index) {
          if (isOpen) await recall.passed;
          yield* log.headers(index);
        },
      }),
      {
        isAlone: true,
        before: async (log) => void (await log.append({ ...fence, begins: { term: 1, votedFor: replicaOf(second) } })),
      },
    );
    isOpen = true;
    const machine = new RecordingMachine();
    const replica = replicaWith(node.replica, machine);
    const read = replica.ready();
    await until(() => checkpoints === 1);
    const appended = replica.append(records("a"));
    reader.open();
    await read;
    assert.equal(machine.fence, "new");
    recall.open();
    await appended;
    assert.equal(machine.fence, "new");
    node.driver.stop();
  });

  test("producers that were loaded for an earlier term don't mix with those of a later one", async () => {
    const first = gate();
    let readings = -1;
    const node = await ReplicaNode.make(
      (log) => ({
        headers: async function* (index) {
          readings += 1;
          if (readings === 1) await first.passed;
          yield* log.headers(index);
        },
      }),
      {
        before: async (log) => {
          const begins = { term: 1, votedFor: replicaOf(second) };
          await log.append({ ...records("x"), producer: { ...producer, sequence: 0 }, begins });
          await log.append({ ...records("y"), producer: { ...producer, sequence: 1 } });
        },
      },
    );
    const machine = new RecordingMachine();
    const replica = replicaWith(node.replica, machine);
    await node.wins();
    const early = replica.append(records("a"));
    const rejected = assert.rejects(early, { name: "NotLeaderError" });
    await until(() => readings === 1);
    await node.followsSecond(node.core.term + 1);
    await node.wins();
    const late = replica.append(records("b"));
    late.catch(() => {});
    await until(() => node.log.durableEnd.term === node.core.term);
    first.open();
    await rejected;
    await until(() => node.log.durableEnd.offset === 3);
    assert.deepEqual(machine.produced, [1, 2]);
    node.driver.stop();
  });

  test("appends that wait for a commit are answered when the replica ends", async () => {
    const node = await ReplicaNode.make(() => ({}));
    const replica = replicaWith(node.replica, idleMachine);
    await node.wins();
    const appended = replica.append(records("a"));
    const rejected = assert.rejects(appended, { name: "OutcomeUnknownError" });
    await until(() => node.log.durableEnd.offset === 1);
    const committedWait = assert.rejects(replica.whenCommitted(node.log.durableEnd.index - 1), {
      name: "NotLeaderError",
    });
    node.driver.stop();
    await Promise.all([rejected, committedWait]);
  });

  test("an append loads the state even if the previous append ran out of file handles", async () => {
    let failures = 0;
    const node = await ReplicaNode.make(
      (log) => ({
        headers: async function* (index) {
          if (failures-- > 0) throw new NoSpaceError("too many open files", "EMFILE");
          yield* log.headers(index);
        },
      }),
      { isAlone: true },
    );
    failures = 1;
    const replica = replicaWith(node.replica, new RecordingMachine());
    await assert.rejects(replica.append(records("a")), { name: "NoSpaceError" });
    assert.equal((await replica.append(records("a"))).baseOffset, 0);
    node.driver.stop();
  });
});
