import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { idleMachine } from "../../test/support/replica-node.ts";
import { BatchKind } from "../model/batch.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import { defaultLimits } from "../model/limits.ts";
import { builtInSettings } from "../stream/settings.ts";
import { checkpointPrefixBytes, decodeCheckpoint, encodeCheckpoint } from "../wire/checkpoint.ts";
import type { Replica } from "./replica.ts";
import { StandaloneReplicas } from "./standalone.ts";
import { emptyState, type GroupMachine, type GroupState } from "./types.ts";

const state: GroupState = {
  name: "orders",
  settings: { version: 1, ...builtInSettings, segmentMaxBytes: 1000, segmentMaxAgeS: 60 },
  ...emptyState,
};
const machine: GroupMachine = { ...idleMachine, settings: state.settings, snapshot: () => state };
const records = (bytes = 10) => ({ kind: BatchKind.records, payload: new Uint8Array(bytes), recordCount: 1 });

function make(folder: MemoryFolder, group = 1): { replica: Replica; made: Promise<void> } {
  const logs = new StandaloneReplicas(folder, defaultLimits);
  return logs.create({ group, ...logs.describeNew(state, 0), appendTimeMicros: 1_000_000 }, machine);
}

function open(folder: MemoryFolder, group = 1): Replica {
  const replica = new StandaloneReplicas(folder, defaultLimits).open({ id: group }, machine);
  assert.ok(replica);
  return replica;
}

async function madeFolder(): Promise<MemoryFolder> {
  const folder = new MemoryFolder();
  await make(folder).made;
  return folder.reopen();
}

describe("StandaloneReplicas", () => {
  test("creation, vote, leader change and first batch share one frame", async () => {
    const folder = new MemoryFolder();
    const { replica, made } = make(folder);
    const appended = await replica.append(records());
    await made;
    assert.deepEqual(folder.frames, [["made 1", "vote 1 term 1", "batch 1.1 leaderChange", "batch 1.2 records"]]);
    assert.equal(appended.index, 2);
    assert.equal(appended.baseOffset, 0);
    assert.equal(appended.term, 1);
  });

  test("a batch is committed when its append resolves", async () => {
    const replica = open(await madeFolder());
    const moved: number[] = [];
    const stop = replica.onCommit(() => moved.push(replica.commit.offset));
    const { nextOffset } = await replica.append(records());
    assert.equal(replica.commit.offset, nextOffset);
    stop();
    await replica.append(records());
    assert.deepEqual(moved, [1]);
  });

  test("a start commits the whole log and writes nothing", async () => {
    const before = await madeFolder();
    await open(before).append(records());
    const folder = before.reopen();
    const replica = open(folder);
    assert.deepEqual([replica.commit.index, replica.commit.offset], [3, 1]);
    assert.equal(folder.log(1)?.commit.index, 3);
    assert.deepEqual(folder.frames, []);
  });

  test("the first append after a start begins a new term, later ones don't", async () => {
    let folder = await madeFolder();
    for (const term of [1, 2, 3]) {
      const replica = open(folder);
      const first = await replica.append(records());
      const second = await replica.append(records());
      assert.deepEqual([first.term, second.term], [term, term]);
      const [frame, next] = folder.frames.slice(-2);
      assert.equal(frame?.filter((line) => line.startsWith(`vote 1 term ${term}`)).length, 1);
      assert.deepEqual(next, [`batch 1.${second.index} records`]);
      folder = folder.reopen();
    }
  });

  test("appends keep their order while the state is loaded", async () => {
    const folder = await madeFolder();
    const replica = open(folder);
    const sent = Array.from({ length: 20 }, () => replica.append(records()));
    const offsets = (await Promise.all(sent)).map(({ baseOffset }) => baseOffset);
    assert.deepEqual(
      offsets,
      Array.from({ length: 20 }, (_, at) => at),
    );
    assert.equal(folder.frames.length, 1);
  });

  test("appends wait for a leader change in flight", async () => {
    const folder = await madeFolder();
    const replica = open(folder);
    folder.hold = true;
    const first = replica.append(records());
    await iterations(4);
    const second = replica.append(records());
    await iterations(4);
    folder.release();
    assert.equal((await first).baseOffset, 0);
    assert.equal((await second).baseOffset, 1);
    assert.deepEqual(folder.frames, [
      ["vote 1 term 1", "batch 1.1 leaderChange", "batch 1.2 records"],
      ["batch 1.3 records"],
    ]);
  });

  test("a rejected leader change is retried by the next append, including one that was already waiting", async () => {
    const folder = await madeFolder();
    const replica = open(folder);
    folder.hold = true;
    folder.refuse = 1;
    const first = replica.append(records());
    await iterations(4);
    const second = replica.append(records());
    folder.release();
    await assert.rejects(first, NoSpaceError);
    const appended = await second;
    assert.deepEqual([appended.index, appended.baseOffset, appended.term], [2, 0, 1]);
    folder.refuse = 1;
    await assert.rejects(replica.append(records()), NoSpaceError);
    assert.equal((await replica.append(records())).index, 3);
  });

  test("a rejected creation leaves nothing and can be repeated", async () => {
    const folder = new MemoryFolder();
    folder.refuse = 1;
    const { replica, made } = make(folder);
    const appended = replica.append(records());
    await assert.rejects(made, NoSpaceError);
    const behind = replica.append(records());
    await assert.rejects(appended, NoSpaceError);
    await assert.rejects(behind, NoSpaceError);
    await assert.rejects(replica.append(records()), NoSpaceError);
    assert.equal(folder.log(1), undefined);
    assert.deepEqual(folder.frames, []);
    const again = make(folder);
    await again.made;
    assert.equal((await again.replica.append(records())).index, 2);
  });

  test("checkpoints list all earlier terms, across restarts and rejected appends", async () => {
    let folder = await madeFolder();
    for (let start = 0; start < 4; start++) {
      const replica = open(folder);
      if (start === 2) {
        folder.refuse = 1;
        await assert.rejects(replica.append(records()), NoSpaceError);
      }
      await replica.append(records(600));
      await replica.append(records(600));
      folder = folder.reopen();
    }
    const { batches } = folder.log(1) ?? { batches: [] };
    const checkpoints = batches.filter(({ kind }) => kind === BatchKind.checkpoint);
    assert.ok(checkpoints.length > 3);
    for (const checkpoint of checkpoints) {
      const said = decodeCheckpoint(checkpoint.payload.subarray(checkpointPrefixBytes));
      const began = batches
        .filter(({ kind, index }) => kind === BatchKind.leaderChange && index < checkpoint.index)
        .map(({ term, index }) => ({ term, index }));
      assert.deepEqual(said.termStarts, began);
      assert.deepEqual(said.voters, [{ diskId: folder.diskId, generation: 0 }]);
      assert.deepEqual(said.settings, state.settings);
      assert.equal(said.name, "orders");
    }
  });

  test("a log with other voters is rejected with not_built", async () => {
    const folder = new MemoryFolder();
    const voters = [{ diskId: new Uint8Array(16).fill(1), generation: 0 }];
    const { made } = folder.create({
      group: 1,
      checkpointState: encodeCheckpoint({ ...state, voters, termStarts: [] }),
      startOffset: 0,
      appendTimeMicros: 0,
      note: new Uint8Array(),
    });
    await made;
    await assert.rejects(
      open(folder.reopen()).append(records()),
      (error) => error instanceof TailraceError && error.reason === "not_built" && /voters/.test(error.message),
    );
  });

  test("only a few logs are loaded at the same time", async () => {
    const before = new MemoryFolder();
    for (let group = 1; group <= 20; group++) await make(before, group).made;
    const folder = before.reopen();
    let [reading, most] = [0, 0];
    for (const group of folder.groups()) {
      const log = folder.log(group);
      assert.ok(log);
      const lastCheckpoint = log.lastCheckpoint.bind(log);
      log.lastCheckpoint = async () => {
        most = Math.max(most, ++reading);
        await iterations(2);
        reading -= 1;
        return lastCheckpoint();
      };
    }
    const logs = new StandaloneReplicas(folder, defaultLimits);
    const replicas = [...folder.groups()].map((group) => logs.open({ id: group }, machine));
    await Promise.all(replicas.map((replica) => replica?.ready()));
    assert.ok(most > 1 && most <= 4, `${most} at once`);
    assert.ok(replicas.every((replica) => replica?.ready() === undefined));
    // Producers are read for the first append.
    most = 0;
    await Promise.all(replicas.map((replica) => replica?.append(records())));
    assert.ok(most > 1 && most <= 4, `${most} at once`);
  });

  test("appends that wait for a leader change are limited by append_queue_max_bytes", async () => {
    const folder = await madeFolder();
    const replica = new StandaloneReplicas(folder, { ...defaultLimits, appendQueueMaxBytes: 100 }).open(
      { id: 1 },
      machine,
    );
    assert.ok(replica);
    const first = replica.append(records(80));
    const limit = { name: "append_queue_max_bytes", value: 100 };
    await assert.rejects(replica.append(records(30)), {
      facts: { limit, retryAfterMs: 100, fate: "nothing_written" },
    });
    await assert.rejects(replica.append(records(110)), { facts: { limit, fate: "nothing_written" } });
    await first;
    await replica.append(records(90));
  });
});

async function iterations(count: number): Promise<void> {
  for (let iteration = 0; iteration < count; iteration++) await new Promise((resolve) => setImmediate(resolve));
}
