import assert from "node:assert/strict";
import { test } from "node:test";
import type { RaftCall } from "../raft/types.ts";
import { RaftCallQueue } from "./call-queue.ts";

/** A queue whose requests the test completes. */
function queue(): {
  add: (...groups: number[]) => void;
  sent: number[][];
  answer: (isLost?: boolean) => Promise<void>;
} {
  const sent: number[][] = [];
  const open: ((isLost: boolean) => void)[] = [];
  const calls = new RaftCallQueue((queued) => {
    sent.push(queued.map(({ group }) => group));
    return new Promise<void>((resolve, reject) => {
      open.push((isLost) => (isLost ? reject(new Error("lost")) : resolve()));
    });
  });
  return {
    add: (...groups) => calls.add(groups.map(lead)),
    sent,
    async answer(isLost = false) {
      open.shift()?.(isLost);
      await new Promise((resolve) => setImmediate(resolve));
    },
  };
}

function lead(group: number): RaftCall {
  return { kind: "lead", group, term: 1, from: "a/00/0", to: "b/00/0" };
}

test("calls are queued while two requests are in flight, and then sent together, in order", async () => {
  const { add, sent, answer } = queue();
  for (const group of [1, 2, 3, 4, 5]) add(group);
  assert.deepEqual(sent, [[1], [2]]);
  await answer();
  assert.deepEqual(sent, [[1], [2], [3, 4, 5]]);
  add(6);
  await answer();
  await answer();
  assert.deepEqual(sent, [[1], [2], [3, 4, 5], [6]]);
});

test("a failed request lets the next one start, and its calls are not resent", async () => {
  const { add, sent, answer } = queue();
  for (const group of [1, 2, 3]) add(group);
  await answer(true);
  assert.deepEqual(sent, [[1], [2], [3]]);
  await answer(true);
  await answer(true);
  add(4);
  assert.deepEqual(sent, [[1], [2], [3], [4]]);
});

test("a request has at most 256 calls, and the oldest are dropped when more than 10,000 are queued", async () => {
  const { add, sent, answer } = queue();
  add(1);
  add(2);
  for (let group = 3; group < 10_013; group++) add(group);
  await answer();
  assert.deepEqual([sent[2]?.length, sent[2]?.[0]], [256, 13]);
});

test("a repeated call takes the place of the queued one, but not of another kind or recipient", async () => {
  const others = [lead(2), vote(0, { pre: false }), vote(0, { pre: true }), { ...lead(0), to: "b/00/1" }];
  const newer = { ...lead(0), term: 2 };
  assert.deepEqual(await requestsFor([lead(0), ...others, newer]), [[newer, ...others]]);
});

test("pre-votes wait behind other calls, except for the catalogue's and 32 in each request", async () => {
  const groups = Array.from({ length: 250 }, (_, at) => at + 1);
  const preVotes = groups.map((group) => vote(group, { pre: true }));
  const urgent = [vote(0, { pre: true }), vote(1, { pre: false }), ...groups.map(lead)];
  assert.deepEqual(await requestsFor([...preVotes, ...urgent]), [
    [...preVotes.slice(0, 32), ...urgent.slice(0, 224)],
    [...preVotes.slice(32), ...urgent.slice(224)],
  ]);
});

function vote(group: number, { pre }: { pre: boolean }): RaftCall {
  return { ...lead(group), kind: "vote", pre, last: { term: 0, end: 1 } };
}

async function requestsFor(calls: readonly RaftCall[]): Promise<(readonly RaftCall[])[]> {
  const requests: (readonly RaftCall[])[] = [];
  new RaftCallQueue(async (request) => requests.push(request)).add(calls);
  await new Promise((resolve) => setImmediate(resolve));
  return requests;
}
