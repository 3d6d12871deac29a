import assert from "node:assert/strict";
import { test } from "node:test";
import { type LedGroup, lagsOf, unstartedLag } from "./lag.ts";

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

test("an observer reports the streams that it hasn't begun to copy", () => {
  const replica = (end: number, isAccepted: boolean) => {
    const role = { kind: "follower", upstream: { node: "a", isAccepted } };
    return { self: "o/01/0", role, leaderHint: null, log: { voters: ["a/01/0"], end } } as never;
  };
  const started = [
    { name: "fetching", group: replica(1, true) },
    { name: "interrupted", group: replica(9, false) },
  ];
  const unstarted = [
    { name: "searching", group: replica(1, false) },
    { name: "absent", group: undefined },
  ];
  assert.equal(unstartedLag(started), undefined);
  assert.deepEqual(unstartedLag([...started, ...unstarted]), {
    stream: "searching",
    reason: "catching_up",
    streams: 2,
  });
});
