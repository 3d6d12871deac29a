/** Streams as an application uses them, through a node. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { bytes, connect, json, RequestError, type StoredRecord, type Stream, text } from "../../src/client/index.ts";
import { type EventLoop, systemClock } from "../../src/host/clock.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { until } from "../support/until.ts";

interface Order {
  readonly id: number;
  readonly total?: number;
}

let node: TestNode;
before(async () => {
  node = await startTestNode();
});
after(() => node.close());

async function all<Out>(records: AsyncIterable<StoredRecord<Out>>): Promise<StoredRecord<Out>[]> {
  const read: StoredRecord<Out>[] = [];
  for await (const record of records) read.push(record);
  return read;
}

async function values<Out>(stream: Stream<never, Out>): Promise<Out[]> {
  return (await all(stream.read())).map(({ value }) => value);
}

test("append accepts the records of a read, with repeated and binary headers", async () => {
  await using tailrace = connect(node.url);
  const [source, copy] = [tailrace.stream("read", { codec: text }), tailrace.stream("appended", { codec: text })];
  const utf8 = (value: string) => new TextEncoder().encode(value);
  const headers = [
    { name: "trace", value: Uint8Array.of(255, 0) },
    { name: "trace", value: utf8("") },
  ];
  const dueAt = (ms: number) => ({ name: "tailrace-due", value: utf8(new Date(ms).toISOString()) });
  const times = ["0001-01-01T00:00:00.001Z", "1969-12-31T23:59:59.999Z", "9999-12-31T23:59:59.999Z"];
  await source.append("a", { key: Uint8Array.of(128), headers, due: new Date(1) });
  await source.appendAll(times.map((time) => ({ value: "", key: "", time: new Date(time) })));
  const [first, ...rest] = await all(source.read());
  assert.ok(first);
  assert.deepEqual(
    rest.map(({ time }) => time.toISOString()),
    times,
  );

  await copy.append(first.value, first);
  await copy.appendAll(rest);
  await copy.appendAll([{ ...first, due: new Date(2) }]);

  const fieldsOf = (record: Pick<StoredRecord<string>, "value" | "key" | "headers" | "time">) => [
    record.value,
    record.key && [...record.key],
    record.headers.map(({ name, value }) => [name, ...value]),
    record.time,
  ];
  const dueFirst = (ms: number) => ({ ...first, key: Uint8Array.of(128), headers: [...headers, dueAt(ms)] });
  assert.deepEqual((await all(copy.read())).map(fieldsOf), [dueFirst(1), ...rest, dueFirst(2)].map(fieldsOf));
});

test("values are appended and read with their offsets", async () => {
  await using tailrace = connect(node.url);
  const orders = tailrace.stream("values", { codec: json<Order>() });
  assert.equal((await orders.append({ id: 7, total: 12.5 })).offset, 0);
  const { offset, nextOffset } = await orders.appendAll([{ value: { id: 8 } }, { value: { id: 9 } }]);
  assert.deepEqual([offset, nextOffset], [1, 3]);
  const read = await all(orders.read({ from: 1 }));
  assert.deepEqual(
    read.map((record) => [record.offset, record.value]),
    [
      [1, { id: 8 }],
      [2, { id: 9 }],
    ],
  );
});

test("a record has the key, headers and time that it was given", async () => {
  await using tailrace = connect(node.url);
  const stream = tailrace.stream("fields", { codec: text });
  const time = new Date("2026-01-31T12:00:00.123Z");
  await stream.append("né\r\n", { key: "kéy", headers: { a: "1", b: Uint8Array.of(0, 255) }, time });
  const [record] = await all(stream.read());
  assert.ok(record);
  assert.deepEqual([record.value, record.time], ["né\r\n", time]);
  assert.equal(new TextDecoder().decode(record.key), "kéy");
  assert.deepEqual(
    record.headers.map(({ name, value }) => [name, [...value]]),
    [
      ["a", [49]],
      ["b", [0, 255]],
    ],
  );
});

test("appends are stored in the order of their calls, and share batches", async () => {
  await using tailrace = connect(node.url);
  const stream = tailrace.stream("order", { codec: slow });
  const appended = await Promise.all(Array.from({ length: 2_000 }, (_, i) => stream.append(i)));
  assert.deepEqual(
    appended.map(({ offset }) => offset),
    [...appended.keys()],
  );
  assert.deepEqual(await values(stream), [...appended.keys()]);
  const { batches } = await tailrace.services.log.read({ stream: "order" });
  assert.ok(batches.length < 100, `${batches.length} batches`);
});

test("a value that can't be encoded doesn't change the order of the others", async () => {
  await using tailrace = connect(node.url);
  const encode = async (value: number) => {
    if (value === 1) throw new Error("no such value");
    if (value === 0) await new Promise((resolve) => setTimeout(resolve, 20));
    return Uint8Array.of(value);
  };
  const stream = tailrace.stream("skipped", { codec: { encode, decode: ([value]) => value } });
  const outcomes = await Promise.allSettled([0, 1, 2].map((value) => stream.append(value)));
  assert.deepEqual(
    outcomes.map(({ status }) => status),
    ["fulfilled", "rejected", "fulfilled"],
  );
  assert.deepEqual(await values(stream), [0, 2]);
});

/** Some values take longer to encode than later ones. */
const slow = {
  encode: (value: number) =>
    value % 100 === 0
      ? new Promise<Uint8Array>((resolve) => setImmediate(() => resolve(text.encode(`${value}`) as Uint8Array)))
      : text.encode(`${value}`),
  decode: (encoded: Uint8Array) => Number(text.decode(encoded)),
};

test("an append that the node rejects doesn't affect those that share its batch", async () => {
  await using tailrace = connect(node.url);
  const stream = tailrace.stream("rejected");
  const appends = [1, 2 << 20, 3].map((length) => stream.append(new Uint8Array(length)));
  const [first, tooLarge, last] = await Promise.allSettled(appends);
  assert.deepEqual([first?.status, last?.status], ["fulfilled", "fulfilled"]);
  assert.ok(tooLarge?.status === "rejected" && tooLarge.reason instanceof RequestError);
  assert.match(tooLarge.reason.message, /record_max_bytes/);
  assert.deepEqual(
    (await values(stream)).map(({ length }) => length),
    [1, 3],
  );
});

test("an append with an expected offset fails if another came first, and says which offset is next", async () => {
  await using tailrace = connect(node.url);
  const stream = tailrace.stream("expected");
  const append = () => stream.append(Uint8Array.of(1), { expectedOffset: 0 });
  const [won, lost] = await Promise.allSettled([append(), append()]);
  assert.equal(won?.status, "fulfilled");
  assert.ok(lost?.status === "rejected" && lost.reason instanceof RequestError);
  assert.deepEqual(lost.reason.conflict, { kind: "offsetTaken", nextOffset: 1 });
});

test("a reader that follows gets new records, until it is aborted or its client is closed", async () => {
  const tailrace = connect(node.url);
  const stream = tailrace.stream("followed", { codec: text });
  const { nextOffset } = await stream.append("a");
  const stop = new AbortController();
  const read: string[] = [];
  for await (const { value } of stream.read({ follow: true, after: { nextOffset }, signal: stop.signal })) {
    read.push(value);
    if (value === "a") await stream.append("b");
    else stop.abort();
  }
  assert.deepEqual(read, ["a", "b"]);
  const following = all(stream.read({ from: "latest", follow: true }));
  await tailrace.close();
  assert.deepEqual(await following, []);
  await assert.rejects(all(stream.read()), /Cannot read "followed": the client is closed/);
  await assert.rejects(stream.append("c"), /the client is closed/);
});

test("reading starts at the given position", async () => {
  await using tailrace = connect(node.url);
  const stream = tailrace.stream("from", { codec: text });
  for (const value of ["a", "b", "c"]) {
    await stream.append(value);
    // A Date can't tell two appends of one millisecond apart.
    const appendedMs = Date.now();
    await until(() => Date.now() > appendedMs + 1);
  }
  const [, second] = await all(stream.read());
  const from = async (start: NonNullable<Parameters<typeof stream.read>[0]>["from"]) =>
    (await all(stream.read({ from: start }))).map(({ value }) => value).join("");
  assert.deepEqual(await Promise.all([from({ last: 1 }), from(2), from("latest")]), ["c", "c", ""]);
  assert.equal(await from(second?.appendTime), "bc");
});

test("reading after an append doesn't wait for records that nobody appends", async (t) => {
  // A node waits for an offset for 10 s. This one would wait for an hour.
  const apiClock: EventLoop = {
    ...systemClock,
    after: (ms, wake) => systemClock.after(ms > 5_000 ? 3_600_000 : ms, wake),
  };
  const patient = await startTestNode({ apiClock });
  t.after(() => patient.close());
  await using tailrace = connect(patient.url);
  const stream = tailrace.stream("new", { codec: text });
  const appended = await stream.append("a");
  for (const from of ["latest", appended.nextOffset] as const) {
    assert.deepEqual(await all(stream.read({ from, after: appended })), []);
  }
});

test("the error for an undecodable record names its offset", async () => {
  await using tailrace = connect(node.url);
  await tailrace.stream("mixed", { codec: text }).append("{");
  await assert.rejects(
    all(tailrace.stream("mixed", { codec: json() }).read()),
    /Cannot decode record 0 of stream "mixed"/,
  );
  assert.equal((await all(tailrace.stream("mixed", { codec: bytes }).read()))[0]?.value[0], 0x7b);
});

test("an invalid argument fails only its own call", async () => {
  await using tailrace = connect(node.url);
  const stream = tailrace.stream("wrong", { codec: text });
  const wrong = [
    stream.append("b", { key: 7 as never }),
    stream.append("c", { headers: { size: 7 as never } }),
    tailrace.stream("wrong").append("d" as never),
    stream.append("e", { expectedOffset: -1 }),
    stream.read({ from: -1 }).next(),
  ];
  const outcomes = await Promise.allSettled([stream.append("a"), ...wrong, stream.append("f")]);
  assert.deepEqual(
    outcomes.map((outcome) => outcome.status === "rejected" && outcome.reason.message),
    [
      false,
      "Cannot append: the key is neither text nor a Uint8Array",
      'Cannot append: the header "size" is neither text nor a Uint8Array',
      "Cannot append: the value is not a Uint8Array. Give the stream a codec, such as json()",
      "expectedOffset is -1: it must be a whole number, 0 or more",
      "from is -1: it must be a whole number, 0 or more",
      false,
    ],
  );
  assert.deepEqual(await values(stream), ["a", "f"]);
});

test("a reader gets no record after its signal has aborted", async () => {
  await using tailrace = connect(node.url);
  const stream = tailrace.stream("aborted", { codec: text });
  await stream.appendAll(Array.from({ length: 100 }, (_, i) => ({ value: `${i}` })));
  const stop = new AbortController();
  const read: string[] = [];
  for await (const { value } of stream.read({ signal: stop.signal })) {
    read.push(value);
    if (value === "1") stop.abort();
  }
  assert.deepEqual(read, ["0", "1"]);
});
