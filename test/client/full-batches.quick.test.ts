/** Over HTTP/2, full batches are pipelined: the client sends them without waiting for earlier responses. */
import assert from "node:assert/strict";
import * as net from "node:net";
import { after, before, test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { http2 } from "../../src/client/http2.ts";
import { Appender, connect, RequestError, text } from "../../src/client/index.ts";
import { RecordsSchema } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";

let node: TestNode;
before(async () => {
  node = await startTestNode();
});
after(() => node.close());

const overHttp2 = { http: http2() };

async function valuesOf(stream: string): Promise<string[]> {
  const values: string[] = [];
  for await (const { value } of connect(node.url).stream(stream, { codec: text }).read()) values.push(value);
  return values;
}

/** Calls of AppendStream that have succeeded. */
async function pipelines(): Promise<number> {
  const page = await (await fetch(`${node.url}/metrics`)).text();
  return Number(/rpc="LogService\/AppendStream",protocol="connect",code="ok"\} (\d+)/.exec(page)?.[1] ?? 0);
}

/** A value that fills more than half a batch. */
function large(name: string | number): string {
  return `${name}:${"x".repeat(600_000)}`;
}

const nameOf = (value: string) => value.split(":")[0];

test("full batches are stored in order, in one call", { timeout: 60_000 }, async () => {
  await using tailrace = connect(node.url, overHttp2);
  const stream = tailrace.stream("ordered", { codec: text });
  const answers = await Promise.all(Array.from({ length: 30 }, (_, i) => stream.append(large(i))));
  assert.deepEqual(
    answers.map(({ offset }) => offset),
    [...answers.keys()],
  );
  assert.deepEqual(
    (await valuesOf("ordered")).map(nameOf),
    answers.map(({ offset }) => `${offset}`),
  );
  assert.equal(await pipelines(), 1);
});

test("a rejected batch doesn't affect later batches", { timeout: 60_000 }, async () => {
  await using tailrace = connect(node.url, overHttp2);
  const stream = tailrace.stream("rejected", { codec: text });
  const values = [large(0), large(1), "x".repeat(2 << 20), large(2), large(3), large(4)];
  const outcomes = await Promise.allSettled(values.map((value) => stream.append(value)));
  assert.deepEqual(
    outcomes.map(({ status }) => status === "fulfilled"),
    [true, true, false, true, true, true],
  );
  assert.ok(outcomes[2]?.status === "rejected" && outcomes[2].reason instanceof RequestError);
  assert.match(outcomes[2].reason.message, /record_max_bytes/);
  assert.deepEqual((await valuesOf("rejected")).map(nameOf), ["0", "1", "2", "3", "4"]);
});

test("each batch is stored once, although connections break", { timeout: 60_000 }, async () => {
  let cuts = 0;
  const proxy = net.createServer((socket) => {
    const there = net.connect(node.port, "127.0.0.1");
    const end = () => {
      socket.destroy();
      there.destroy();
    };
    let bytes = 0;
    socket.on("data", (part) => {
      bytes += part.length;
      // Several batches are in flight, and some are stored.
      if (bytes > 5_000_000 && cuts < 3) {
        cuts += 1;
        end();
      } else there.write(part);
    });
    there.on("data", (part) => socket.write(part));
    for (const side of [socket, there]) side.on("close", end).on("error", end);
  });
  await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
  const { port } = proxy.address() as net.AddressInfo;
  try {
    await using tailrace = connect(`http://127.0.0.1:${port}`, overHttp2);
    const stream = tailrace.stream("cut", { codec: text });
    const answers = await Promise.all(Array.from({ length: 30 }, (_, i) => stream.append(large(i))));
    assert.deepEqual(
      (await valuesOf("cut")).map(nameOf),
      answers.map((_, i) => `${i}`),
    );
    assert.equal(cuts, 3);
  } finally {
    proxy.close();
  }
});

test("each batch is stored once, although a connection drops all packets", { timeout: 60_000 }, async () => {
  let swallowed = 0;
  let connections = 0;
  const proxy = net.createServer((socket) => {
    const there = net.connect(node.port, "127.0.0.1");
    const isFirst = connections++ === 0;
    let bytes = 0;
    const pass = (part: Buffer, to: net.Socket) => {
      bytes += part.length;
      // Some batches are stored, and not all of them were acknowledged.
      if (isFirst && bytes > 1_000_000) swallowed += part.length;
      else to.write(part);
    };
    socket.on("data", (part: Buffer) => pass(part, there));
    there.on("data", (part: Buffer) => pass(part, socket));
    for (const side of [socket, there]) {
      side
        .on("error", () => {})
        .on("close", () => {
          socket.destroy();
          there.destroy();
        });
    }
  });
  await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
  const { port } = proxy.address() as net.AddressInfo;
  try {
    await using tailrace = connect(`http://127.0.0.1:${port}`, overHttp2);
    const producer = { id: crypto.getRandomValues(new Uint8Array(16)) };
    const appender = new Appender(tailrace.services, { stream: "swallowed", producer, answerMaxMs: 1_000 });
    const names = Array.from({ length: 6 }, (_, i) => `${i}`);
    for (const name of names) {
      const records = [{ value: new TextEncoder().encode(large(name)) }];
      await appender.send({ payload: toBinary(RecordsSchema, create(RecordsSchema, { records })), records: 1 });
    }
    await appender.finish();
    assert.ok(swallowed > 0);
    assert.deepEqual((await valuesOf("swallowed")).map(nameOf), names);
  } finally {
    proxy.close();
  }
});

test("without HTTP/2, batches are sent one at a time", { timeout: 60_000 }, async () => {
  await using tailrace = connect(node.url);
  const stream = tailrace.stream("fetch", { codec: text });
  await Promise.all([0, 1, 2, 3].map((i) => stream.append(large(i))));
  assert.deepEqual((await valuesOf("fetch")).map(nameOf), ["0", "1", "2", "3"]);
});
