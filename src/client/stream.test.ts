import assert from "node:assert/strict";
import { test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { until } from "../../test/support/until.ts";
import { ErrorDetailSchema, Fate, Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { LogService } from "../wire/gen/tailrace/v1/log_pb.ts";
import { RecordsSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import { type Codec, connect, json, RequestError, text } from "./index.ts";

test("appends keep the order of their calls, even through separate Stream objects", async () => {
  const stored: number[] = [];
  const producers = new Set<string>();
  const transport = createRouterTransport(({ service }) =>
    service(LogService, {
      append: ({ batch, producer }) => {
        const startOffset = BigInt(stored.length);
        producers.add(String(producer?.id));
        stored.push(...fromBinary(RecordsSchema, batch).records.map(({ value }) => value[0] ?? -1));
        return { startOffset, nextOffset: BigInt(stored.length), streamId: 1n };
      },
    }),
  );
  const tailrace = connect("http://a", { transport });
  const encode = async (value: number) => {
    if (value === 0) await new Promise((resolve) => setImmediate(resolve));
    return Uint8Array.of(value);
  };
  const codec = { encode, decode: ([value]: Uint8Array) => value };
  await Promise.all([0, 1, 2].map((value) => tailrace.stream("orders", { codec }).append(value)));
  assert.deepEqual(stored, [0, 1, 2]);
  assert.equal(producers.size, 1);
});

test("a value that can't be encoded fails its own append, and no other", async () => {
  const { stream, sizes } = limitedStream("batch_max_records", 10, {
    encode: (value: number) => {
      if (value === 1) return Promise.reject(new Error("later"));
      if (value === 2) throw new Error("at once");
      return value === 3 ? Promise.resolve(Uint8Array.of(value)) : Uint8Array.of(value);
    },
    decode: () => 0,
  });
  const appends = [[3, 0], [1, 2], [0, 2], [0]].map((values) => stream.appendAll(values.map((value) => ({ value }))));
  const outcomes = await Promise.allSettled(appends);
  assert.deepEqual(
    outcomes.map((outcome) => (outcome.status === "fulfilled" ? outcome.value.offset : outcome.reason.message)),
    [0, "later", "at once", 2],
  );
  assert.equal(
    sizes.reduce((sum, size) => sum + size),
    3,
  );
});

const empty: Codec<number> = { encode: () => new Uint8Array(0), decode: () => 0 };

/**
 * A stream whose node limits the records of a batch, or rejects every batch for another limit. Records the batch sizes.
 */
function limitedStream(name: string, value: number, codec = empty) {
  const sizes: number[] = [];
  let next = 0n;
  const transport = createRouterTransport(({ service }) =>
    service(LogService, {
      append: ({ batch }) => {
        const { length } = fromBinary(RecordsSchema, batch).records;
        sizes.push(length);
        if (length > value) {
          const limit = { name, value: BigInt(value) };
          const detail = create(ErrorDetailSchema, { reason: Reason.LIMIT, fate: Fate.NOTHING_WRITTEN, limit });
          throw new ConnectError("no", Code.ResourceExhausted, undefined, [{ desc: ErrorDetailSchema, value: detail }]);
        }
        const startOffset = next;
        next += BigInt(length);
        return { startOffset, nextOffset: next, streamId: 1n };
      },
    }),
  );
  const stream = connect("http://a", { transport }).stream("s", { codec });
  const append = (records: number) => Promise.allSettled(Array.from({ length: records }, () => stream.append(0)));
  return { stream, append, sizes };
}

test("a batch with too many records is halved, and later ones fit", async () => {
  const { append, sizes } = limitedStream("batch_max_records", 10);
  const offsets = (await append(40)).map((outcome) => outcome.status === "fulfilled" && outcome.value.offset);
  assert.deepEqual(offsets, [...offsets.keys()]);
  assert.deepEqual(sizes.splice(0), [40, 20, 10, 10, 20, 10, 10]);
  await append(26);
  assert.deepEqual(sizes, [10, 10, 6]);
});

test("a batch is not split if it was rejected for a reason other than its size", async () => {
  const { append, sizes } = limitedStream("streams_max_bytes", 0);
  assert.ok((await append(41)).every(({ status }) => status === "rejected"));
  assert.deepEqual(sizes, [41]);
});

test("reading continues after the last record when a response is lost, and keeps its end offset", async () => {
  const reads: string[] = [];
  const transport = createRouterTransport(({ service }) =>
    service(LogService, {
      read: ({ start, endOffset }) => {
        const from = start?.at.case === "offset" ? start.at.value : 0n;
        reads.push(`${from} to ${endOffset}`);
        if (reads.length === 2) throw new ConnectError("read ECONNRESET", Code.Aborted);
        const payload = toBinary(RecordsSchema, create(RecordsSchema, { records: [{ value: Uint8Array.of(1) }] }));
        const batches = [{ startOffset: from, recordCount: 1, payload }];
        return { batches, streamId: 1n, nextOffset: from + 1n, highWatermark: BigInt(reads.length + 1) };
      },
    }),
  );
  const offsets: number[] = [];
  for await (const { offset } of connect("http://a", { transport }).stream("s").read()) offsets.push(offset);
  assert.deepEqual(offsets, [0, 1]);
  assert.deepEqual(reads, ["0 to undefined", "1 to 2", "1 to 2"]);
});

test("an error says what to do if the node is unreachable", async () => {
  // Port 1 is free on any machine.
  const error = await connect("http://127.0.0.1:1")
    .stream("s")
    .read()
    .next()
    .catch((why: unknown) => why);
  assert.ok(error instanceof RequestError);
  assert.deepEqual([error.kind, error.todo], ["unreachable", "Start the node, or check its address"]);
});

test("an address without a scheme is rejected", () => {
  assert.throws(() => connect("localhost:8400"), /"localhost:8400" is not a URL that starts with http/);
});

/**
 * A stream whose node holds each append's response until the test releases it. Records the first byte of each record.
 */
function slowStream() {
  const got: (number | undefined)[] = [];
  const answers: (() => void)[] = [];
  const transport = createRouterTransport(({ service }) =>
    service(LogService, {
      append: async ({ batch }) => {
        const startOffset = BigInt(got.length);
        for (const { value } of fromBinary(RecordsSchema, batch).records) got.push(value[0]);
        await new Promise<void>((resolve) => answers.push(resolve));
        return { startOffset, nextOffset: BigInt(got.length), streamId: 1n };
      },
    }),
  );
  const sent = () => until(() => answers.length > 0);
  const answer = () => sent().then(() => answers.shift()?.());
  return { stream: connect("http://a", { transport }).stream("s"), got, sent, answer };
}

test("the caller may change its bytes as soon as the call returns", async () => {
  const { stream, got, answer } = slowStream();
  const value = new Uint8Array(1);
  const appends = [1, 2, 3].map((byte) => stream.append(value.fill(byte)));
  await Promise.all([answer(), ...appends]);
  assert.deepEqual(got, [1, 2, 3]);
});

test("an aborted append is dropped if it is still queued, and has an unknown outcome if it was sent", async () => {
  const { stream, got, sent, answer } = slowStream();
  const abort = new AbortController();
  const append = (byte: number) => stream.append(Uint8Array.of(byte), { signal: abort.signal }).catch((error) => error);
  const first = append(1);
  await sent();
  const [second, third] = [append(2), stream.append(Uint8Array.of(3))];
  abort.abort();
  const errors = await Promise.all([first, second, append(4)]);
  assert.deepEqual(
    errors.map(({ nothingWritten }) => nothingWritten),
    [false, true, true],
  );
  await answer();
  await answer();
  assert.deepEqual([(await third).offset, got], [1, [1, 3]]);
});

test("closing the client at its deadline ends the retries of writers and of appendOnce", async () => {
  let tries = 0;
  const transport = createRouterTransport(({ service }) =>
    service(LogService, {
      append: () => {
        tries += 1;
        throw new ConnectError("read ECONNRESET", Code.Aborted);
      },
    }),
  );
  const tailrace = connect("http://a", { transport });
  const stream = tailrace.stream("s", { codec: text });
  const writer = stream.writable().getWriter();
  await writer.write("a");
  const calls = Promise.allSettled([
    writer.closed,
    stream.appendOnce([{ value: "b" }], { producer: "p", sequence: 0 }),
  ]);
  await until(() => tries >= 2);
  await tailrace.close({ timeoutMs: 0 });
  const errors = (await calls).map(
    (call) => call.status === "rejected" && [call.reason.kind, call.reason.nothingWritten],
  );
  assert.deepEqual(errors, [
    ["aborted", false],
    ["aborted", false],
  ]);
});

test("ready() waits while unacknowledged appends fill half of the buffer", async () => {
  const { stream, sent, answer } = slowStream();
  const appended = stream.append(new Uint8Array(33 << 20));
  let isReady = false;
  const ready = stream.ready().then(() => {
    isReady = true;
  });
  await sent();
  assert.equal(isReady, false);
  await Promise.all([answer(), appended, ready]);
});

test("invalid arguments fail before anything is sent", async () => {
  const tailrace = connect("http://a", { transport: createRouterTransport(() => {}) });
  const stream = tailrace.stream("s", { codec: text });
  await assert.rejects(stream.cursor("c").commit(-1), /^RangeError: offset is -1/);
  await assert.rejects(stream.cursor("c").commit(0n as never), /^RangeError: offset is 0, of type bigint: /);
  await assert.rejects(async () => {
    for await (const _ of stream.read({ from: 0n as never }));
  }, /^TypeError: from is 0, of type bigint: /);
  await assert.rejects(
    stream.work("g", () => {}, { leaseMs: 1_500.5 }),
    /^RangeError: leaseMs is 1500.5/,
  );
  await assert.rejects(
    stream.work("g", () => {}, { leaseMs: 500 }),
    /^RangeError: leaseMs is 500: it must be a whole number, 1000 to 43200000$/,
  );
  await assert.rejects(stream.read({ from: "3" as never }).next(), /^TypeError: from is "3"/);
  await assert.rejects(stream.read({ from: new Date("never") }).next(), /^RangeError: from is Invalid Date/);
  await assert.rejects(stream.append("a", { time: 5 as never }), /^RangeError: time is 5/);
  await assert.rejects(stream.append("a", { headers: { "": "b" } }), /a header has no name/);
  await assert.rejects(stream.append({} as never), /takes strings, not type object/);
  await assert.rejects(tailrace.follow("s", { ifDeleted: "latest" as never }).next(), /takes only "earliest"/);
  assert.throws(() => tailrace.stream("s", { codec: { "~standard": {} } as never }), /pass json\(validator\)/);
});

test("a value is not appended if its schema would reject it on reading", () => {
  const validate = (value: unknown) => (value instanceof Date ? { value } : { issues: [{ message: "no date" }] });
  assert.throws(() => json({ "~standard": { version: 1, vendor: "test", validate } }).encode(new Date()), /no date/);
});
