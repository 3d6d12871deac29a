import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { group, oneBatch, ReplicaNode, second, third } from "../../test/support/replica-node.ts";
import { type NodeId, replicaId } from "../raft/types.ts";
import { reportEnds } from "../replica/log-ends.ts";
import { DormantSweep } from "./sweep.ts";
import { WakeQueue } from "./wake-queue.ts";

/** The sweep of node 1, which has a dormant replica of a stream that is placed on the nodes 1, 2 and 3. */
async function sweepOf(options: Parameters<typeof ReplicaNode.make>[1] = {}) {
  const node = await ReplicaNode.make(() => ({}), { ...options, isDormant: true });
  const stream = { id: group, nodes: ["1", "2", "3"], isDeleting: false };
  /** The live nodes, and where their logs end. */
  const ends = new Map<NodeId, number>();
  const woken: number[] = [];
  const sweep = new DormantSweep({
    driver: node.driver,
    isObserver: false,
    streams: {
      isCurrent: () => true,
      voters: () => ["1", "2", "3"],
      all: () => [stream],
      entry: () => stream,
      isDeleted: () => false,
    },
    peers: () => [...ends.keys()].map((id) => ({ id, isObserver: false })),
    askEnds: async (id) => ({
      disk: `${id}/${id.repeat(32)}`,
      cursor: { startedMicros: 1, change: 1 },
      ends: [{ group, term: 0, end: ends.get(id) ?? 0 }],
      nextGroup: undefined,
    }),
    wake: (id) => new Promise(() => woken.push(id)),
  });
  const run = async () => {
    for (let ticks = 0; ticks < 5; ticks++) {
      node.clock.passes();
      await new Promise(setImmediate);
    }
  };
  return { node, sweep, stream, ends, woken, run };
}

test("only a node of the placement can show that a replica is behind", async () => {
  const { sweep, ends, woken, run } = await sweepOf();
  ends.set("2", 1).set("4", 9);
  await run();
  assert.deepEqual([sweep.hasSwept, sweep.queue.size, woken], [true, 0, []]);
  ends.set("3", 9);
  await run();
  assert.deepEqual(woken, [group]);
});

test("when a node goes, the logs are compared with those of the others at once", async () => {
  const { ends, woken, run } = await sweepOf();
  ends.set("2", 1).set("3", 1);
  await run();
  ends.set("2", 9);
  await run();
  assert.deepEqual(woken, []);
  ends.delete("3");
  await run();
  assert.deepEqual(woken, [group]);
});

test("the first sweep waits until gossip shows a majority of the voters", async () => {
  const { sweep, ends, woken, run } = await sweepOf();
  await run();
  assert.equal(sweep.hasSwept, false);
  ends.set("2", 9);
  await run();
  assert.deepEqual([sweep.hasSwept, woken], [true, [group]]);
});

test("the first sweep ends after 30 s though gossip shows no other node", async () => {
  const { node, sweep, run } = await sweepOf();
  await run();
  node.clock.monotonicMs = () => 30_000;
  await run();
  assert.equal(sweep.hasSwept, true);
});

test("a replica on a new disk is woken, although its log equals the others", async () => {
  const { ends, woken, run } = await sweepOf({ voters: [replicaId("1", "11".repeat(16), 0), second, third] });
  ends.set("2", 1).set("3", 1);
  await run();
  assert.deepEqual(woken, [group]);
});

test("a new replica is woken although all the voters that it knows are gone", async () => {
  const voters = ["1", "2", "3"].map((id) => replicaId(id, "ab".repeat(16), 0));
  const { sweep, stream, ends, woken, run } = await sweepOf({ voters });
  // The node compares its logs by an outdated catalogue, as it may after a wipe.
  stream.nodes = [];
  ends.set("2", 1).set("3", 1);
  await run();
  stream.nodes = ["1", "2", "3"];
  sweep.changed(stream);
  await run();
  assert.deepEqual(woken, [group]);
});

test("a group is woken only while a majority of its voters is live", async () => {
  const { sweep, ends, woken, run } = await sweepOf({ before: oneBatch });
  await run();
  assert.deepEqual([sweep.queue.size, woken], [1, []]);
  ends.set("2", 1);
  await run();
  assert.deepEqual(woken, [group]);
});

test("a queued replica lacks something only if it is behind, or has no vote", async () => {
  const { sweep, stream, ends, run } = await sweepOf();
  stream.nodes = ["1", "2", "4"];
  ends.set("2", 1).set("3", 1).set("4", 1);
  await run();
  assert.deepEqual([sweep.queue.size, sweep.lacking().size], [1, 0]);
  ends.delete("4");
  await run();
  ends.set("4", 9);
  await run();
  assert.equal(sweep.lacking().next(0), group);
  const wiped = await sweepOf({ isNamed: false });
  await wiped.run();
  assert.equal(wiped.sweep.lacking().next(0), group);
});

test("a node reports a dormant log again only after it was awake", async () => {
  const { driver, replica } = (await sweepOf()).node;
  const { cursor: since, ends } = reportEnds(driver, { since: undefined, fromGroup: 0 });
  assert.deepEqual(ends, [{ group, term: 0, end: 1 }]);
  assert.deepEqual(reportEnds(driver, { since, fromGroup: 0 }).ends, []);
  assert.deepEqual(reportEnds(driver, { since: { ...since, startedMicros: 7 }, fromGroup: 0 }).ends, ends);
  await driver.open(replica);
  assert.ok(replica.sleep());
  assert.deepEqual(reportEnds(driver, { since, fromGroup: 0 }).ends, ends);
});

/** A queue of groups that all have work. A wake succeeds at once, and the group stays awake. */
function queueOf(count: number, canWake: (group: number) => boolean) {
  const clock = new ManualClock();
  const awake = new Set<number>();
  const driver = {
    options: { clock, folder: {}, settings: { lingeringMaxGroups: 200 } },
    core: Object.defineProperty({}, "groupCount", { get: () => awake.size }),
    group: () => undefined,
  };
  const seen = { visits: 0 };
  const hasWork = (group: number) => ++seen.visits > 0 && !awake.has(group);
  const queue = new WakeQueue({ driver: driver as never, hasWork, canWake, wake: async (group) => awake.add(group) });
  for (let group = 1; group <= count; group++) queue.add(group);
  return { queue, clock, awake, seen };
}

test("while many groups are awake, the queue wakes only 50 more a second", async () => {
  const { clock, awake } = queueOf(5_000, () => true);
  await clock.pass(0);
  const first = awake.size;
  assert.ok(first >= 200 && first <= 264, `${first} groups are awake`);
  await clock.pass(1_000);
  assert.equal(awake.size, first + 50);
});

test("a long queue counts as moving until it has tried every group, then slows down", async () => {
  const { queue, clock, awake, seen } = queueOf(20_000, (group) => group === 19_000);
  await clock.pass(800);
  assert.deepEqual([awake.size, queue.progressAtMs], [0, 800]);
  await clock.pass(3_000);
  const { progressAtMs } = queue;
  seen.visits = 0;
  await clock.pass(5_000);
  assert.deepEqual([awake.size, queue.progressAtMs, seen.visits], [1, progressAtMs, 10_000]);
});

/** A queue with one group that has work. A wake leaves the group awake, unless it fails. */
function queueOfOne() {
  const clock = new ManualClock();
  const state = { hasWork: true, wakeFails: false, isAwake: false, wakes: 0 };
  const folder = { noSpace: false };
  const driver = {
    options: { clock, folder, settings: { lingeringMaxGroups: 200 } },
    core: { groupCount: 0, group: () => (state.isAwake ? {} : undefined) },
    group: () => undefined,
    peek: () => undefined,
  };
  const wake = async () => {
    state.wakes += 1;
    await new Promise<void>((resolve) => clock.after(50, resolve));
    if (state.wakeFails) throw new Error("no leader");
    state.isAwake = true;
  };
  const queue = new WakeQueue({ driver: driver as never, hasWork: () => state.hasWork, canWake: () => true, wake });
  queue.add(group);
  return { queue, clock, state, folder };
}

test("a group stays queued while its wakes fail, and leaves when its work is done", async () => {
  const { queue, clock, state } = queueOfOne();
  state.wakeFails = true;
  await clock.pass(1_000);
  assert.deepEqual([[...queue], state.wakes > 1], [[group], true]);
  state.wakeFails = false;
  await clock.pass(1_000);
  assert.deepEqual([[...queue], state.isAwake], [[group], true]);
  state.hasWork = false;
  await clock.pass(1_000);
  assert.deepEqual([...queue], []);
});

test("a group with work left is woken again if it falls asleep, or after 30 s", async () => {
  const { queue, clock, state } = queueOfOne();
  await clock.pass(1_000);
  assert.equal(state.wakes, 1);
  state.isAwake = false;
  await clock.pass(29_000);
  assert.equal(state.wakes, 2);
  await clock.pass(2_000);
  assert.deepEqual([[...queue], state.wakes], [[group], 3]);
});

test("a group waits in the queue while the disk is full", async () => {
  const { queue, clock, state, folder } = queueOfOne();
  folder.noSpace = true;
  await clock.pass(5_000);
  assert.deepEqual([[...queue], state.wakes], [[group], 0]);
  folder.noSpace = false;
  await clock.pass(1_000);
  assert.equal(state.wakes, 1);
});
