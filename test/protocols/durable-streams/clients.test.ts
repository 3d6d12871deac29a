/** The protocol's own TypeScript client works unchanged. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { DurableStream, IdempotentProducer, StaleEpochError, StreamClosedError, stream } from "@durable-streams/client";
import { temporaryFolder } from "../../support/data-folder.ts";
import { type NodeProcess, startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";
import { type NodeWithTokens, startNodeWithTokens } from "./clients-node.ts";

const json = "application/json";
const bytes = "application/octet-stream";
const numbers = (count: number) => Array.from({ length: count }, (_, i) => i);

describe("on an open node", () => {
  const folder = temporaryFolder();
  let node: NodeProcess;
  before(async () => {
    node = await startNode({ data: path.join(folder, "data") });
  });
  after(() => node.end("SIGKILL"));

  const urlOf = (name: string) => `${node.url}/v1/stream/${name}`;
  const create = (name: string, contentType: string) => DurableStream.create({ url: urlOf(name), contentType });

  test("a stream is created, described and deleted", async () => {
    const url = urlOf("my-account/chat/room-1");
    const handle = await DurableStream.create({ url, contentType: json, ttlSeconds: 3600, body: '["first"]' });
    assert.equal((await DurableStream.connect({ url })).contentType, json);
    assert.deepEqual(await itemsOf(handle), ["first"]);
    await assert.rejects(DurableStream.create({ url, contentType: "text/plain" }), { status: 409 });

    await handle.delete();
    assert.deepEqual(await handle.head(), { exists: false });
    await assert.rejects(stream({ url }), { status: 404 });
    await assert.rejects(handle.append('"late"'), { status: 404 });
  });

  test("JSON messages keep their boundaries and order when the client batches appends", async () => {
    const handle = await create("batched", json);
    const messages = [{ text: "grüße\n🌊" }, [1, [2]], [], "text", null, ...numbers(200)];
    await Promise.all(messages.map((message) => handle.append(JSON.stringify(message))));
    assert.deepEqual(await itemsOf(handle), messages);
  });

  test("a reader resumes at a saved offset, or at the offset of HEAD", async () => {
    const handle = await create("resumed", "text/plain");
    await handle.append("one ");
    const first = await handle.stream({ live: false });
    assert.equal(await first.text(), "one ");
    await handle.append("two ");
    const head = await handle.head();
    assert.ok(head.exists && head.offset !== undefined);
    await handle.append("three");

    assert.equal(await (await handle.stream({ offset: first.offset, live: false })).text(), "two three");
    assert.equal(await (await handle.stream({ offset: head.offset, live: false })).text(), "three");
  });

  test("an append whose `seq` doesn't increase is rejected", async () => {
    const handle = await create("sequenced", json);
    await handle.append("1", { seq: "writer-1-000002" });
    await assert.rejects(handle.append("2", { seq: "writer-1-000001" }), { status: 409 });
    await handle.append("3", { seq: "writer-1-000003" });
    assert.deepEqual(await itemsOf(handle), [1, 3]);
  });

  for (const live of [true, false]) {
    test(`6 MB that are uploaded in chunks are read back whole with \`live: ${live}\``, async () => {
      const handle = await create(`large-${live}`, bytes);
      const uploads = numbers(4).map(() => numbers(3).map(() => randomBytes(500_000)));
      for (const chunks of uploads) await handle.appendStream(iterate(chunks));
      const body = await (await handle.stream({ live })).body();
      assert.ok(Buffer.concat(uploads.flat()).equals(body), `read ${body.length} bytes`);
    });
  }

  for (const live of ["long-poll", "sse"] as const) {
    test(`${live}: a reader catches up, gets each JSON message as it is appended, and ends at the close`, async () => {
      const handle = await create(`json-${live}`, json);
      await handle.append('{"n":0}');
      const received: unknown[] = [];
      for await (const item of (await stream<{ n: number }>({ url: handle.url, live })).jsonStream()) {
        received.push(item);
        if (item.n < 3) await handle.append(JSON.stringify({ n: item.n + 1 }, undefined, 2));
        if (item.n === 3) await handle.close({ body: '{"n":4}' });
      }
      assert.deepEqual(received, [{ n: 0 }, { n: 1 }, { n: 2 }, { n: 3 }, { n: 4 }]);
      await assert.rejects(handle.append("5"), isClosedError);
    });

    for (const [contentType, chunks] of [
      [bytes, [Buffer.from(numbers(256)), Buffer.from("\r\n\r\n"), Buffer.of(0xff)]],
      ["text/plain", [" leading space", "two\n\nlines\n", "\ndata: grüße 🌊"].map((text) => Buffer.from(text))],
    ] as const) {
      test(`${live}: a subscriber gets ${contentType} unchanged`, async () => {
        const handle = await create(`${live}/${contentType}`, contentType);
        const response = await handle.stream({ live });
        const received: Uint8Array[] = [];
        let isClosed = false;
        response.subscribeBytes(({ data, streamClosed }) => {
          if (data.length > 0) received.push(data);
          isClosed = streamClosed;
        });
        for (const [i, chunk] of chunks.entries()) {
          await handle.append(chunk);
          await until(() => received.length > i);
        }
        await handle.close();
        await until(() => isClosed);
        assert.deepEqual(Buffer.concat(received), Buffer.concat(chunks));
      });
    }
  }

  for (const [name, count, options] of [
    ["pipelines small batches", 2_000, { maxBatchBytes: 100 }],
    ["fills its default batches of 1 MiB with short messages", 120_000, {}],
  ] as const) {
    test(`a producer that ${name} stores each message once, and closes the stream`, async () => {
      const handle = await create(`produced-${count}`, json);
      const errors: Error[] = [];
      const producer = new IdempotentProducer(handle, "event-processor-1", {
        ...options,
        onError: (error) => errors.push(error),
      });
      const messages = numbers(count).map((n) => ({ n }));
      for (const message of messages) producer.append(JSON.stringify(message));
      await producer.flush();
      assert.deepEqual(errors, []);
      const { finalOffset } = await producer.close('"done"');

      const response = await handle.stream({ live: false });
      assert.deepEqual(await response.json(), [...messages, "done"]);
      assert.deepEqual([response.offset, response.streamClosed], [finalOffset, true]);
    });
  }

  test("a producer with a later epoch fences its predecessor, and `autoClaim` takes over from both", async () => {
    const handle = await create("fenced", json);
    const errors: Error[] = [];
    const producerWith = (options: { epoch?: number; autoClaim?: boolean }) =>
      new IdempotentProducer(handle, "worker", { ...options, onError: (error) => errors.push(error) });
    const [old, next, claiming] = [producerWith({}), producerWith({ epoch: 1 }), producerWith({ autoClaim: true })];
    for (const [producer, message] of [
      [old, "old"],
      [next, "next"],
      [old, "zombie"],
      [claiming, "claiming"],
    ] as const) {
      producer.append(JSON.stringify(message));
      await producer.flush();
    }
    assert.deepEqual(await itemsOf(handle), ["old", "next", "claiming"]);
    assert.deepEqual(
      errors.map((error) => error instanceof StaleEpochError && error.currentEpoch),
      [1],
    );
    assert.equal(claiming.epoch, 2);
  });

  test("a web stream is piped into a stream, which is then closed", async () => {
    const handle = await create("piped", "text/plain");
    await new Blob(["piped ", "text"]).stream().pipeTo(handle.writable());
    const response = await handle.stream({ live: false });
    assert.deepEqual([await response.text(), response.streamClosed], ["piped text", true]);
  });
});

describe("on a secured node", () => {
  const folder = temporaryFolder();
  let secured: NodeWithTokens;
  before(async () => {
    secured = await startNodeWithTokens(folder);
  });
  after(() => secured.node.end("SIGKILL"));

  test("a token allows what the policy grants, and nothing else", async () => {
    const url = `${secured.node.url}/v1/stream/chat/room`;
    const writer = await DurableStream.create({ url, contentType: json, headers: { Authorization: secured.writer } });
    const reader = await DurableStream.connect({ url, headers: { Authorization: async () => secured.reader } });
    await assert.rejects(stream({ url }), { status: 401 });
    await assert.rejects(reader.append('"denied"'), { status: 403 });
    await assert.rejects(reader.delete(), { status: 403 });

    const producer = new IdempotentProducer(writer, "writer");
    producer.append('"hello"');
    const received: unknown[] = [];
    for await (const item of (await reader.stream({ live: "sse" })).jsonStream()) {
      received.push(item);
      await producer.close('"bye"');
    }
    assert.deepEqual(received, ["hello", "bye"]);
    await writer.delete();
  });
});

async function itemsOf(handle: DurableStream): Promise<unknown[]> {
  return await (await handle.stream({ live: false })).json();
}

function isClosedError(error: { status?: number; headers?: Record<string, string> }): boolean {
  return error instanceof StreamClosedError || (error.status === 409 && error.headers?.["stream-closed"] === "true");
}

async function* iterate<T>(items: readonly T[]): AsyncGenerator<T> {
  yield* items;
}
