/** The options of `work`. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Transport } from "@connectrpc/connect";
import {
  connect,
  json,
  PermanentError,
  type Tailrace,
  text,
  type WorkError,
  type WorkOptions,
} from "../../src/client/index.ts";
import { createFetchTransport } from "../../src/client/transport/fetch-transport.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { Metrics } from "../support/metrics.ts";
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
const quiet = { onError: () => {} };

/** A closed stream, so that `work` resolves when all records are done. */
async function streamOf(name: string, ...values: string[]) {
  const stream = tailrace.stream(name, { codec: text });
  await stream.appendAll(
    values.map((value) => ({ value })),
    { close: true },
  );
  return stream;
}

async function valuesOf(name: string): Promise<string[]> {
  const values: string[] = [];
  for await (const { value } of tailrace.stream(name, { codec: text }).read()) values.push(value);
  return values;
}

/** A client whose requests pass through `change`. */
function changing(
  change: (method: string, request: object) => object | Promise<object>,
  responseFields = {},
): Tailrace {
  const real = createFetchTransport({ baseUrl: node.url });
  const unary: Transport["unary"] = async (method, signal, timeoutMs, header, input) => {
    const response = await real.unary(
      method,
      signal,
      timeoutMs,
      header,
      (await change(method.name, input)) as typeof input,
    );
    Object.assign(response.message, responseFields);
    return response;
  };
  return connect(node.url, { transport: { unary, stream: (...call) => real.stream(...call) } });
}

/** The values that a worker gets until it has caught up. */
async function drain(name: string, options: WorkOptions, client = tailrace): Promise<string[]> {
  const stop = new AbortController();
  const values: string[] = [];
  const all = { ...options, signal: stop.signal, onCaughtUp: () => stop.abort() };
  await client.stream(name, { codec: text }).work(group, ({ value }) => values.push(value), all);
  return values;
}

test("a record goes to new dead letters after deliveriesMax, with the given delays", { timeout }, async () => {
  const stream = await streamOf("dead", "good", "bad");
  const asked: number[] = [];
  const retryDelayMs = (deliveries: number) => asked.push(deliveries) / 2;
  const options = { ...quiet, deadLetters: "dead-letters", deliveriesMax: 3, retryDelayMs };
  await stream.work(group, ({ value }) => assert.equal(value, "good"), options);
  assert.deepEqual(asked, [1, 2, 3]);
  assert.deepEqual(await valuesOf("dead-letters"), ["bad"]);
});

test("a worker doesn't set a group that has its settings already", { timeout }, async () => {
  await streamOf("same", "a");
  const options = { deadLetters: "same-dead", deliveriesMax: 3, from: "latest" } as const;
  await drain("same", options);
  const client = changing((method, request) => (method === "SetGroup" ? assert.fail() : request));
  await drain("same", options, client);
});

for (const deadLetters of ["permanent-dead", undefined]) {
  test(`a PermanentError is reported and not retried (dead letters: ${deadLetters})`, { timeout }, async () => {
    const stream = await streamOf(`permanent-${deadLetters}`, "bad");
    const error = new PermanentError("no such customer");
    const errors: unknown[] = [];
    const onError = (each: unknown) => errors.push(each);
    await stream.work(group, () => Promise.reject(error), { deadLetters, retryDelayMs: 600_000, onError });
    assert.deepEqual(errors, [error]);
    if (deadLetters) assert.deepEqual(await valuesOf(deadLetters), ["bad"]);
  });
}

test("without dead letters, a PermanentError is acknowledged only once onError has taken it", { timeout }, async () => {
  const stream = await streamOf("unreported", "bad");
  const reject = () => Promise.reject(new PermanentError("no such customer"));
  const onError = () => Promise.reject(new Error("the database is down"));
  await assert.rejects(stream.work(group, reject, { onError, retryDelayMs: 0 }), /the database is down/);
  assert.deepEqual(await drain("unreported", {}), ["bad"]);
});

test("from positions a new group, and never moves an existing one", { timeout }, async () => {
  const stream = tailrace.stream("from", { codec: text });
  await stream.appendAll([{ value: "a" }, { value: "b" }]);
  assert.deepEqual(await drain("from", { from: { last: 1 } }), ["b"]);
  await stream.append("c");
  assert.deepEqual(await drain("from", { from: "latest" }), ["c"]);
});

test("a worker doesn't move the group that another has created at the same time", { timeout }, async () => {
  await streamOf("race", "a", "b", "c");
  let other: Promise<unknown> | undefined;
  const client = changing(async (method, request) => {
    if (method === "SetGroup") other ??= tailrace.services.consumers.setGroup({ stream: "race", group, offset: 1n });
    await other;
    return request;
  });
  assert.deepEqual(await drain("race", { from: "latest" }, client), ["b", "c"]);
});

test("from works with a node that ignores start_offset", { timeout }, async () => {
  await streamOf("old", "a", "b");
  const client = changing((_, request) => ({ ...request, startOffset: undefined }), { groupId: 0n });
  assert.deepEqual(await drain("old", { from: 1 }, client), ["b"]);
});

test("a handler that exceeds its time limit is aborted, and its record retried", { timeout }, async () => {
  const stream = await streamOf("slow", "a");
  const signals: AbortSignal[] = [];
  const kinds: string[] = [];
  await stream.work(group, ({ signal }) => signals.push(signal) === 1 && new Promise(() => {}), {
    handlerTimeoutMs: 50,
    retryDelayMs: 0,
    onError: (error) => kinds.push((error as WorkError).kind),
  });
  assert.deepEqual(kinds, ["timedOut"]);
  assert.deepEqual(
    signals.map(({ aborted }) => aborted),
    [true, false],
  );
});

test("records come in batches, and those of a failed batch are retried separately", { timeout }, async () => {
  const stream = await streamOf("batches", ..."abcdefg");
  const batches: string[] = [];
  await stream.work(
    group,
    (records) => {
      batches.push(records.map(({ value }) => value).join(""));
      if (records.some(({ value }) => value === "e")) throw new PermanentError("e");
    },
    { ...quiet, batchSize: 3, retryDelayMs: 0, deadLetters: "batches-dead" },
  );
  assert.deepEqual(batches.sort(), ["abc", "d", "def", "e", "f", "g"]);
  assert.deepEqual(await valuesOf("batches-dead"), ["e"]);
});

test("an undecodable record fails alone, even in a batch", { timeout }, async () => {
  await streamOf("undecodable", "1", "{", "3");
  const batches: number[][] = [];
  const options = { ...quiet, batchSize: 3, deadLetters: "undecodable-dead", deliveriesMax: 1, retryDelayMs: 0 };
  const stream = tailrace.stream("undecodable", { codec: json<number>() });
  await stream.work(group, (records) => batches.push(records.map(({ value }) => value)), options);
  assert.deepEqual(batches, [[1, 3]]);
  assert.deepEqual(await valuesOf("undecodable-dead"), ["{"]);
});

test("a worker waits for its stream, and says each time that it has caught up", { timeout }, async () => {
  const stop = new AbortController();
  const events: string[] = [];
  const working = tailrace.stream("later", { codec: text }).work(group, ({ value }) => events.push(value), {
    ifMissing: "wait",
    from: "latest",
    signal: stop.signal,
    onCaughtUp: () => events.push("idle"),
  });
  await until(async () => (await Metrics.of(node.url)).get("tailrace_tails") > 0);
  for (const [at, value] of ["a", "b"].entries()) {
    await tailrace.stream("later", { codec: text }).append(value);
    await until(() => events.length >= 2 * (at + 1));
  }
  stop.abort();
  await working;
  assert.deepEqual(events, ["a", "idle", "b", "idle"]);
});

for (const isCreatedAgain of [false, true]) {
  test(`a deleted group ends its worker (created again: ${isCreatedAgain})`, { timeout }, async () => {
    const stream = await streamOf(`deleted-${isCreatedAgain}`, "a");
    const name = { stream: stream.name, group };
    let runs = 0;
    const work = async () => {
      if (++runs > 1) return;
      await tailrace.services.consumers.deleteGroup(name);
      if (isCreatedAgain) await tailrace.services.consumers.setGroup(name);
    };
    await assert.rejects(stream.work(group, work, { ...quiet, concurrency: 1 }), { reason: "GROUP_NOT_FOUND" });
    assert.equal(runs, 1);
    assert.equal((await tailrace.services.consumers.getGroup(name)).group !== undefined, isCreatedAgain);
  });
}

test("an onError that rejects makes work reject, and not the process", { timeout }, async () => {
  const stream = await streamOf("rejecting", "a");
  const failure = new Error("the log is down");
  await assert.rejects(
    stream.work(group, () => assert.fail(), { onError: () => Promise.reject(failure) }),
    failure,
  );
});

test("options that are out of range are rejected", async () => {
  const wrong = { batchSize: 0, deliveriesMax: 0, handlerTimeoutMs: 0, stopTimeoutMs: -1, retryDelayMs: 0.5 };
  for (const [name, value] of Object.entries(wrong)) {
    const working = tailrace.stream("none").work(group, () => {}, { [name]: value });
    await assert.rejects(working, new RegExp(`^RangeError: ${name} is ${value}`));
  }
});

test("after its last delivery, a record doesn't wait for the retry delay", { timeout }, async () => {
  const stream = await streamOf("last", "bad");
  const options = { ...quiet, deadLetters: "last/dead", deliveriesMax: 1, retryDelayMs: 3_600_000 };
  await stream.work(group, () => Promise.reject(new Error("no")), options);
  assert.deepEqual(await valuesOf("last/dead"), ["bad"]);
});

test("records that fail together are released together", { timeout }, async () => {
  await streamOf("failing", ...Array.from({ length: 200 }, () => "x"));
  const releases: number[] = [];
  const client = changing((method, request) => {
    if (method === "ReleaseRecords") releases.push((request as { offsets?: bigint[] }).offsets?.length ?? 0);
    return request;
  });
  const stop = new AbortController();
  const options = {
    ...quiet,
    concurrency: 200,
    retryDelayMs: 60_000,
    signal: stop.signal,
    onCaughtUp: () => stop.abort(),
  };
  await client.stream("failing").work(group, () => Promise.reject(new Error("no")), options);
  assert.equal(
    releases.reduce((sum, count) => sum + count),
    200,
  );
  assert.ok(releases.length < 50, `${releases.length} calls`);
});

test("the time that other handlers block doesn't count toward a handler's limit", { timeout }, async () => {
  const stream = await streamOf("stalled", "waits", "blocks");
  const errors: unknown[] = [];
  const work = async ({ value }: { value: string }) => {
    if (value === "blocks") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_500);
    else for (const _ of [1, 2]) await new Promise((resolve) => setTimeout(resolve, 10));
  };
  await stream.work(group, work, { handlerTimeoutMs: 1_000, onError: (error) => errors.push(error) });
  assert.deepEqual(errors, []);
});

test("no dead-letter stream has a writer timeout", { timeout }, async () => {
  await tailrace.services.streams.setDefaults({ prefix: "timed/", settings: { writerTimeoutS: 600n } });
  await streamOf("untimed", "a");
  await drain("untimed", { deadLetters: "timed/new" });
  await tailrace.stream("timed/old").create();
  await assert.rejects(drain("untimed", { deadLetters: "timed/old" }), /has a writer timeout/);
});
