import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { Code, ConnectError, createRouterTransport, type ServiceImpl } from "@connectrpc/connect";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { ConsumerService } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { ErrorDetailSchema, Fate, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { connect, type WorkOptions } from "../index.ts";

const leaseMs = 6_000;

/** Works on a stream with one record. Later calls of ReceiveRecords wait until the client ends them. */
function workOnOne(
  work: (record: { readonly offset: number }) => unknown,
  options: WorkOptions,
  methods: Partial<ServiceImpl<typeof ConsumerService>> = {},
): Promise<void> {
  let isFirst = true;
  const transport = createRouterTransport(({ service }) =>
    service(ConsumerService, {
      receiveRecords: async (_, { signal }) => {
        if (!isFirst) await aborted(signal);
        isFirst = false;
        return { records: [{ deliveries: 1, record: {} }], streamId: 1n, leaseId: 1n, leaseMs };
      },
      acknowledgeRecords: () => ({}),
      releaseRecords: () => ({}),
      ...methods,
    }),
  );
  return connect("http://a", { transport }).stream("s").work("billing", work, options);
}

function aborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => signal.addEventListener("abort", () => resolve()));
}

/** Runs `Date.now` and the global timers on a manual clock until the test ends. */
function mockTime(t: TestContext): ManualClock {
  const clock = new ManualClock();
  const real = { setTimeout, setInterval, clearTimeout, clearInterval };
  const { now } = Date;
  const pending = new Set<unknown>();
  const start = (repeats: boolean) => (wake: () => void, delayMs: number) => {
    const timer = {};
    const fire = () => {
      if (!pending.has(timer)) return;
      if (repeats) clock.after(delayMs, fire);
      wake();
    };
    pending.add(timer);
    clock.after(delayMs, fire);
    return timer;
  };
  const clear = (timer: NodeJS.Timeout) => pending.delete(timer) || real.clearTimeout(timer);
  Object.assign(globalThis, {
    setTimeout: start(false),
    setInterval: start(true),
    clearTimeout: clear,
    clearInterval: clear,
  });
  Date.now = () => clock.nowMicros() / 1_000;
  t.after(() => {
    Object.assign(globalThis, real);
    Date.now = now;
  });
  return clock;
}

test("a lease is extended in time although one response is lost", { timeout: 60_000 }, async (t) => {
  const clock = mockTime(t);
  const stop = new AbortController();
  let tries = 0;
  let extendedMs = Number.POSITIVE_INFINITY;
  let extended = () => {};
  const isExtended = new Promise<void>((resolve) => {
    extended = resolve;
  });
  const extendLease = async (_: unknown, { signal }: { readonly signal: AbortSignal }) => {
    tries += 1;
    if (tries === 1) await aborted(signal);
    else {
      extendedMs = Math.min(extendedMs, clock.monotonicMs());
      extended();
    }
    return { leaseMs };
  };
  const working = workOnOne(() => isExtended, { signal: stop.signal }, { extendLease });
  await new Promise((resolve) => setImmediate(resolve));
  await clock.pass(leaseMs);
  extended();
  stop.abort();
  await working;
  assert.ok(extendedMs < leaseMs, `after ${extendedMs} ms`);
});

test("a worker takes no more records when onError has thrown", { timeout: 60_000 }, async () => {
  const worked: number[] = [];
  const failure = new Error("stop");
  const work = ({ offset }: { readonly offset: number }) => {
    worked.push(offset);
    throw new Error("no");
  };
  const onError = () => {
    throw failure;
  };
  let calls = 0;
  const receiveRecords = async (_: unknown, { signal }: { readonly signal: AbortSignal }) => {
    calls += 1;
    // Records are delivered to a client that waits for them.
    if (calls > 1) await Promise.race([aborted(signal), new Promise((resolve) => setTimeout(resolve, 2_000))]);
    return { records: [{ offset: BigInt(calls), deliveries: 1, record: {} }], streamId: 1n, leaseId: 1n, leaseMs };
  };
  await assert.rejects(workOnOne(work, { onError }, { receiveRecords }), failure);
  assert.deepEqual(worked, [1]);
});

test("a worker waits while the disks are full", { timeout: 60_000 }, async () => {
  const value = { reason: Reason.DISK_FULL, fate: Fate.NOTHING_WRITTEN };
  const full = new ConnectError("full", Code.ResourceExhausted, undefined, [{ desc: ErrorDetailSchema, value }]);
  let calls = 0;
  const receiveRecords = async () => {
    if (++calls === 2) throw full;
    return { streamId: 1n, finished: calls === 3 };
  };
  await workOnOne(() => {}, {}, { receiveRecords });
  assert.equal(calls, 3);
});
