/** Errors for records that were deleted, or that may not have been appended. */
import assert from "node:assert/strict";
import * as net from "node:net";
import { after, before, describe, test } from "node:test";
import { appendBatch, connect, RequestError, type StoredRecord, text } from "../../src/client/index.ts";
import { Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { payloadOf } from "../support/streams.ts";

let node: TestNode;
before(async () => {
  node = await startTestNode();
});
after(() => node.close());

describe("C088: a reader whose next records are deleted", () => {
  const offsets: number[] = [];
  /** Reads until the end, or an error. */
  async function read(records: AsyncIterable<StoredRecord<unknown>>): Promise<unknown> {
    try {
      for await (const { offset } of records) offsets.push(offset);
      return undefined;
    } catch (error) {
      return error;
    }
  }

  test("gets an error with the first remaining offset, and can continue there", { timeout: 60_000 }, async () => {
    await using tailrace = connect(node.url);
    const stream = tailrace.stream("trimmed", { codec: text });
    // A read response holds about 10 of these records.
    for (let i = 0; i < 60; i++) await stream.append("x".repeat(100_000));
    const records = stream.read({ follow: true });
    for (let i = 0; i < 10; i++) offsets.push((await records.next()).value?.offset ?? -1);
    await tailrace.services.streams.trimStream({ name: "trimmed", logStart: 50n });
    const error = await read(records);
    assert.ok(error instanceof RequestError, `${error}`);
    assert.deepEqual([error.detail?.reason, error.detail?.logStart], [Reason.BELOW_LOG_START, 50n]);
    assert.ok(offsets.length < 50, `${offsets.length}`);
    assert.deepEqual(offsets, [...offsets.keys()]);

    for (const [from, expected] of [
      [Number(error.detail?.logStart), 10],
      ["earliest", 10],
      ["latest", 0],
    ] as const) {
      offsets.length = 0;
      assert.equal(await read(stream.read({ from })), undefined);
      assert.deepEqual(
        offsets,
        Array.from({ length: expected }, (_, i) => 50 + i),
      );
    }
  });
});

describe("C094: a failed append says whether it was certainly not stored", () => {
  const payload = payloadOf("x".repeat(500_000));

  /** Passes bytes on until `isCut`, then breaks the connection. */
  async function withProxy(isCut: (sent: number, received: number) => boolean, use: (url: string) => Promise<void>) {
    const proxy = net.createServer((socket) => {
      const there = net.connect(node.port, "127.0.0.1");
      let [sent, received] = [0, 0];
      const end = () => {
        socket.destroy();
        there.destroy();
      };
      socket.on("data", (part) => {
        sent += part.length;
        if (isCut(sent, received)) end();
        else there.write(part);
      });
      there.on("data", (part) => {
        received += part.length;
        if (isCut(sent, received)) end();
        else socket.write(part);
      });
      for (const side of [socket, there]) side.on("close", end).on("error", end);
    });
    await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
    try {
      await use(`http://127.0.0.1:${(proxy.address() as net.AddressInfo).port}`);
    } finally {
      proxy.close();
    }
  }

  async function failure(url: string, stream: string, expectedOffset?: number): Promise<[string, boolean]> {
    const append = appendBatch(connect(url).services, { stream, payload, expectedOffset });
    const error = await append.then(
      () => assert.fail("it was stored"),
      (cause: unknown) => cause,
    );
    assert.ok(error instanceof RequestError);
    return [error.kind, error.nothingWritten];
  }

  test("the connection fails before the request is sent", async () => {
    const free = net.createServer();
    await new Promise<void>((resolve) => free.listen(0, "127.0.0.1", resolve));
    const { port } = free.address() as net.AddressInfo;
    await new Promise((resolve) => free.close(resolve));
    assert.deepEqual(await failure(`http://127.0.0.1:${port}`, "a"), ["unreachable", true]);
  });

  test("the connection breaks while the request is sent", async () => {
    await withProxy(
      (sent) => sent > 100_000,
      async (url) => assert.deepEqual(await failure(url, "b"), ["lost", false]),
    );
  });

  test("the connection breaks before the response arrives", async () => {
    await withProxy(
      (_, received) => received > 0,
      async (url) => assert.deepEqual(await failure(url, "c"), ["lost", false]),
    );
    assert.equal((await connect(node.url).stream("c").read().next()).value?.value.length, 500_000);
  });

  test("the node rejects the append", async () => {
    assert.deepEqual(await failure(node.url, "d", 5), ["refused", true]);
  });
});
