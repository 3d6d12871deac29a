/** Readers that resume from cursors stored in the cluster. */
import assert from "node:assert/strict";
import * as net from "node:net";
import { after, before, test } from "node:test";
import { connect, RequestError, type Tailrace, text } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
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

/** A stream with the records "0" to "9". */
async function tenRecords(name: string) {
  const stream = tailrace.stream(name, { codec: text });
  await stream.appendAll(Array.from({ length: 10 }, (_, i) => ({ value: `${i}` })));
  const read = async (options: Parameters<typeof stream.read>[0], last?: string) => {
    const values: string[] = [];
    for await (const { value } of stream.read({ cursor: "billing", ...options })) {
      values.push(value);
      if (value === last) break;
    }
    return values.join("");
  };
  return { stream, read, cursor: stream.cursor("billing") };
}

test("a reader resumes at its cursor, with the record at which the previous reader stopped", {
  timeout: 60_000,
}, async () => {
  const { stream, read, cursor } = await tenRecords("continued");
  assert.equal(await cursor.get(), undefined);
  assert.equal(await read({ from: 2 }, "5"), "2345");
  assert.equal(await cursor.get(), 5);
  assert.equal(await read({ from: 2 }), "56789");
  assert.equal(await read({}), "");
  await stream.append("new");
  assert.equal(await read({}), "new");
});

test("a cursor can be committed manually, and only moves forward", { timeout: 60_000 }, async () => {
  const { read, cursor } = await tenRecords("by-hand");
  await cursor.commit(7);
  await cursor.commit(3);
  assert.equal(await cursor.get(), 7);
  assert.equal(await read({}), "789");
  await assert.rejects(cursor.commit(11), RequestError);
});

test("processed records are committed while the reader waits for new records", { timeout: 60_000 }, async () => {
  const { stream, read, cursor } = await tenRecords("waiting");
  const stop = new AbortController();
  const reading = read({ follow: true, signal: stop.signal });
  await until(async () => (await cursor.get()) === 10);
  await stream.append("a");
  stop.abort();
  assert.match(await reading, /^0123456789a?$/);
});

test("a reader that dies leaves no gap", { timeout: 60_000 }, async () => {
  const { stream, read } = await tenRecords("died");
  const dead = stream.read({ cursor: "billing" });
  for (const value of ["0", "1", "2"]) assert.equal((await dead.next()).value?.value, value);
  const [first = ""] = await read({});
  assert.ok(Number(first) <= 2, first);
});

test("if unread records were deleted, the reader fails, or continues as ifDeleted says", {
  timeout: 60_000,
}, async () => {
  const { stream, read, cursor } = await tenRecords("deleted");
  await cursor.commit(2);
  await tailrace.services.streams.trimStream({ name: stream.name, logStart: 6n });
  for (const follow of [false, true]) {
    await assert.rejects(read({ follow }), (error) => {
      assert.ok(error instanceof RequestError);
      assert.deepEqual([error.reason, error.detail?.logStart], ["BELOW_LOG_START", 6n]);
      return true;
    });
  }
  assert.equal(await read({ ifDeleted: "earliest", follow: true }, "7"), "67");
  assert.equal(await read({ ifDeleted: "earliest" }), "789");
});

test("a reader that skips from deleted records to the latest offset commits that offset at once", async () => {
  const { stream, read } = await tenRecords("skipped");
  await stream.cursor("billing").commit(1);
  await tailrace.services.streams.trimStream({ name: "skipped", logStart: 3n });
  assert.equal(await read({ ifDeleted: "latest" }), "");
  await stream.append("new");
  assert.equal(await read({ ifDeleted: "latest" }), "new");
});

test("a reader whose connections break gets each record once", { timeout: 60_000 }, async () => {
  const { stream } = await tenRecords("cut");
  const sockets = new Set<net.Socket>();
  const proxy = net.createServer((socket) => {
    const there = net.connect(node.port, "127.0.0.1");
    sockets.add(socket);
    for (const [side, other] of [
      [socket, there],
      [there, socket],
    ] as const) {
      side.pipe(other);
      side.on("error", () => {}).on("close", () => other.destroy());
    }
  });
  await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
  try {
    await using cut = connect(`http://127.0.0.1:${(proxy.address() as net.AddressInfo).port}`);
    const offsets: number[] = [];
    for await (const { offset } of cut.stream(stream.name).read({ cursor: "billing", follow: true })) {
      offsets.push(offset);
      if (offset === 29) break;
      if (offset < 9) continue;
      if (offset % 5 === 0) for (const socket of sockets) socket.destroy();
      await stream.append("new");
    }
    assert.deepEqual(offsets, [...Array(30).keys()]);
    assert.equal(await stream.cursor("billing").get(), 29);
  } finally {
    proxy.close();
  }
});
