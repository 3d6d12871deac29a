import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextPass } from "node:timers/promises";
import { systemClock } from "../host/clock.ts";
import { type Lane, quantumMs, roundMaxMs, soleQuantumMs, stepEstimateMs, Turns } from "./turns.ts";

/** Time passes only in steps. */
function newThread() {
  let nowMs = 0;
  const turns = new Turns({ ...systemClock, monotonicMs: () => nowMs });
  const done: string[] = [];
  const take = (clientName: string, lane?: Lane) => turns.take({ clientName, onEnd: () => () => {} }, 0, lane);
  const step = async (client: string, costMs: number, name = client, lane?: Lane) => {
    const turn = take(client, lane);
    if (turn !== undefined) await turn;
    nowMs += costMs;
    done.push(name);
  };
  const flood = (client: string, count: number, costMs: number, lane?: Lane) =>
    Promise.all(Array.from({ length: count }, () => step(client, costMs, client, lane)));
  /** The longest time between two passes of the event loop, from now until `work` is done. */
  const longestPassMs = async (work: Promise<unknown>) => {
    let [isDone, longestMs] = [false, 0];
    void work.then(() => {
      isDone = true;
    });
    for (let beforeMs = nowMs; !isDone; beforeMs = nowMs) {
      await nextPass();
      longestMs = Math.max(longestMs, nowMs - beforeMs);
    }
    return longestMs;
  };
  return { turns, done, take, step, flood, longestPassMs };
}

test("a modest client doesn't wait behind a greedy one, whose steps keep their order", async () => {
  const { done, take, step } = newThread();
  const names = Array.from({ length: 100 }, (_, at) => `${at}`);
  const steps: Promise<void>[] = [];
  for (const [at, name] of names.entries()) {
    steps.push(step("greedy", 1, name));
    assert.equal(take(`modest ${at}`), undefined);
    if (at % 20 === 19) await nextPass();
  }
  assert.ok(done.length < 50);
  await Promise.all(steps);
  assert.deepEqual(done, names);
});

test("clients get equal time, whatever the number and the length of their steps", async () => {
  const { done, flood } = newThread();
  await Promise.all([flood("long", 20, 10), flood("short", 2_000, 0.25)]);
  const shortMs = 0.25 * (done.lastIndexOf("long") - 19);
  assert.ok(Math.abs(shortMs - 200) <= 25, `${shortMs}`);
});

test("the event loop runs after each quantum, which is longer for a sole client", async () => {
  const { flood, step, longestPassMs } = newThread();
  assert.equal(await longestPassMs(flood("greedy", 200, 0.5)), soleQuantumMs);
  await step("other", 0);
  assert.equal(await longestPassMs(flood("greedy", 200, 0.5)), quantumMs);
});

test("a round is bounded however many clients wait, each gets its turn, and probes pass", async () => {
  const { done, flood, take, longestPassMs } = newThread();
  const floods = Promise.all(Array.from({ length: 200 }, (_, at) => flood(`${at}`, 20, 1)));
  assert.equal(take("0", "probes"), undefined);
  assert.equal(await longestPassMs(floods), roundMaxMs);
  assert.equal(new Set(done.slice(0, 300)).size, 200);
});

test("steps that ask before any of them runs don't all begin", async () => {
  const { take } = newThread();
  const turns = Array.from({ length: 5_000 }, () => take("greedy"));
  assert.ok(turns.filter((turn) => turn === undefined).length <= soleQuantumMs / stepEstimateMs + 1);
  await Promise.all(turns);
});

test("a client's calls don't wait behind its own bulk work", async () => {
  const { turns, flood, take } = newThread();
  const bulk = flood("backend", 100, 1, "bulk");
  assert.deepEqual([take("backend"), turns.isBehind("backend")], [undefined, false]);
  await bulk;
});

test("a call that ends leaves the queue at once", async () => {
  const { turns, step } = newThread();
  await step("greedy", soleQuantumMs);
  let end = () => {};
  const onEnd = (listener: () => void) => {
    end = listener;
    return () => {};
  };
  const turn = turns.take({ clientName: "greedy", onEnd });
  await step("other", 3);
  assert.deepEqual([turns.longestWaitMs(() => true), turns.longestWaitMs((name) => name === "other")], [3, 0]);
  end();
  await turn;
  assert.equal(
    turns.longestWaitMs(() => true),
    0,
  );
});
