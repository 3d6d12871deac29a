import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { pause } from "./retry.ts";
import { SharedAbort } from "./sharing.ts";

test("many readers end with their client, and no signal has so many listeners that Node warns", async () => {
  const closed = new SharedAbort();
  const signals = Array.from({ length: 11 }, () => closed.listen().signal);
  const pauses = signals.map((signal) => pause(3_600_000, signal));
  const most = Math.max(...signals.map((signal) => getEventListeners(signal, "abort").length));
  closed.abort();
  await Promise.all(pauses);
  assert.deepEqual([most, closed.listen().signal.aborted], [1, true]);
});
