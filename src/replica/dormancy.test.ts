/** When one replica sleeps and wakes. Whole groups are in `test/sim/dormancy.quick.test.ts`. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import {
  gate,
  group,
  idleMachine,
  oneBatch,
  ReplicaNode,
  records,
  second,
  until,
} from "../../test/support/replica-node.ts";
import { defaultLimits } from "../model/limits.ts";
import { upstreamOf } from "../raft/group.ts";
import type { Hello } from "../raft/inputs.ts";
import { Replica, sharedLimits } from "./replica.ts";

const hello: Hello = { from: "2", disk: "22".repeat(16), incarnation: 1, number: 1 };

async function wake(node: ReplicaNode): Promise<ReplicaNode> {
  node.replica.wake();
  await until(() => !node.replica.isDormant);
  return node;
}

/** A node whose replica is awake, and has one batch of term 1. */
async function awake(instead: Parameters<typeof ReplicaNode.make>[0] = () => ({})): Promise<ReplicaNode> {
  return await wake(await ReplicaNode.make(instead, { isDormant: true, before: oneBatch }));
}

/** The second replica fetches from the end of this node's log. */
function fetchAtEnd(node: ReplicaNode, id: number): void {
  const { term, digest, index } = node.log.durableEnd;
  fetch(node, id, { next: index, durable: index, before: { term, digest } });
}

function fetch(
  node: ReplicaNode,
  id: number,
  place: { next: number; durable: number; before: { term: number; digest: Uint8Array } },
): void {
  const rest = { credit: 1 << 20, committedOnly: false, leaving: false };
  const { term } = node.log.vote;
  node.driver.fromFollower(hello, [{ kind: "fetch", group, term, id, replica: second, ...place, ...rest }]);
}

const replicaOn = ({ replica: consensus }: ReplicaNode, isClosed = false) =>
  new Replica({ consensus, machine: { ...idleMachine, isClosed }, shared: sharedLimits(defaultLimits) });

describe("a replica does not sleep", () => {
  test("while its vote is being saved", async () => {
    const disk = gate();
    const node = await awake((log) => ({ save: (promised) => disk.passed.then(() => log.save(promised)) }));
    node.hears({ kind: "vote", group, from: second, to: node.self, term: 5, pre: false, last: { term: 1, end: 2 } });
    assert.equal(node.replica.sleep(), false);
    disk.open();
    await until(() => node.replica.sleep());
    assert.equal((await wake(node)).core.votedFor, second);
  });

  test("while its log is being truncated", async () => {
    const disk = gate();
    const node = await awake((log) => ({
      truncateSuffix: (...at) => disk.passed.then(() => log.truncateSuffix(...at)),
    }));
    await node.followsSecond(2);
    node.receives({ kind: "diverged", group, term: 2, id: node.lastFetch, atTerm: 0, end: 1 });
    await until(() => node.core.log.end === 1 && node.core.pendingSaves === 0);
    assert.equal(node.replica.sleep(), false);
    disk.open();
    await until(() => node.replica.sleep());
    assert.equal((await wake(node)).core.log.end, 1);
  });

  test("after it has stopped", async () => {
    const node = await awake();
    await node.wins();
    node.hears({ kind: "lead", group, term: node.core.term, from: second, to: node.self });
    assert.equal(node.core.role.kind, "stopped");
    await until(() => node.driver.isAtRest && node.log.durableEnd.index === node.core.log.durable);
    await until(() => node.log.end.index === node.core.log.durable);
    assert.equal(node.replica.sleep(), false);
  });

  test("while a follower lacks batches that it had acknowledged", async () => {
    const node = await wake(await ReplicaNode.make(() => ({}), { isDormant: true }));
    const { term, digest, index } = node.log.durableEnd;
    await node.wins();
    const appended = node.replica.append(records("a"));
    await until(() => node.core.log.durable === index + 2);
    node.driver.accepted(hello);
    fetchAtEnd(node, 1);
    await appended;
    fetch(node, 2, { next: index, durable: index, before: { term, digest } });
    assert.equal(node.replica.sleep(), false);
    fetchAtEnd(node, 3);
    await until(() => node.replica.sleep());
  });
});

test("a late response to a fetch from before the sleep changes nothing", async () => {
  const node = await awake();
  await node.followsSecond(2);
  const id = node.lastFetch;
  await until(() => node.replica.sleep());
  await (await wake(node)).followsSecond(2);
  node.receives({ kind: "diverged", group, term: 2, id, atTerm: 0, end: 1 });
  assert.equal(node.core.log.end, 2);
});

test("a replica waits for the response to its fetch for as long as the leader's node is heard", async () => {
  for (const isNamed of [true, false]) {
    const node = await wake(await ReplicaNode.make(() => ({}), { isDormant: true, isNamed }));
    await node.followsSecond(1);
    let nowMs = 0;
    node.clock.monotonicMs = () => nowMs;
    for (let n = 1; nowMs < 30_000; n++) {
      nowMs += 100;
      node.receives({ kind: "heartbeat", n, lastAcked: n - 1 });
      node.clock.passes();
    }
    assert.equal(upstreamOf(node.core)?.id, node.lastFetch, isNamed ? "a voter" : "an observer");
  }
});

test("a fetch wakes nothing, but a request for a vote does", async () => {
  const node = await ReplicaNode.make(() => ({}), { isDormant: true, before: oneBatch });
  node.driver.accepted(hello);
  fetchAtEnd(node, 1);
  assert.deepEqual(node.net.answered.at(-1), { kind: "notLeader", group, term: 1, leader: null });
  assert.deepEqual([node.replica.isOpening, node.replica.isDormant], [false, true]);
  node.hears({ kind: "vote", group, from: second, to: node.self, term: 2, pre: false, last: { term: 1, end: 2 } });
  await until(() => node.net.calls.some((call) => call.kind === "voted" && call.granted));
});

test("after a start only a closed stream is read without a leader", async () => {
  for (const isClosed of [false, true]) {
    const node = await ReplicaNode.make(() => ({}), { isDormant: true, before: oneBatch });
    assert.equal(replicaOn(node, isClosed).isIncomplete, !isClosed);
  }
});

test("a current replica stays current while it sleeps", async () => {
  const node = await awake();
  await node.followsSecond(1);
  node.receives({ kind: "following", group, term: 1, id: node.lastFetch, commit: 2 });
  await until(() => node.log.commit.index === 2 && node.replica.sleep());
  assert.equal(replicaOn(node).isIncomplete, false);
});

test("the wait for a leader ends even if uncommitted batches keep the replica awake", async () => {
  const node = await awake();
  let hasEnded = false;
  void replicaOn(node)
    .wake()
    .then(() => {
      hasEnded = true;
    });
  node.clock.passes();
  await until(() => hasEnded);
  assert.deepEqual([node.replica.isDormant, node.replica.leadership.kind], [false, "unknown"]);
});
