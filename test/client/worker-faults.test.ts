/** Workers whose handlers block, crash or hang, and workers that stop. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, before, type TestContext, test } from "node:test";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { connect, RequestError, type Tailrace, text, WorkError } from "../../src/client/index.ts";
import { createFetchTransport } from "../../src/client/transport/fetch-transport.ts";
import { ErrorDetailSchema } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { ServerProcess, startNode } from "../support/node-process.ts";
import { runtimeCommand } from "../support/runtime.ts";
import { until } from "../support/until.ts";

let node: TestNode;
let tailrace: Tailrace;
before(async () => {
  node = await startTestNode();
  tailrace = connect(node.url);
});
after(async () => {
  await tailrace.close();
  await node.close();
});

const timeout = 120_000;
const group = "billing";
const numbers = (count: number) => Array.from({ length: count }, (_, i) => `${i}`);
const never = () => new Promise<never>(() => {});
const kindOf = (error: unknown) => (error instanceof WorkError ? error.kind : error);

async function streamOf(name: string, records: number, client = tailrace) {
  const stream = client.stream(name, { codec: text });
  await stream.appendAll(numbers(records).map((value) => ({ value })));
  return stream;
}

function startWorker(stream: string, mode: string): ServerProcess {
  return new ServerProcess([...runtimeCommand("./support/job-worker", import.meta.url), node.url, stream, mode]);
}

/** The deliveries of the records that another worker gets now. */
async function available(stream: string): Promise<number[]> {
  const { records } = await tailrace.services.consumers.receiveRecords({ stream, group });
  return records.map(({ deliveries }) => deliveries);
}

/** A client whose first response with records goes to `intercept` instead. */
function intercepted(intercept: (signal: AbortSignal | undefined) => Promise<never>): Tailrace {
  const real = createFetchTransport({ baseUrl: node.url });
  let isFirst = true;
  const unary: Transport["unary"] = async (method, signal, ...rest) => {
    const response = await real.unary(method, signal, ...rest);
    if (method.name !== "ReceiveRecords" || !isFirst) return response;
    isFirst = false;
    return await intercept(signal);
  };
  return connect(node.url, { transport: { unary, stream: (...call) => real.stream(...call) } });
}

async function ownNode(t: TestContext) {
  const data = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-worker-"));
  const own = await startNode({ data });
  t.after(async () => {
    await own.end("SIGKILL");
    fs.rmSync(data, { recursive: true });
  });
  return own;
}

for (const mode of ["block", "microtask"]) {
  test(`jobs that together block for longer than the lease are done once (${mode})`, { timeout }, async () => {
    await (await streamOf(mode, 10)).close();
    const workers = [startWorker(mode, mode), startWorker(mode, mode)];
    const lines = () => workers.flatMap((worker) => worker.output().split("\n")).filter(Boolean);
    await until(() => lines().length > 10 || workers.every(({ ending }) => ending !== undefined));
    await Promise.all(workers.map((worker) => worker.end("SIGKILL")));
    assert.deepEqual(
      lines().sort(),
      numbers(10).map((value) => `done ${value}`),
    );
  });
}

test("jobs that block after waiting are all done, and a repetition is reported", { timeout }, async () => {
  await (await streamOf("timer", 10)).close();
  const workers = [startWorker("timer", "timer"), startWorker("timer", "timer")];
  assert.deepEqual(await Promise.all(workers.map(({ ended }) => ended)), [0, 0]);
  const output = workers.map((worker) => worker.output()).join("");
  const done = output.match(/^done \d$/gm) ?? [];
  assert.equal(new Set(done).size, 10);
  if (done.length > 10) assert.match(output, /lease was lost/);
});

for (const noticedBy of ["acknowledgement", "extension"]) {
  test(`a lost lease is reported once, when the ${noticedBy} fails`, { timeout }, async () => {
    const stream = await streamOf(noticedBy, 1);
    const stop = new AbortController();
    const errors: unknown[] = [];
    await stream.work(
      group,
      async ({ signal }) => {
        stop.abort();
        await tailrace.services.consumers.setGroup({ stream: stream.name, group, offset: 0n });
        if (noticedBy === "extension") await until(() => signal.aborted);
      },
      { signal: stop.signal, leaseMs: 3_000, onError: (error, offset) => errors.push([kindOf(error), offset]) },
    );
    assert.deepEqual(errors, [["leaseLost", 0]]);
  });
}

test("handlers start although other code keeps blocking the event loop", { timeout }, async (t) => {
  await (await streamOf("crowded", 3)).close();
  const worker = startWorker("crowded", "crowded");
  t.after(() => worker.end("SIGKILL"));
  assert.equal(await worker.ended, 0);
});

test("a record that may crash the worker runs with no other in progress", { timeout }, async () => {
  const stream = await streamOf("alone", 1);
  const { consumers } = tailrace.services;
  // Leases of the first record expire until the node suspects it.
  for (let isAlone = false; !isAlone;) {
    isAlone = (await consumers.receiveRecords({ stream: "alone", group, leaseMs: 3_000, waitMs: 10_000 })).alone;
  }
  await stream.append("before");
  const events: string[] = [];
  await stream.work(group, async ({ value }) => {
    events.push(`${value} starts`);
    if (value === "0") await stream.append("after", { close: true });
    // Leaves the worker time to start another record by mistake.
    await new Promise((resolve) => setTimeout(resolve, { before: 4_000, 0: 300 }[value] ?? 0));
    events.push(`${value} ends`);
  });
  assert.deepEqual(
    events,
    ["before", "0", "after"].flatMap((value) => [`${value} starts`, `${value} ends`]),
  );
});

test("a stop gives back the records that are on their way, uncounted", { timeout }, async () => {
  await streamOf("on-the-way", 3);
  const stop = new AbortController();
  const client = intercepted(async (signal) => {
    stop.abort();
    throw signal?.reason;
  });
  await client.stream("on-the-way").work(group, () => assert.fail(), { signal: stop.signal, onError: assert.ifError });
  assert.deepEqual(await available("on-the-way"), [1, 1, 1]);
});

test("a stop gives back the records that have not started, uncounted", { timeout }, async () => {
  const stream = await streamOf("unstarted", 3);
  const stop = new AbortController();
  await stream.work(group, () => stop.abort(), stop);
  assert.deepEqual(await available("unstarted"), [1, 1]);
});

test("the records of a lost response are delivered at once, and counted once", { timeout }, async () => {
  await (await streamOf("lost", 3)).close();
  const client = intercepted(() => Promise.reject(new ConnectError("broken", Code.Unavailable)));
  const counts: number[] = [];
  await client.stream("lost").work(group, ({ deliveries }) => counts.push(deliveries));
  assert.deepEqual(counts, [1, 1, 1]);
});

test("a failing record with a busy key doesn't stop the other keys", { timeout }, async () => {
  const stream = tailrace.stream("busy", { codec: text });
  await stream.appendAll([
    ...numbers(1_500).map((value) => ({ value, key: "busy" })),
    { value: "other", key: "other" },
  ]);
  const stop = new AbortController();
  const work = ({ value }: { value: string }) => (value === "other" ? stop.abort() : Promise.reject(new Error("no")));
  await stream.work(group, work, { signal: stop.signal, retryDelayMs: 600_000, onError: () => {} });
});

test("a record that crashes its worker goes to the dead letters alone", { timeout }, async () => {
  await (await streamOf("crash", 10)).close();
  const dead = tailrace.stream("crash-dead", { codec: text });
  await dead.create();
  await tailrace.services.consumers.setGroup({ stream: "crash", group, deadLetterStream: dead.name, deliveriesMax: 3 });
  let output = "";
  for (let ending: unknown; ending !== 0;) {
    const worker = startWorker("crash", "crash");
    ending = await worker.ended;
    output += worker.output();
  }
  assert.equal(new Set(output.match(/^done \d$/gm)).size, 9);
  const values: string[] = [];
  for await (const { value } of dead.read()) values.push(value);
  assert.deepEqual(values, ["4"]);
});

test("a worker outlasts a call whose deadline the node notices first", { timeout }, async () => {
  await tailrace.stream("slow-node").create();
  const real = createFetchTransport({ baseUrl: node.url });
  let receives = 0;
  const unary: Transport["unary"] = async (method, ...rest) => {
    if (method.name === "ReceiveRecords" && ++receives === 2) {
      await streamOf("slow-node", 1);
      const details = [{ desc: ErrorDetailSchema, value: {} }];
      throw new ConnectError("The deadline of the call expired", Code.DeadlineExceeded, undefined, details);
    }
    return await real.unary(method, ...rest);
  };
  await using client = connect(node.url, { transport: { unary, stream: (...call) => real.stream(...call) } });
  const stop = new AbortController();
  await client.stream("slow-node").work(group, () => stop.abort(), { signal: stop.signal });
  assert.ok(receives > 2);
});

test("at the deadline of a stop, a hanging handler is aborted, and its record doesn't count as failed", {
  timeout,
}, async () => {
  const stream = await streamOf("deadline", 1);
  const stop = new AbortController();
  const seen: unknown[] = [];
  const work = ({ signal }: { signal: AbortSignal }) => {
    signal.addEventListener("abort", () => seen.push(kindOf(signal.reason)));
    stop.abort();
    return never();
  };
  const onError = (error: unknown) => seen.push(kindOf(error));
  await stream.work(group, work, {
    signal: stop.signal,
    stopTimeoutMs: 50,
    deadLetters: "deadline/dead",
    deliveriesMax: 1,
    onError,
  });
  assert.deepEqual(seen, ["stopped", "stopped"]);
  const { records } = await tailrace.services.consumers.receiveRecords({ stream: "deadline", group, waitMs: 10_000 });
  assert.deepEqual(
    records.map(({ deliveries }) => deliveries),
    [2],
  );
});

test("with the node down, a stop keeps its deadline, and a success is not called a failure", { timeout }, async (t) => {
  const own = await ownNode(t);
  const stream = await streamOf("down", 1, connect(own.url));
  const stop = new AbortController();
  const errors: unknown[] = [];
  let stopAtMs = 0;
  const work = async () => {
    await own.end("SIGKILL");
    stopAtMs = Date.now();
    stop.abort();
  };
  await stream.work(group, work, { signal: stop.signal, stopTimeoutMs: 300, onError: (e) => errors.push(kindOf(e)) });
  assert.ok(Date.now() - stopAtMs < 9_000);
  assert.deepEqual(errors, ["notAcknowledged"]);
});

test("close() waits for handlers, which can still append", { timeout }, async () => {
  const client = connect(node.url);
  const stream = await streamOf("closing", 1, client);
  let closed: Promise<void> | undefined;
  const work = async () => {
    closed = client.close();
    await assert.rejects(
      stream.work(group, () => assert.fail()),
      /the client is closed/,
    );
    await tailrace.stream("closing").describe();
    await client.stream("results", { codec: text }).append("done");
  };
  const working = stream.work(group, work, { onError: assert.ifError });
  await until(() => closed !== undefined);
  await closed;
  assert.equal((await tailrace.services.consumers.getGroup({ stream: "closing", group })).group?.lag, 0n);
  await working;
});

for (const timeoutMs of [300, undefined]) {
  test(`with the node down, close() ends in time and rejects appends (timeout ${timeoutMs})`, {
    timeout,
  }, async (t) => {
    const own = await ownNode(t);
    const client = connect(own.url);
    const stream = await streamOf("down", 1, client);
    let hasStarted = false;
    const work = () => {
      hasStarted = true;
      return never();
    };
    const working = stream.work(group, work, { stopTimeoutMs: timeoutMs ? 60_000 : 0, onError: () => {} });
    await until(() => hasStarted);
    await own.end("SIGKILL");
    const rejected = assert.rejects(stream.append("late"), RequestError);
    const beginMs = Date.now();
    await client.close({ timeoutMs });
    await Promise.all([working, rejected]);
    assert.ok(Date.now() - beginMs < (timeoutMs ?? 10_000) + 9_000);
  });
}
