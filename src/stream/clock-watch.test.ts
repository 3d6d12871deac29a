import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { ClockWatch, type LastTime } from "./clock-watch.ts";

test("each stream with an append time ahead of the clock is reported once", async () => {
  const clock = new ManualClock(1e15);
  const streams: LastTime[] = [
    { name: "right", micros: 1e15 + 30e6 },
    { name: "ahead", micros: 1e15 + 3600e6 },
  ];
  const warnings: string[] = [];
  const latestMicros = () => Math.max(...streams.map(({ micros }) => micros));
  const watch = new ClockWatch({ clock, streams: () => streams, latestMicros, warn: (text) => warnings.push(text) });
  assert.equal(warnings.length, 1);
  assert.match(warnings[0] ?? "", /^Stream "ahead" has records with times ahead of this node's clock/);
  await clock.pass(180_000);
  assert.equal(warnings.length, 1);
  for (let more = 0; more < 7; more++) streams.push({ name: `more-${more}`, micros: 1e15 + 7200e6 });
  await clock.pass(60_000);
  assert.equal(warnings.length, 2);
  assert.match(warnings[1] ?? "", /^Streams "more-0", .*"more-4" and 2 more have/);
  watch.stop();
});

test("no stream is visited while no append time is ahead", async () => {
  const clock = new ManualClock(1e15);
  const streams = () => assert.fail("the streams are visited");
  const watch = new ClockWatch({ clock, streams, latestMicros: () => 1e15, warn: assert.fail });
  await clock.pass(120_000);
  watch.stop();
});
