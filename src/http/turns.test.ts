import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextPass } from "node:timers/promises";
import { systemClock } from "../host/clock.ts";
import type { Lane } from "../model/turn-lane.ts";
import { activeMs } from "./active-clients.ts";
import { quantumMs, roundMaxMs, soleQuantumMs, stepEstimateMs, Turns, type TurnTaker, userBurstMs } from "./turns.ts";

function takerOf(clientName: string, more: Partial<TurnTaker> = {}): TurnTaker {
  const isUser = clientName === "user";
  return { clientName, isUser, usesStreams: true, isFinishing: false, onEnd: () => () => {}, ...more };
}

/** Time passes only in steps, and jumps to the next timer. */
function newThread(clientShareMaxPercent = 25) {
  let nowMs = 0;
  const after = (delayMs: number, wake: () => void) => {
    const timer = setImmediate(() => {
      nowMs += delayMs;
      wake();
    });
    return { cancel: () => clearImmediate(timer) };
  };
  const turns = new Turns(
    { ...systemClock, nowMicros: () => 0, monotonicMs: () => nowMs, after },
    { clientShareMaxPercent },
  );
  const done: string[] = [];
  const take = (clientName: string, lane?: Lane) => turns.take(takerOf(clientName), 0, lane);
  const step = async (client: string, costMs: number, name = client, lane?: Lane) => {
    const turn = take(client, lane);
    if (turn !== undefined) await turn;
    nowMs += costMs;
    done.push(name);
  };
  const flood = (client: string, count: number, costMs: number, lane?: Lane) =>
    Promise.all(Array.from({ length: count }, () => step(client, costMs, client, lane)));
  /** The longest time between two iterations of the event loop, from now until `work` is done. */
  const longestIterationMs = async (work: Promise<unknown>) => {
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
  return { turns, done, take, step, flood, longestIterationMs, nowMs: () => nowMs };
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
  assert.ok(Math.abs(shortMs - 200) <= soleQuantumMs + 10, `${shortMs}`);
});

test("the event loop runs after each quantum, which is longer for a sole client", async () => {
  const { flood, step, longestIterationMs } = newThread();
  assert.equal(await longestIterationMs(flood("greedy", 200, 0.5)), soleQuantumMs);
  await step("other", 0);
  assert.equal(await longestIterationMs(flood("greedy", 200, 0.5)), quantumMs);
});

test("a backend has the quantum of each active user, for its calls only", async () => {
  const { turns, flood, longestIterationMs } = newThread();
  const serve = (users: number) => {
    for (let at = 0; at < users; at++) void turns.take(takerOf(`user ${at}`, { isUser: true }));
  };
  serve(3);
  assert.equal(await longestIterationMs(flood("backend", 200, 0.5)), 3 * quantumMs);
  serve(100);
  assert.equal(await longestIterationMs(flood("backend", 200, 0.5)), soleQuantumMs);
  assert.equal(await longestIterationMs(flood("backend", 200, 0.5, "bulk")), quantumMs);
  assert.equal(await longestIterationMs(flood("user", 200, 0.5)), quantumMs);
});

test("a backend goes before the users that wait, and they still get their turns", async () => {
  const { done, step, flood } = newThread();
  await step("other", roundMaxMs);
  await Promise.all([step("user", 1), flood("backend", 1, 1)]);
  assert.deepEqual(done, ["other", "backend", "user"]);
});

test("a round is bounded however many clients wait, each gets its turn, and probes pass", async () => {
  const { done, flood, take, longestIterationMs } = newThread();
  const floods = Promise.all(Array.from({ length: 200 }, (_, at) => flood(`${at}`, 20, 1)));
  assert.equal(take("0", "probes"), undefined);
  assert.equal(await longestIterationMs(floods), roundMaxMs);
  assert.equal(new Set(done.slice(0, 500)).size, 200);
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
  assert.deepEqual([take("backend"), turns.isBehind(takerOf("backend"))], [undefined, false]);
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
  const turn = turns.take(takerOf("greedy", { onEnd }));
  await step("other", 3);
  assert.equal(turns.backlogMs, 3);
  end();
  await turn;
  assert.equal(turns.backlogMs, 0);
});

test("a call that is finishing goes before its client's other calls", async () => {
  const { turns, done, flood } = newThread();
  const others = flood("greedy", 100, 1);
  await turns.take(takerOf("greedy", { isFinishing: true }));
  assert.equal(done.length, soleQuantumMs);
  await others;
});

for (const [client, elsewhere, percent, share] of [
  ["user", ["user", "backend"], 25, 1 / 8],
  ["user", ["backend"], 100, 1],
  ["user", ["user"], 25, 1],
  ["backend", ["user"], 25, 1],
] as const) {
  test(`with a share of ${percent}%, a ${client} gets ${share} of the time while another node serves: ${elsewhere}`, async () => {
    const { turns, flood, nowMs } = newThread(percent);
    turns.clients.askPeers = () => [Promise.resolve(elsewhere)];
    const workMs = 20 * userBurstMs;
    const work = flood(client, workMs, 1);
    await nextPass();
    await nextPass();
    assert.equal(turns.backlogMs > 0, client === "backend");
    await work;
    assert.ok(Math.abs(workMs / nowMs() - share) < 0.02, `${nowMs()}`);
  });
}

test("a user pays for work outside its turns, but not because of monitoring or a client that has left", async () => {
  const { turns, step } = newThread();
  const isBehindNow = async () => {
    await nextPass();
    turns.caused(takerOf("user"), 1 << 30);
    return turns.isBehind(takerOf("user"));
  };
  await step("other", 0);
  assert.equal(await isBehindNow(), true);
  await step("other", activeMs);
  await turns.take(takerOf("scraper", { usesStreams: false }));
  await nextPass();
  await nextPass();
  assert.equal(await isBehindNow(), false);
});

test("a user's upload delays only its other bulk work", async () => {
  const { turns, take, step } = newThread();
  await step("other", 0);
  turns.caused(takerOf("user"), 1 << 30, "bulk");
  const [small, large] = [take("user"), take("user", "bulk")];
  assert.deepEqual([small, large instanceof Promise], [undefined, true]);
  await large;
});

test("a user's large appends that arrive together wait for one rest each", async () => {
  const { turns, take, step } = newThread();
  await step("other", 0);
  assert.equal(take("user", "bulk"), undefined);
  turns.caused(takerOf("user"), 1 << 30, "bulk");
  const second = take("user", "bulk");
  assert.ok(second instanceof Promise);
  await second;
});

test("a user whose share has paid for its use is forgotten", async () => {
  const { turns, step } = newThread();
  for (let at = 0; at < 200; at++) {
    turns.caused(takerOf(`user ${at}`, { isUser: true }), 128 << 10);
    await step("backend", 1);
  }
  assert.ok(turns.billedCount > 0 && turns.billedCount < 50, `${turns.billedCount}`);
});
