/** Workers on a pattern, by plain RPC, on a node without a push key. */
import assert from "node:assert/strict";
import { after, before, beforeEach, test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorDetailSchema, Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { PushEvents, PushOrder, SubscriptionState } from "../../src/wire/gen/tailrace/v1/push_pb.ts";
import { CloseReason } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { type Lease, type PullCalls, pullCalls, valuesOf } from "../support/pull-calls.ts";
import { until } from "../support/until.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

const options = { timeout: 120_000 };
const inOrder = { order: PushOrder.STREAM };
const hourMs = 3_600_000;
let node: RealNode;
let count = 0;
let name: string;
let calls: PullCalls;

before(async () => {
  node = await startRealNode();
}, options);
after(() => node.close());
beforeEach(() => {
  name = `p${++count}`;
  calls = pullCalls(node.url, name);
});

/** The reason of an error, or the field that it rejects. */
async function failureOf(call: Promise<unknown>): Promise<string | Reason | undefined> {
  const error = ConnectError.from(
    await call.then(
      () => assert.fail("the call has succeeded"),
      (thrown) => thrown,
    ),
  );
  const [detail] = error.findDetails(ErrorDetailSchema);
  return error.code === Code.InvalidArgument ? detail?.field : detail?.reason;
}

async function withDeadLetters(fields: Parameters<PullCalls["set"]>[0]): Promise<string> {
  const deadLetterStream = `${name}-dead`;
  await calls.streams.createStream({ name: deadLetterStream });
  await calls.set({ deadLetterStream, ...fields });
  return deadLetterStream;
}

const untilLag = (lag: bigint) => until(async () => (await calls.status()).lag === lag);
const assertNothing = async () => assert.deepEqual(valuesOf(await calls.receive({ waitMs: 100 })), []);

test("competing workers get each record once, and each stream in order", options, async () => {
  const suffixes = Array.from({ length: 20 }, (_, at) => `${at}`);
  const values = Array.from({ length: 10 }, (_, at) => `k:${at}`);
  for (const suffix of suffixes.slice(0, 10)) await calls.append(suffix, ...values);
  await calls.set(inOrder);
  const seen = new Map<string, string[]>();
  const busy = new Set<string>();
  let left = suffixes.length * values.length;
  const work = async () => {
    while (left > 0) {
      const lease = await calls.receive({ waitMs: 100, maxRecords: 3, leaseMs: hourMs });
      if (lease.records.length === 0) continue;
      assert.deepEqual([lease.ordered, lease.records.length <= 3, busy.has(lease.stream)], [true, true, false]);
      busy.add(lease.stream);
      seen.set(lease.stream, [...(seen.get(lease.stream) ?? []), ...valuesOf(lease)]);
      await calls.extend(lease, hourMs);
      busy.delete(lease.stream);
      assert.deepEqual(await calls.acknowledge(lease), []);
      left -= lease.records.length;
    }
  };
  const appends = suffixes.slice(10).map((suffix) => calls.append(suffix, ...values));
  await Promise.all([...appends, work(), work(), work(), work()]);
  assert.deepEqual(seen, new Map(suffixes.map((suffix) => [`${name}/${suffix}`, values])));
  assert.equal((await calls.status()).lag, 0n);
  const metrics = await (await fetch(`${node.url}/metrics`)).text();
  assert.match(metrics, new RegExp(`^tailrace_subscription_delivered_records_total{subscription="${name}"} 200$`, "m"));
});

test("without a waiting call nothing is leased, and the lag covers all streams", options, async () => {
  await calls.set();
  await Promise.all([calls.append("a", "1", "2"), calls.append("b", "3")]);
  await untilLag(3n);
  const { state, pull, waitingCalls } = await calls.status();
  assert.deepEqual([state, pull, waitingCalls], [SubscriptionState.ACTIVE, true, 0]);
  assert.deepEqual([await calls.receive(), await calls.next()].flatMap(valuesOf).sort(), ["1", "2", "3"]);
});

test("by key, an acknowledgement gives the key's next record to a waiting call", options, async () => {
  await calls.set({ timeoutMs: 900_000 });
  await calls.append("a", "x:1", "x:2", "y:1");
  const first = await calls.next();
  assert.deepEqual([valuesOf(first), first.ordered, first.leaseMs], [["x:1", "y:1"], false, 900_000]);
  const second = calls.next();
  await calls.untilWaiting(1);
  await calls.acknowledge(first, [0]);
  assert.deepEqual(valuesOf(await second), ["x:2"]);
});

test("in order, a failed record holds up its stream and no other, until a resume", options, async () => {
  await calls.set(inOrder);
  await calls.append("a", "1", "2", "3");
  const lease = await calls.next({ leaseMs: hourMs });
  await calls.acknowledge(lease, [0]);
  await calls.release(lease, { undelivered: true }, [2]);
  await assertNothing();
  await calls.release(lease, { delayMs: hourMs, error: "no such user" }, [1]);
  // A worker that starts sets the subscription again.
  await calls.set(inOrder);
  await calls.append("b", "4");
  assert.deepEqual(valuesOf(await calls.next({ leaseMs: hourMs })), ["4"]);
  await assertNothing();
  const { state, retrying, lastError } = await calls.status();
  assert.deepEqual(
    [state, retrying, lastError?.message, lastError?.stream, lastError?.offset],
    [SubscriptionState.RETRYING, 1, "no such user", `${name}/a`, 1n],
  );
  await calls.push.resumeSubscription({ name });
  assert.deepEqual(valuesOf(await calls.next()), ["2 2", "3"]);
});

test("an extension sets the end of a lease, after which the records go to another call", options, async () => {
  await calls.set({ ...inOrder, timeoutMs: 1_000 });
  await calls.append("a", "1");
  const lease = await calls.next({ leaseMs: hourMs });
  assert.equal((await calls.extend(lease)).leaseMs, 1_000);
  assert.deepEqual(valuesOf(await calls.next({ leaseMs: hourMs })), ["1 2"]);
  assert.deepEqual([await calls.acknowledge(lease), (await calls.extend(lease)).lostOffsets], [[0n], [0n]]);
});

test(
  "a lease and its extension last as long as requested, or else for the subscription's timeout",
  options,
  async () => {
    const timeoutMs = 900_000;
    await calls.set({ ...inOrder, timeoutMs });
    for (const stream of ["a", "b", "c"]) await calls.append(stream, "1");
    const [plain, byDefault, asRequested] = [await calls.next(), await calls.next(), await calls.next()];
    const extensions = [await calls.extend(byDefault), await calls.extend(asRequested, hourMs)];
    assert.deepEqual(
      [plain, ...extensions].map(({ leaseMs }) => leaseMs),
      [timeoutMs, timeoutMs, hourMs],
    );
    await assertNothing();
    await calls.extend(plain, 1_000);
    const again = await calls.next();
    assert.deepEqual([again.streamId, valuesOf(again)], [plain.streamId, ["1 2"]]);
  },
);

test("in order, a late acknowledgement can't overtake a shorter lease that has followed", options, async () => {
  await calls.append("a", "1", "2");
  await calls.set(inOrder);
  const expired = await calls.next({ leaseMs: hourMs });
  await calls.extend(expired, 1_000);
  const shorter = await calls.next({ maxRecords: 1, leaseMs: hourMs });
  assert.deepEqual([await calls.acknowledge(expired), await calls.acknowledge(shorter)], [[0n, 1n], []]);
  assert.deepEqual(valuesOf(await calls.next()), ["2 2"]);
});

test("a record with a due time waits for it", options, async () => {
  await calls.set();
  const dueMs = Date.now() + 500;
  const headers = [{ name: "tailrace-due", value: Buffer.from(new Date(dueMs).toISOString()) }];
  await calls.log.append({ stream: `${name}/a`, records: [{ value: Buffer.from("later"), headers }] });
  assert.deepEqual([valuesOf(await calls.next()), Date.now() >= dueMs], [["later"], true]);
});

test("a dead letter frees its stream, and a replay delivers it again", options, async () => {
  const dead = await withDeadLetters(inOrder);
  await calls.append("a", "bad", "good");
  const lease = await calls.next();
  await calls.release(lease, { dead: true, error: "malformed" }, [0]);
  await calls.release(lease, { undelivered: true }, [1]);
  const rest = await calls.next();
  assert.deepEqual(valuesOf(rest), ["good"]);
  await calls.acknowledge(rest);

  await calls.push.replaySubscription({ name, deadLetters: true });
  const replayed = await calls.next();
  const headers = replayed.records[0]?.record?.headers.map((header) => `${header.name}=${Buffer.from(header.value)}`);
  assert.deepEqual([replayed.stream, valuesOf(replayed)], [dead, ["bad"]]);
  assert.deepEqual(
    headers,
    [`stream=${name}/a`, "offset=0", `subscription=${name}`, "deliveries=1", "error=malformed"].map(
      (text) => `tailrace-${text}`,
    ),
  );
  assert.deepEqual(await calls.acknowledge(replayed), []);
  await untilLag(0n);

  await calls.push.replaySubscription({ name, from: { seconds: 0n } });
  assert.deepEqual(valuesOf(await calls.next()), ["bad", "good"]);
});

for (const [by, order] of Object.entries({ stream: PushOrder.STREAM, key: PushOrder.KEY })) {
  test(`one record that crashes its worker takes no other to the dead letters, by ${by}`, options, async () => {
    const dead = await withDeadLetters({ order, deliveriesMax: 1 });
    await Promise.all([calls.append("a", "1", "crash", "2"), calls.append("b", "3", "4")]);
    // The worker holds both streams when it crashes.
    const held = [await calls.next({ leaseMs: hourMs }), await calls.next({ leaseMs: hourMs })];
    assert.deepEqual(
      held.map(({ alone }) => alone),
      [false, false],
    );
    for (const lease of held) await calls.extend(lease, 1_000);
    const delivered: string[] = [];
    await until(async () => {
      const lease = await calls.receive({ waitMs: 100, leaseMs: hourMs });
      if (lease.records.length > 0) {
        assert.deepEqual([lease.alone, lease.records.length], [true, 1]);
        delivered.push(...valuesOf(lease));
        await (valuesOf(lease)[0]?.startsWith("crash") ? calls.extend(lease, 1_000) : calls.acknowledge(lease));
      }
      return (await calls.status()).lag === 0n;
    });
    assert.deepEqual(delivered.sort(), ["1 2", "2 2", "3 2", "4 2", "crash 2"]);
    assert.equal((await calls.streams.getStream({ name: dead })).stream?.highWatermark, 1n);
  });
}

test("a close follows the records of its stream, if the subscription asks for it", options, async () => {
  await calls.set({ events: PushEvents.BOTH });
  await calls.append("a", "1");
  await calls.streams.closeStream({ name: `${name}/a`, closeReason: CloseReason.STOPPED });
  const records = await calls.next({ leaseMs: hourMs });
  await assertNothing();
  await calls.acknowledge(records);
  const close = await calls.next();
  assert.deepEqual(
    [records.closeReason, close.closeReason, close.records.map(({ offset, appendTime }) => [offset, appendTime])],
    [undefined, CloseReason.STOPPED, [[1n, undefined]]],
  );
  assert.deepEqual([await calls.acknowledge(close), (await calls.status()).lag], [[], 0n]);
});

test("an undone call keeps no records, whether it has ended, waits, or has yet to arrive", options, async () => {
  await calls.set({ timeoutMs: 900_000 });
  const undo = (receiveId: bigint) => calls.consumers.releaseRecords({ ...calls.named, receiveId });
  const waiting = calls.receive({ waitMs: 5_000, receiveId: 1n });
  await calls.untilWaiting(1);
  await Promise.all([undo(1n), undo(2n)]);
  await calls.append("a", "1");
  await untilLag(1n);
  assert.deepEqual([await waiting, await calls.receive({ waitMs: 5_000, receiveId: 2n })].map(valuesOf), [[], []]);
  const lease = await calls.next({ receiveId: 3n });
  await undo(3n);
  assert.deepEqual([valuesOf(await calls.next()), await calls.acknowledge(lease)], [["1"], [0n]]);
});

test("a paused subscription leases nothing, but takes outcomes", options, async () => {
  await calls.set();
  await calls.append("a", "1", "2");
  const lease = await calls.next({ maxRecords: 1 });
  await calls.push.pauseSubscription({ name });
  assert.deepEqual(await calls.acknowledge(lease), []);
  await assertNothing();
  await calls.push.resumeSubscription({ name });
  assert.deepEqual(valuesOf(await calls.next()), ["2"]);
});

test("max_bytes limits a lease, but a larger first record comes alone", options, async () => {
  await calls.set(inOrder);
  await calls.append("a", "x".repeat(2_000), "1", "2", "y".repeat(2_000));
  const sizes: number[] = [];
  for (let lease: Lease; sizes.length < 3; await calls.acknowledge(lease)) {
    lease = await calls.next({ maxBytes: 1_000 });
    sizes.push(lease.records.length);
  }
  assert.deepEqual(sizes, [1, 2, 1]);
});

test("a deleted stream's records are lost, and a deleted subscription ends its waiting calls", options, async () => {
  await calls.set();
  await calls.append("a", "1");
  const lease = await calls.next();
  await calls.streams.deleteStream({ name: `${name}/a` });
  assert.deepEqual(await calls.acknowledge(lease), [0n]);
  const waiting = failureOf(calls.next());
  await calls.untilWaiting(1);
  await calls.push.deleteSubscription({ name });
  assert.equal(await waiting, Reason.SUBSCRIPTION_NOT_FOUND);
});

test("setting it again keeps the other settings, and wrong requests name their field", options, async () => {
  const { consumers, push, named } = calls;
  assert.equal(await failureOf(calls.receive()), Reason.SUBSCRIPTION_NOT_FOUND);
  assert.equal((await calls.set({ ...inOrder, timeoutMs: 2_000 })).created, true);
  await push.setSubscription({ name, streams: named.stream, deliveriesMax: 3 });
  const { created, subscription } = await calls.set(inOrder);
  assert.deepEqual([created, subscription?.timeoutMs, subscription?.deliveriesMax], [false, 2_000, 3]);
  const cases: readonly [string, () => Promise<unknown>][] = [
    ["order", () => calls.set({ order: PushOrder.KEY })],
    ["streams", () => calls.set({ streams: "other/*" })],
    ["streams", () => calls.set({ name: "new", streams: "one" })],
    ["url", () => calls.set({ url: "https://example.com/" })],
    ["batch", () => push.setSubscription({ name, batch: 2 })],
    ["concurrency", () => calls.set({ concurrency: 2 })],
    ["name", () => push.rotateSecret({ name })],
    ["group", () => calls.receive({ stream: "other/*" })],
    ["group", () => calls.receive({ group: "a/b" })],
    ["stream", () => calls.receive({ stream: "a*b*" })],
    ["stream_id", () => calls.receive({ streamId: 1n })],
    ["max_records", () => calls.receive({ maxRecords: 1_001 })],
    ["stream_id", () => consumers.acknowledgeRecords(named)],
  ];
  for (const [field, call] of cases) assert.equal(await failureOf(call()), field, `${call}`);
  for (const call of [consumers.setGroup, consumers.getGroup, consumers.deleteGroup])
    await assert.rejects(call(named), /the workers of a pattern share a subscription/);
  await assert.rejects(push.setSubscription({ name: "hook", streams: named.stream }), /push is off/);
});
