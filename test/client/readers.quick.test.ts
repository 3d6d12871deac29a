/** The options of a read: waiting, start and end, and callbacks. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { connect, json, type ServiceError, type StoredRecord, type Tailrace, text } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { until } from "../support/until.ts";
import { all } from "./support/all.ts";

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

async function streamOf(name: string, values: string) {
  const stream = tailrace.stream(name, { codec: text });
  await stream.appendAll([...values].map((value) => ({ value })));
  return stream;
}

const joined = async (records: AsyncIterable<{ value: unknown }>) =>
  (await all(records)).map(({ value }) => value).join("");

test("a reader waits for a stream that doesn't exist, and gets its first records", async () => {
  for (const options of [{}, { from: "latest" }, { cursor: "c" }] as const) {
    const name = `later/${Object.keys(options)}-`;
    await using reader = connect(node.url);
    const read = joined(reader.stream(name, { codec: text }).read({ ...options, follow: true, ifMissing: "wait" }));
    await until(() => reader.connection.state === "online");
    await (await streamOf(name, "ab")).close();
    assert.equal(await read, "ab");
  }
});

test("a signal ends the wait for a stream", async () => {
  const signal = AbortSignal.timeout(50);
  assert.deepEqual(await all(tailrace.stream("never").read({ ifMissing: "wait", signal })), []);
});

test("a reader is told when it has processed the existing records", async () => {
  const stream = await streamOf("caught-up", "ab");
  const events: string[] = [];
  const onCaughtUp = () => {
    events.push("|");
    void stream.append("c", { close: true });
  };
  for await (const { value } of stream.read({ follow: true, onCaughtUp })) events.push(value);
  assert.equal(events.join(""), "ab|c");
});

test("a position continues after its record, also inside a batch", async () => {
  const stream = await streamOf("resumed", "abc");
  const positions = (await all(stream.read())).map(({ position }) => position);
  const rests = await Promise.all(positions.map((position) => joined(stream.read({ from: { position } }))));
  assert.deepEqual(rests, ["bc", "c", ""]);
  await assert.rejects(all(stream.read({ from: { position: "2" } })), /"2" is not the position of a record/);
});

test("a position is rejected if its stream was deleted, or created again, or has other records", async () => {
  const stream = await streamOf("replaced", "ab");
  const position = (await all(stream.read()))[0]?.position ?? "";
  const resume = (position: string) => all(stream.read({ from: { position }, follow: true, ifMissing: "wait" }));
  await assert.rejects(resume(position.replace(/\..*/, ".0123456789abcdef")), { reason: "HISTORY_CHANGED" });
  await stream.delete();
  await assert.rejects(resume(position), { reason: "STREAM_NOT_FOUND" });
  await streamOf("replaced", "xyz");
  await assert.rejects(resume(position), { reason: "STREAM_REPLACED" });
});

test("a cursor moves past an undecodable record that the program has handled", async () => {
  await streamOf("mixed", "1x3x");
  const later = { encode: json().encode, decode: async (bytes: Uint8Array) => json().decode(bytes) };
  for (const [cursor, codec] of Object.entries({ now: json(), later })) {
    const stream = tailrace.stream("mixed", { codec });
    const rethrow = (error: Error) => Promise.reject(error);
    await assert.rejects(all(stream.read({ cursor, onUndecodable: rethrow })), /Cannot decode record 1/);
    const skipped: unknown[] = [];
    const onUndecodable = (_: Error, { offset, value }: StoredRecord<Uint8Array>) => skipped.push([offset, ...value]);
    assert.equal(await joined(stream.read({ cursor, onUndecodable })), "3");
    assert.deepEqual(skipped, [
      [1, 120],
      [3, 120],
    ]);
    assert.equal(await stream.cursor(cursor).get(), 4);
  }
});

test("a follower of a prefix skips undecodable records, too", async () => {
  await streamOf("prefix/a", "x2");
  const skipped: string[] = [];
  const onUndecodable = (_: Error, { stream, offset }: { stream: string; offset: number }) =>
    skipped.push(`${stream} ${offset}`);
  for await (const { value } of tailrace.follow("prefix/", { codec: json(), onUndecodable })) {
    assert.deepEqual([value, skipped], [2, ["prefix/a 0"]]);
    break;
  }
});

test("a read ends at its end or its limit, without waiting for another record", async () => {
  const stream = await streamOf("ends", "abcde");
  for (const follow of [false, true]) {
    const ranges = [{ to: 3 }, { from: 1, limit: 2 }, { to: 5 }, { limit: 5 }, { limit: 0 }, { from: 4, to: 2 }];
    const read = await Promise.all(ranges.map((range) => joined(stream.read({ ...range, follow }))));
    assert.deepEqual(read, ["abc", "bc", "abcde", "abcde", "", ""]);
  }
  const pages: string[] = [];
  for (const _ of [1, 2, 3]) pages.push(await joined(stream.read({ cursor: "pages", limit: 2 })));
  assert.deepEqual(pages, ["ab", "cd", "e"]);
  await assert.rejects(all(stream.read({ limit: -1 })), /limit is -1/);
});

test("a read is a ReadableStream, which reads nothing ahead and can be canceled while it waits", async () => {
  const stream = await streamOf("web", "abc");
  assert.equal(await new Response(stream.readable().pipeThrough(new TextEncoderStream())).text(), "abc");
  const reader = stream.readable({ cursor: "web" }).getReader();
  assert.deepEqual([(await reader.read()).value, (await reader.read()).value], ["a", "b"]);
  await reader.cancel();
  assert.equal(await stream.cursor("web").get(), 1);
  const waiting = stream.readable({ from: "latest", follow: true }).getReader();
  const next = waiting.read();
  await waiting.cancel();
  assert.equal((await next).done, true);
  await assert.rejects(tailrace.stream("none").readable().getReader().read(), { reason: "STREAM_NOT_FOUND" });
});

test("a pipe from a read that is aborted doesn't close its destination", async () => {
  const [source, copy] = [await streamOf("source", "a"), tailrace.stream("copy", { codec: text })];
  const stop = new AbortController();
  const readable = source.readable({ follow: true, signal: stop.signal, onCaughtUp: () => stop.abort() });
  await assert.rejects(readable.pipeTo(copy.writable()), { name: "AbortError" });
  assert.deepEqual([await joined(copy.read()), (await copy.describe())?.closed], ["a", false]);
});

test("a rejection of onCaughtUp ends the read", async () => {
  const stream = await streamOf("rejecting", "a");
  const onCaughtUp = () => Promise.reject(new Error("no"));
  for (const follow of [false, true]) await assert.rejects(all(stream.read({ follow, onCaughtUp })), /^Error: no$/);
});

test("a handle creates with settings, describes, trims, closes and deletes", async () => {
  const stream = tailrace.stream("managed", { codec: text, contentType: "text/plain" });
  assert.equal(await stream.describe(), undefined);
  await stream.create({ retentionAgeMs: 90_000, recordMaxBytes: 1_000 });
  await assert.rejects(stream.create({ retentionAgeMs: 5_000 }), { reason: "STREAM_EXISTS" });
  const { streamId } = await stream.appendAll([{ value: "a" }, { value: "b" }]);
  await stream.trim(1);
  await stream.close();
  const { settings, ...state } = (await stream.describe()) ?? assert.fail();
  assert.deepEqual([state.streamId, state.startOffset, state.nextOffset, state.closed], [streamId, 1, 2, true]);
  assert.deepEqual(
    [settings.contentType, settings.retentionAgeMs, settings.recordMaxBytes, settings.idleTtlMs],
    ["text/plain", 90_000, 1_000, undefined],
  );
  for (const _ of [1, 2]) await stream.delete();
  assert.equal(await stream.describe(), undefined);
  assert.equal((await stream.append("again", { close: true })).offset, 0);
});

test("errors of the services are ConnectErrors with a reason and a hint", async () => {
  const { log, streams } = tailrace.services;
  for (const call of [
    () => streams.getStream({ name: "none" }),
    () => all(log.tail({ streams: [{ stream: "none" }] })),
  ]) {
    const error: ServiceError = await call().catch((cause) => cause);
    assert.ok(error instanceof ConnectError);
    assert.deepEqual([error.code, error.reason], [Code.NotFound, "STREAM_NOT_FOUND"]);
    assert.match(error.todo, /\w/);
  }
});
