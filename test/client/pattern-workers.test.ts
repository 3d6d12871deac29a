/** `work()` on a pattern, against `tailrace dev --auth`. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, type TestContext, test } from "node:test";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { pause } from "../../src/base/backoff.ts";
import {
  connect,
  headerText,
  json,
  type LeasedRecord,
  type PatternWorkOptions,
  PermanentError,
  signToken,
  type Tailrace,
  text,
} from "../../src/client/index.ts";
import { createFetchTransport } from "../../src/client/transport/fetch-transport.ts";
import { PushOrder } from "../../src/wire/gen/tailrace/v1/push_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type DevCluster, startDev } from "../support/dev-cluster.ts";
import { startNode } from "../support/node-process.ts";
import { fifthReleasedCommit, needsRelease } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { until } from "../support/until.ts";

const timeout = 120_000;
const data = temporaryFolder();
const file = (name: string) => fs.readFileSync(path.join(data, name), "utf8");
const token = () => signToken({ key: file("keys/service.key"), subject: "app" });
let dev: DevCluster;
let tailrace: Tailrace;
before(
  async () => {
    dev = await startDev({ nodes: 1, data, auth: true });
    tailrace = connect(dev.urls, { token });
  },
  { timeout },
);
after(async () => {
  await tailrace.close();
  await dev.end("SIGINT");
});

const append = (stream: string, ...values: string[]) =>
  tailrace.stream(stream, { codec: text }).appendAll(values.map((value) => ({ value })));
const subscription = async (name: string) => (await tailrace.services.push.getSubscription({ name })).subscription;
const untilDone = (name: string) => until(async () => (await subscription(name))?.lag === 0n);
const nextTask = () => new Promise((resolve) => setTimeout(resolve, 1));

/** Works on `NAME/*` until the test ends, or `stop` is called. */
function work(
  t: TestContext,
  name: string,
  handler: (record: LeasedRecord<string>) => unknown,
  options: Partial<PatternWorkOptions> & { codec?: typeof text } = {},
): { stop: () => Promise<void> } {
  const abort = new AbortController();
  const all = { order: "stream", codec: text, signal: abort.signal, onError: assert.ifError, ...options } as const;
  const working = tailrace.work(`${name}/*`, name, handler, all);
  const stop = () => {
    abort.abort();
    return working;
  };
  t.after(stop);
  return { stop };
}

async function deadLetters(stream: string): Promise<string[]> {
  const letters: string[] = [];
  for await (const letter of tailrace.stream(stream, { codec: text }).read())
    letters.push(`${headerText(letter, "tailrace-stream")} ${letter.value}`);
  return letters;
}

test("two workers share old and new streams, and the handlers of a stream don't overlap", { timeout }, async (t) => {
  const values = Array.from({ length: 40 }, (_, at) => `${at}`);
  const events: Record<string, string[]> = {};
  const allBegun = () => Object.keys(events).length === 4;
  const handle = async ({ stream, value }: LeasedRecord<string>) => {
    events[stream] = [...(events[stream] ?? []), `begin ${value}`];
    // Neither worker has room for all streams.
    await until(allBegun);
    await nextTask();
    events[stream].push(`end ${value}`);
  };
  for (const stream of ["shared/a", "shared/b", "shared-not"]) await append(stream, ...values);
  for (const _ of [1, 2]) work(t, "shared", handle, { concurrency: 2 });
  for (const stream of ["shared/c", "shared/d"]) await append(stream, ...values);
  await until(allBegun);
  await untilDone("shared");
  const each = values.flatMap((value) => [`begin ${value}`, `end ${value}`]);
  assert.deepEqual(events, { "shared/a": each, "shared/b": each, "shared/c": each, "shared/d": each });
});

test("a failed record holds up its stream, whose later records keep their deliveries", { timeout }, async (t) => {
  await append("failing/a", "ok", "bad", "hopeless", "last");
  const seen: string[] = [];
  const handle = ({ value, deliveries }: LeasedRecord<string>) => {
    seen.push(`${value} ${deliveries}`);
    if (value === "bad") throw new Error("bad");
    if (value === "hopeless") throw new PermanentError("hopeless");
  };
  const onError = (error: unknown, offset: number, stream: string) => seen.push(`${stream} ${offset}: ${error}`);
  work(t, "failing", handle, { deadLetters: "failed", deliveriesMax: 2, retryDelayMs: 0, onError });
  await until(
    () => seen.includes("last 1"),
    () => seen.join(),
  );
  assert.deepEqual(seen, [
    ...["ok 1", "bad 1", "failing/a 1: Error: bad", "bad 2", "failing/a 1: Error: bad"],
    ...["hopeless 1", "failing/a 2: PermanentError: hopeless", "last 1"],
  ]);
  assert.deepEqual(await deadLetters("failed"), ["failing/a bad", "failing/a hopeless"]);
});

test("batches of a stream follow each other, and end before a record that can't be decoded", { timeout }, async () => {
  await append("batches/a", "1", "2", "3", "{", "5");
  const stop = new AbortController();
  const seen: unknown[] = [];
  await tailrace.work("batches/*", "batches", (records) => seen.push(records.map(({ value }) => value)), {
    order: "stream",
    codec: json<number>(),
    batchSize: 2,
    concurrency: 1,
    signal: stop.signal,
    onError: (_, offset) => stop.abort(seen.push(offset)),
  });
  assert.deepEqual(seen, [[1, 2], [3], 3]);
});

test("with the order of keys, a stream's records run together", { timeout }, async (t) => {
  const records = ["a1", "b1", "a2"].map((value) => ({ value, key: value.charAt(0) }));
  await tailrace.stream("keys/a", { codec: text }).appendAll(records);
  const seen: string[] = [];
  const handle = async ({ value }: LeasedRecord<string>) => {
    if (value === "a1") await until(() => seen.includes("b1"));
    seen.push(value);
  };
  work(t, "keys", handle, { order: "key" });
  await until(() => seen.length === 3);
  assert.deepEqual(seen, ["b1", "a1", "a2"]);
});

test("a stop finishes the running handler, and gives the rest back uncounted", { timeout }, async (t) => {
  await append("stop/a", "1", "2", "3");
  const seen: string[] = [];
  const note = ({ value, deliveries }: LeasedRecord<string>) => seen.push(`${value} ${deliveries}`);
  let mayFinish = false;
  const first = work(t, "stop", (record) => note(record) && until(() => mayFinish), { leaseMs: 600_000 });
  await until(() => seen.length === 1);
  const stopped = first.stop();
  mayFinish = true;
  await stopped;
  assert.deepEqual(seen, ["1 1"]);
  work(t, "stop", note);
  await until(() => seen.length >= 3);
  assert.deepEqual(seen, ["1 1", "2 1", "3 1"]);
});

test("the lease is extended for the running record and those that wait", { timeout }, async (t) => {
  await append("slow/a", "1", "2");
  const seen: string[] = [];
  const handle = async ({ value, deliveries }: LeasedRecord<string>) => {
    seen.push(`${value} ${deliveries}`);
    const request = { stream: "slow/*", group: "slow", waitMs: 5_000 };
    // This call outlasts the first lease.
    if (value === "1") assert.deepEqual((await tailrace.services.consumers.receiveRecords(request)).records, []);
  };
  work(t, "slow", handle, { leaseMs: 4_000, concurrency: 1 });
  await until(() => seen.length === 2);
  assert.deepEqual(seen, ["1 1", "2 1"]);
});

test("a record that may have crashed a worker runs while nothing else does", { timeout }, async (t) => {
  const seen: string[] = [];
  const { consumers, push } = tailrace.services;
  await append("alone/suspect", "suspect");
  await push.setSubscription({ name: "alone", streams: "alone/*", pull: true, order: PushOrder.STREAM, from: {} });
  const name = { stream: "alone/*", group: "alone" };
  const crash = async (leaseMs: number) => {
    let response = await consumers.receiveRecords({ ...name, waitMs: 5_000, leaseMs });
    while (response.leaseId === 0n) response = await consumers.receiveRecords({ ...name, waitMs: 5_000, leaseMs });
    return { ...name, streamId: response.streamId, leaseId: response.leaseId, offsets: [0n] };
  };
  await crash(1_000);
  const held = await crash(600_000);
  await append("alone/busy", "running", "waiting");
  let hasSuspect = false;
  const decode = (bytes: Uint8Array) => {
    const value = text.decode(bytes) as string;
    hasSuspect ||= value === "suspect";
    return value;
  };
  const handle = async ({ value, deliveries }: LeasedRecord<string>) => {
    seen.push(`begin ${value} ${deliveries}`);
    if (value === "running") {
      await consumers.extendLease({ ...held, leaseMs: 1_000 });
      await until(() => hasSuspect);
    }
    if (value === "suspect") {
      await append("alone/new", "new");
      assert.equal((await subscription("alone"))?.waitingCalls, 0);
    }
    seen.push(`end ${value}`);
  };
  work(t, "alone", handle, { codec: { ...text, decode } });
  await until(
    () => seen.length === 8,
    () => seen.join(),
  );
  assert.deepEqual(seen.slice(0, 4), ["begin running 1", "end running", "begin suspect 3", "end suspect"]);
  assert.deepEqual(seen.slice(4).sort(), ["begin new 1", "begin waiting 1", "end new", "end waiting"]);
});

test("onClose follows a stream's records, and onCaughtUp both", { timeout }, async (t) => {
  await append("closes/a", "1");
  await tailrace.stream("closes/a").close({ reason: "failed" });
  const seen: string[] = [];
  const onClose = (stream: string, reason: string) => seen.push(`${stream} ${reason}`);
  work(t, "closes", ({ value }) => seen.push(value), { onClose, onCaughtUp: () => seen.push("idle") });
  await until(
    () => seen.includes("closes/a failed") && seen.at(-1) === "idle",
    () => seen.join(),
  );
  assert.deepEqual(
    seen.filter((each) => each !== "idle"),
    ["1", "closes/a failed"],
  );
  await untilDone("closes");
});

test("a worker rejects a subscription with other settings, and ends when its own is deleted", { timeout }, async () => {
  const start = (pattern: string, options = {}) =>
    tailrace.work(pattern, "taken", () => {}, { order: "stream", ...options });
  const deleted = assert.rejects(start("taken/*"), { reason: "SUBSCRIPTION_NOT_FOUND" });
  await until(() =>
    subscription("taken").then(
      (found) => found?.waitingCalls === 1,
      () => false,
    ),
  );
  const differs = (field: string) => ({
    reason: "INVALID_FIELD",
    message: new RegExp(`"taken" differs in "${field}"`),
  });
  await assert.rejects(start("other/*"), differs("streams"));
  await assert.rejects(start("taken/*", { order: "key" }), differs("order"));
  await assert.rejects(start("taken/*", { onClose: () => {} }), differs("onClose"));
  await assert.rejects(start("taken/*", { deadLetters: "taken/failed" }), /the pattern covers the dead-letter stream/);
  assert.equal(await tailrace.stream("taken/failed").describe(), undefined);
  await assert.rejects(start("taken/*", { order: undefined }), /order must be "stream" or "key"/);
  await assert.rejects(start("taken/a"), { reason: "INVALID_FIELD", todo: "For one stream, call stream(name).work()" });
  await assert.rejects(
    tailrace.stream("taken/*").work("taken", () => {}),
    { reason: "INVALID_FIELD" },
  );
  await tailrace.services.push.deleteSubscription({ name: "taken" });
  await deleted;
});

test("a worker needs read on the whole pattern, and no more", { timeout }, async () => {
  await append("rights/eu/1", "secret");
  const settings = { name: "rights", streams: "rights/*", pull: true, order: PushOrder.STREAM, from: {} };
  await tailrace.services.push.setSubscription(settings);
  const seen: string[] = [];
  const workWith = async (pattern: string) => {
    const scope = [{ allow: ["read"], patterns: [pattern] }] as const;
    await using client = connect(dev.urls, {
      token: () => signToken({ key: file("keys/service.key"), subject: "app", scope }),
    });
    const stop = new AbortController();
    const options = { order: "stream", codec: text, signal: stop.signal } as const;
    await client.work("rights/*", "rights", ({ value }) => stop.abort(seen.push(value)), options);
  };
  await assert.rejects(workWith("rights/eu/*"), {
    reason: "DENIED",
    message: /^A worker needs "read" on all of "rights\/\*": /,
  });
  assert.deepEqual(seen, []);
  await workWith("rights/*");
  assert.deepEqual(seen, ["secret"]);
});

test("the busy workers of a client leave room in Bun's 256 requests", { timeout }, async () => {
  const node = await startNode({ data: temporaryFolder() });
  const real = createFetchTransport({ baseUrl: node.url });
  let [open, most] = [0, 0];
  const unary: Transport["unary"] = async (method, ...call) => {
    if (method.name !== "ReceiveRecords") return await real.unary(method, ...call);
    most = Math.max(most, ++open);
    return await real.unary(method, ...call).finally(() => open--);
  };
  const client = connect(node.url, { transport: { unary, stream: (...call) => real.stream(...call) } });
  const names = Array.from({ length: 20 }, (_, at) => `many-${at}`);
  await client.stream("many/a").append(Uint8Array.of(1));
  let handled = 0;
  const working = names.map((name) => client.work("many/*", name, () => handled++, { order: "stream" }));
  await until(() => handled === names.length && open >= 64);
  await client.close();
  await Promise.all(working);
  await node.end("SIGKILL");
  assert.ok(most <= 64 + names.length, `${most} calls`);
});

test("a lease whose response is lost is undone, although several tries meet a frozen node", { timeout }, async (t) => {
  const node = await startNode({ data: temporaryFolder() });
  t.after(() => node.end("SIGKILL"));
  const real = createFetchTransport({ baseUrl: node.url });
  let [isLost, frozenTries] = [false, 3];
  const unary: Transport["unary"] = async (method, signal, timeoutMs, ...rest) => {
    if (method.name === "ReleaseRecords" && frozenTries-- > 0) {
      await pause(timeoutMs ?? timeout, signal);
      throw new ConnectError("no response", Code.DeadlineExceeded);
    }
    const response = await real.unary(method, signal, timeoutMs, ...rest);
    if (isLost || !Object(response.message).records?.length) return response;
    isLost = true;
    throw new ConnectError("no response", Code.DeadlineExceeded);
  };
  await using client = connect(node.url, { transport: { unary, stream: (...call) => real.stream(...call) } });
  await client.stream("lost/a").append(Uint8Array.of(1));
  const stop = new AbortController();
  const options = { order: "stream", leaseMs: 600_000, signal: stop.signal } as const;
  await client.work("lost/*", "lost", ({ deliveries }) => stop.abort({ deliveries }), options);
  assert.deepEqual([stop.signal.reason, frozenTries < 0], [{ deliveries: 1 }, true]);
});

test("a failed record's release soon gives up a try that meets a frozen node", { timeout }, async (t) => {
  const node = await startNode({ data: temporaryFolder() });
  t.after(() => node.end("SIGKILL"));
  const real = createFetchTransport({ baseUrl: node.url });
  const deadlinesMs: (number | undefined)[] = [];
  const unary: Transport["unary"] = async (method, signal, timeoutMs, header, input, context) => {
    const isRelease = method.name === "ReleaseRecords" && Object(input).leaseId;
    if (isRelease && deadlinesMs.push(timeoutMs) <= 2) throw new ConnectError("no response", Code.DeadlineExceeded);
    return await real.unary(method, signal, timeoutMs, header, input, context);
  };
  await using client = connect(node.url, { transport: { unary, stream: (...call) => real.stream(...call) } });
  await client.stream("released/a").append(Uint8Array.of(1));
  const stop = new AbortController();
  const handle = ({ deliveries }: LeasedRecord<Uint8Array>) => (deliveries === 1 ? assert.fail() : stop.abort());
  const options = { order: "stream", leaseMs: 600_000, retryDelayMs: 0, onError() {}, signal: stop.signal } as const;
  await client.work("released/*", "released", handle, options);
  assert.deepEqual(deadlinesMs.slice(0, 3), [2_000, 4_000, 8_000]);
});

test("an older node is named as the cause", { timeout, ...needsRelease(fifthReleasedCommit) }, async (t) => {
  const node = await startNode({ data: temporaryFolder(), program: await releasedProgram(fifthReleasedCommit) });
  t.after(() => node.end("SIGKILL"));
  await using client = connect(node.url);
  await assert.rejects(
    client.work("orders/*", "billing", () => {}, { order: "stream" }),
    {
      message: 'Cannot work on "orders/*": not all nodes support workers on a pattern',
      todo: "Upgrade all nodes, and check that they run",
    },
  );
});
