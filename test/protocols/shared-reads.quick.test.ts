/** Readers that wait at the end of a stream share one read and, in each form, one encoding. */
import assert from "node:assert/strict";
import * as net from "node:net";
import { after, before, describe, test } from "node:test";
import { Exchange } from "../../src/http/exchange.ts";
import { Feed, Feeds } from "../../src/server/service/feeds.ts";
import { LocalStream } from "../../src/stream/local-stream.ts";
import { appendLines, EventReader, withoutDigests } from "../support/events.ts";
import { liveForms, marked, marksIn, readLive } from "../support/live-readers.ts";
import { watchCalls } from "../support/method-calls.ts";
import { until } from "../support/until.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

describe("readers at the end of a stream", { timeout: 120_000 }, () => {
  let node: TestNode;
  const feeds = new Map<string, Feed>();
  let stopWatching = () => {};
  before(async () => {
    node = await startTestNode();
    stopWatching = watchCalls(Feeds.prototype, "join", (_, feed) => {
      if (feed instanceof Feed) feeds.set(feed.stream.name, feed);
    });
  });
  after(async () => {
    stopWatching();
    await node.close();
  });

  const waiting = (stream: string, offset: number, count: number) =>
    until(() => [...(feeds.get(stream)?.readers ?? [])].filter(({ waitsAt }) => waitsAt === offset).length === count);

  for (const [size, bytes] of Object.entries({ small: 100, large: 40_000 })) {
    test(`a ${size} batch is read at most once, and encoded once for each form`, async () => {
      const { url } = node;
      const stream = size;
      await appendLines(url, stream, "old");
      // More tails than there is memory for, if each reserved a whole read.
      const readers = [1, 2, 3, 4, 5].flatMap(() =>
        liveForms.map((form) => readLive(form, { url, stream, offset: 1 })),
      );
      for (const number of [1, 2, 3]) {
        await waiting(stream, number, readers.length);
        let reads = 0;
        const encodings = new Set<unknown>();
        const sent = ([chunk]: unknown[]) => chunk instanceof Uint8Array && hasRecord(chunk) && encodings.add(chunk);
        const stops = [
          watchCalls(LocalStream.prototype, "read", () => reads++),
          watchCalls(Exchange.prototype, "write", sent),
          watchCalls(Exchange.prototype, "end", sent),
        ];
        try {
          await appendLines(url, stream, marked(number, bytes));
          await until(() => readers.every(({ marks }) => marks.length === number));
        } finally {
          for (const stop of stops) stop();
        }
        assert.equal(reads, size === "small" ? 0 : 1);
        // The two protobuf forms send the same large payload.
        assert.ok(encodings.size >= liveForms.length - 1, `only ${encodings.size} encodings were seen`);
        assert.ok(encodings.size <= liveForms.length, `${encodings.size} encodings for ${liveForms.length} forms`);
      }
      for (const reader of readers) {
        await reader.close();
        assert.deepEqual(reader.marks, [1, 2, 3], reader.form);
      }
      await until(() => feeds.get(stream)?.readers.size === 0);
    });
  }

  test("a stream's only reader gets a small batch without a read, in every form", async () => {
    const { url } = node;
    for (const [at, form] of liveForms.entries()) {
      const stream = `only-${at}`;
      await appendLines(url, stream, "old");
      const reader = readLive(form, { url, stream, offset: 1 });
      await waiting(stream, 1, 1);
      let reads = 0;
      const stop = watchCalls(LocalStream.prototype, "read", () => reads++);
      await appendLines(url, stream, marked(1, 100));
      await until(() => reader.marks.length === 1).finally(stop);
      await reader.close();
      assert.deepEqual({ form, reads, marks: reader.marks }, { form, reads: 0, marks: [1] });
    }
  });

  test("each keeps its own bounds, form and event ids", async () => {
    const { url } = node;
    const [id, otherId] = [await appendLines(url, "own", "old"), await appendLines(url, "other", "a", "b")];
    const records = `${url}/v1/streams/own/records?from=1`;
    const [plain, bounded, base64, several] = await Promise.all([
      EventReader.open(records),
      EventReader.open(`${records}&end=2`),
      EventReader.open(`${records}&values=base64`),
      EventReader.open(`${url}/v1/events?stream=other,own&from=latest`),
    ]);
    const polls = ["", "&max_records=1", "&end=3"].map(async (bound) =>
      (await fetch(`${records}&wait_ms=30000&format=text${bound}`)).text(),
    );
    await waiting("own", 1, 7);
    await appendLines(url, "own", "x", "y", "z");
    assert.deepEqual(await Promise.all(polls), ["x\ny\nz\n", "x\n", "x\ny\n"]);
    await Promise.all([bounded.ended, ...[plain, base64, several].map((reader) => reader.next("message", 3))]);
    assert.deepEqual([plain.values, bounded.values, several.values], [["x", "y", "z"], ["x"], ["x", "y", "z"]]);
    assert.notDeepEqual(base64.values, plain.values);
    assert.deepEqual([plain.lastId, several.lastId].map(withoutDigests), [`3@${id}`, `1@${otherId},3@${id}`]);
    for (const reader of [plain, base64, several]) await reader.close();
  });

  test("one that stops reading drops out, and later gets every record in order", async () => {
    const { url, port } = node;
    const stream = "stalled";
    await appendLines(url, stream, "old");
    const socket = net.connect(port, "127.0.0.1").pause();
    socket.write(`GET /v1/streams/${stream}/records?follow=true&from=1 HTTP/1.0\r\n\r\n`);
    const others = [1, 2].map(() => readLive("events", { url, stream, offset: 1 }));
    await waiting(stream, 1, 3);
    const isStalled = () => [...(feeds.get(stream)?.readers ?? [])].some(({ waitsAt }) => waitsAt === undefined);
    const sent: number[] = [];
    // The kernel's buffers must fill first.
    for (let stalledFor = 0; stalledFor < 20; stalledFor = isStalled() ? stalledFor + 1 : 0) {
      await appendLines(url, stream, marked(sent.length, 15_000));
      sent.push(sent.length);
    }
    await until(() => others.every(({ marks }) => marks.length === sent.length));
    let text = "";
    socket.on("data", (chunk) => (text += chunk)).resume();
    await waiting(stream, 1 + sent.length, 3);
    await appendLines(url, stream, marked(sent.length));
    sent.push(sent.length);
    await until(
      () => text.includes(marked(sent.length - 1)) && others.every(({ marks }) => marks.length === sent.length),
    );
    assert.deepEqual([marksIn(text), ...others.map(({ marks }) => marks)], [sent, sent, sent]);
    socket.destroy();
    for (const reader of others) await reader.close();
  });
});

/** Whether the bytes have the padding of a marked value, as text or in Base64. */
function hasRecord(bytes: Uint8Array): boolean {
  return /x{30}|(eHh4){10}/.test(Buffer.from(bytes).toString("latin1"));
}
