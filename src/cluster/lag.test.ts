import assert from "node:assert/strict";
import { test } from "node:test";
import { type LedGroup, lagsOf } from "./lag.ts";

/** A stream that is placed on a and b, and led by a. No follower fetches. */
function led(name: string, voters: readonly string[]): LedGroup {
  const log = { voters: voters.map((node) => `${node}/01/0`), commit: 5 };
  const group = { self: "a/01/0", role: { kind: "leader", progress: new Map() }, log, pendingFetches: new Map() };
  return { name, group: group as never, log: {} as never, placement: ["a", "b"] };
}

test("a node that hasn't started to copy a stream is reported as catching up", async () => {
  const lags = await lagsOf([led("restored", ["a"])], 0);
  assert.deepEqual(lags.get("b"), { stream: "restored", reason: "catching_up", streams: 1 });
});

test("a voter that does not follow is reported in preference to a copy that hasn't started", async () => {
  const lags = await lagsOf([led("restored", ["a"]), led("orders", ["a", "b"])], 0);
  assert.deepEqual(lags.get("b"), { stream: "orders", reason: "not_following", streams: 2 });
});
