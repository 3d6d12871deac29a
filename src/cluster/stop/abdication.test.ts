import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { transferAll } from "./abdication.ts";
import { transfersAtOnce } from "./leadership-drain.ts";

test("groups that can't be handed over neither use up the time limit nor block the others", async () => {
  const clock = new ManualClock();
  const stuck = () => ({ transfer: (): Promise<void> => Promise.reject(new Error("the follower is too slow")) });
  const led = Array.from({ length: transfersAtOnce }, stuck);
  led.push({ transfer: async () => void led.pop() });
  let isOver = false;
  void transferAll(() => led, clock, 7_500).then(() => {
    isOver = true;
  });
  for (let step = 0; step < 25; step++) await clock.pass(100);
  assert.deepEqual([isOver, led.length], [true, transfersAtOnce]);
});
