import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { ConnectionBuffers } from "./connection-buffers.ts";

test("above the limit, only connections without progress are destroyed", async () => {
  const clock = new ManualClock();
  const buffers = new ConnectionBuffers(clock, { maxBytes: 10, patienceMs: 100 });
  const destroyed: string[] = [];
  const named = (name: string) => ({ destroy: () => destroyed.push(name) });
  const slow = named("slow");
  for (const holder of [slow, named("stalled")]) buffers.count(holder, 8);
  assert.equal(destroyed.length, 0);
  await clock.pass(100);
  buffers.count(slow, 0);
  buffers.count(slow, 8);
  buffers.count(named("new"), 8);
  assert.deepEqual(destroyed, ["stalled"]);
});
