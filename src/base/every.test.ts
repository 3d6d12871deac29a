import assert from "node:assert/strict";
import { test } from "node:test";
import { every } from "./every.ts";

function manualClock() {
  const timers = new Map<() => void, number>();
  return {
    after(delayMs: number, wake: () => void) {
      timers.set(wake, delayMs);
      return { cancel: () => void timers.delete(wake) };
    },
    pending: () => [...timers.values()],
    fire() {
      const due = [...timers.keys()];
      timers.clear();
      for (const wake of due) wake();
    },
  };
}

test("each run is followed by a pause, until the timer is cancelled", () => {
  const clock = manualClock();
  let runs = 0;
  const timer = every(
    clock,
    () => 10 + runs,
    () => void runs++,
  );
  assert.deepEqual(clock.pending(), [10]);
  clock.fire();
  clock.fire();
  assert.deepEqual(clock.pending(), [12]);
  timer.cancel();
  assert.deepEqual(clock.pending(), []);
});

test("a run can cancel its own timer", () => {
  const clock = manualClock();
  const timer = every(clock, 10, () => timer.cancel());
  clock.fire();
  assert.deepEqual(clock.pending(), []);
});

test("the pause begins when an asynchronous run ends, unless the timer was cancelled meanwhile", async () => {
  const clock = manualClock();
  const running = Promise.resolve();
  const timer = every(clock, 10, () => running, { startsNow: true });
  assert.deepEqual(clock.pending(), []);
  await running;
  assert.deepEqual(clock.pending(), [10]);
  clock.fire();
  timer.cancel();
  await running;
  assert.deepEqual(clock.pending(), []);
});

test("an error stays uncaught, and the runs continue", () => {
  const clock = manualClock();
  every(clock, 10, () => assert.fail("a bug"));
  assert.throws(clock.fire, /a bug/);
  assert.deepEqual(clock.pending(), [10]);
});
