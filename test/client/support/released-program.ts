/**
 * A program that was written for the client of 1e7a800, and uses what that release documented. Don't adapt it to a
 * later client: test/client/released.scaled.test.ts runs it with both. Arguments: a node's URL, and a prefix for its streams.
 */
import { http2 } from "../../../src/client/http2.ts";
import {
  Appender,
  appendBatch,
  atOffset,
  bytes,
  type Codec,
  clusterNodes,
  connect,
  fenceStream,
  followParts,
  json,
  nearest,
  producerPlace,
  RequestError,
  readParts,
  recordsOf,
  type Stream,
  type StreamReadOptions,
  Tailrace,
  text,
  toRequestError,
  type WorkOptions,
} from "../../../src/client/index.ts";

const [url = "", prefix = ""] = process.argv.slice(2);
const print = (what: string, ...values: unknown[]) => console.log(`${what}: ${JSON.stringify(values)}`);

async function valuesOf<Out>(stream: Stream<never, Out>, options?: StreamReadOptions): Promise<Out[]> {
  const values: Out[] = [];
  for await (const { value } of stream.read(options)) values.push(value);
  return values;
}

function failureOf(error: unknown): unknown[] {
  if (!(error instanceof RequestError)) throw error;
  return [error.kind, error.code, error.reason, error.conflict, error.nothingWritten, error.isPassing];
}

const tailrace = connect([url], { region: "here", resolver: clusterNodes, picker: nearest() });
const orders = tailrace.stream(`${prefix}orders`, { codec: json<{ id: number }>() });

print("missing", await valuesOf(orders).catch(failureOf));
await orders.create();
await orders.ready();
const first = await orders.append({ id: 0 }, { key: "k", headers: { by: "me" }, time: new Date(5) });
const all = await orders.appendAll([{ value: { id: 1 } }, { value: { id: 2 } }], { expectedOffset: 1 });
print("appended", first.offset, all.offset, all.nextOffset, typeof all.streamId);
print("conflict", await orders.append({ id: 9 }, { expectedOffset: 0 }).catch(failureOf));
for (const _ of [1, 2]) await orders.appendOnce([{ value: { id: 3 } }], { producer: "checkout", sequence: 0 });

for await (const { offset, key, headers, time, appendTime } of orders.read({ after: first, linearizable: true })) {
  print("record", offset, key?.length, headers[0]?.name, time.getTime(), appendTime > time);
  break;
}
for (const from of ["earliest", "latest", 2, new Date(0), { last: 1 }] as const) {
  print("from", await valuesOf(orders, { from }));
}

await orders.cursor("billing").commit(2);
print("cursor", await valuesOf(orders, { cursor: "billing", ifDeleted: "earliest" }));
print("committed", await orders.cursor("billing").get());

const following = new AbortController();
for await (const { value } of orders.read({ from: 3, follow: true, signal: following.signal })) {
  print("followed", value);
  if (value.id === 3) await orders.append({ id: 4 });
  else following.abort();
}
for await (const { stream, offset, value } of tailrace.follow(prefix, { codec: json() })) {
  print("prefix", stream.slice(prefix.length), offset, value);
  break;
}

const working = new AbortController();
const done: [id: number, deliveries: number][] = [];
const options: WorkOptions = {
  concurrency: 2,
  leaseMs: 10_000,
  signal: working.signal,
  onError: (error: unknown, offset: number) => print("onError", String(error), offset),
};
await orders.work(
  "shipping",
  ({ value, deliveries, signal }) => {
    signal.throwIfAborted();
    if (value.id === 1 && deliveries === 1) throw new Error("not yet");
    if (done.push([value.id, deliveries]) === 5) working.abort();
  },
  options,
);
print("worked", done.sort());

const overHttp2 = new Tailrace(new URL(url), { http: http2() });
const numbers: Codec<number> = { encode: (value) => text.encode(String(value)), decode: async (read) => read.length };
await overHttp2.stream(`${prefix}codecs`, { codec: numbers }).append(123);
await overHttp2.stream(`${prefix}codecs`, { codec: bytes }).append(Uint8Array.of(97));
print("codecs", await valuesOf(overHttp2.stream(`${prefix}codecs`, { codec: text })));

const { services } = overHttp2;
const stream = `${prefix}codecs`;
const producer = { id: new Uint8Array(16).fill(1) };
const fence = Uint8Array.of(1);
/** One empty record. */
const payload = Uint8Array.of(0x0a, 0);
print("fenced", (await fenceStream(services, stream, fence)).nextOffset);
await appendBatch(services, { stream, payload, fence, producer: { ...producer, sequence: 0 } });
const appender = new Appender(services, { stream, fence });
await appender.send({ payload, records: 1 });
await appender.finish();
await fenceStream(services, stream, new Uint8Array(0));
print("low level", appender.acknowledged, await producerPlace(services, stream, producer));
for await (const part of readParts(services, { stream, start: atOffset(2) }))
  print("part", part.batches.map(recordsOf));
for await (const part of followParts(services, { stream, start: atOffset(3) })) {
  print("followed part", part.startOffset);
  break;
}
const rejected = await services.streams.deleteStream({ name: `${prefix}none` }).catch((error) => error);
print("services", rejected.name, rejected.code, toRequestError(rejected).reason);

await overHttp2[Symbol.asyncDispose]();
await tailrace.close();
