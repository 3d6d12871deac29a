import assert from "node:assert/strict";
import { test } from "node:test";
import { AppendTimes } from "./append-times.ts";

function timesAt(startMs: number) {
  const clock = { nowMs: startMs, monotonicMs: () => clock.nowMs };
  const times = new AppendTimes(clock);
  return { clock, times, took: (stream: string, ms: number) => times.ended(stream, clock.nowMs - ms) };
}

test("of 10,000 streams, exactly the 20 with the longest appends are kept", () => {
  const { times, took } = timesAt(100_000);
  for (let at = 0; at < 10_000; at++) {
    const ms = (at * 7919) % 10_000;
    took(`s${ms}`, ms);
    took(`s${ms}`, ms / 2);
  }
  const expected = Array.from({ length: 20 }, (_, at) => ({ stream: `s${9999 - at}`, longestMs: 9999 - at }));
  assert.deepEqual(times.slowest(), expected);
  assert.deepEqual([times.count, times.sumMs], [20_000, 1.5 * 49_995_000]);
});

test("a slow append is shown for 10 to 20 seconds", () => {
  const { clock, times, took } = timesAt(109_000);
  took("slow", 500);
  clock.nowMs = 119_000;
  took("slow", 2);
  assert.deepEqual(times.slowest(), [{ stream: "slow", longestMs: 500 }]);
  clock.nowMs = 120_000;
  assert.deepEqual(times.slowest(), [{ stream: "slow", longestMs: 2 }]);
  took("other", 1);
  clock.nowMs = 140_000;
  assert.deepEqual(times.slowest(), []);
});
