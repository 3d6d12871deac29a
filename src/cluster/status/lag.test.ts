import assert from "node:assert/strict";
import { test } from "node:test";
import { type LedGroup, lagsOf, unstartedLag } from "./lag.ts";

const clock = { nowMicros: () => 0, monotonicMs: () => 60_000 };

/** A stream that is placed on a and b, and led by a. No follower fetches. */
function led(name: string, voters: readonly string[]): LedGroup {
  const log = { voters: voters.map((node) => `${node}/01/0`), commit: 5 };
  const group = { self: "a/01/0", role: { kind: "leader", progress: new Map() }, log, pendingFetches: new Map() };
  return { name, group: group as never, log: { base: { index: 0 } } as never, placement: ["a", "b"] };
}

test("a node that hasn't started to copy a stream is reported as catching up", async () => {
  const lags = await lagsOf([led("restored", ["a"])], clock);
  assert.deepEqual(lags.get("b"), { stream: "restored", reason: "catching_up", streams: 1 });
});

test("a voter that does not follow is reported in preference to a copy that hasn't started", async () => {
  const lags = await lagsOf([led("restored", ["a"]), led("orders", ["a", "b"])], clock);
  assert.deepEqual(lags.get("b"), { stream: "orders", reason: "not_following", streams: 2 });
});

test("a voter that has yet to fetch a new stream is catching up, and lacks all of it", async () => {
  const lagAfter = async (ageMs: number) => {
    const stream = led("orders", ["a", "b"]);
    stream.group.createdAtMs = clock.monotonicMs() - ageMs;
    return (await lagsOf([stream], clock)).get("b");
  };
  assert.deepEqual(await lagAfter(100), { stream: "orders", reason: "catching_up", streams: 1, batches: 5 });
  assert.deepEqual(await lagAfter(6_000), { stream: "orders", reason: "not_following", streams: 1 });
});

test("a follower with a full window is slow only if its lag has grown over some seconds", async () => {
  const reasonAfter = async (fetchedMs: number, initialLag: number) => {
    const stream = led("orders", ["a", "b"]);
    const window = { inFlight: [{}], inFlightBytes: 1, credit: 1 };
    const fetch = { ...window, acceptedAtMs: clock.monotonicMs() - fetchedMs, initialLag };
    stream.group.pendingFetches.set("b/01/0", fetch as never);
    assert.ok(stream.group.role.kind === "leader");
    stream.group.role.progress.set("b/01/0", { durable: 1, ackedHeartbeat: 0, hasLostData: false, hasLeft: false });
    return (await lagsOf([stream], clock)).get("b")?.reason;
  };
  // The follower lacks 4 batches.
  assert.equal(await reasonAfter(30_000, 4), "catching_up");
  assert.equal(await reasonAfter(100, 3), "catching_up");
  assert.equal(await reasonAfter(30_000, 3), "slow");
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
