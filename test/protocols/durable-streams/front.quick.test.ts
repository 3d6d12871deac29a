/** The protocol's streams are tailrace's streams. The protocol's own suite is in test/conformance/. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as net from "node:net";
import { text as textOf } from "node:stream/consumers";
import { after, before, describe, test } from "node:test";
import { stream as readStream } from "@durable-streams/client";
import { Hono } from "hono";
import { pino } from "pino";
import { http2 } from "../../../src/client/http2.ts";
import { connect, type Tailrace, text } from "../../../src/client/index.ts";
import { createNode } from "../../../src/node.ts";
import { smallLog, temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import { startRealNode } from "../support/real-node.ts";
import { type Fields, json, offsetOf, plain, producing, request } from "./requests.ts";

const options = { timeout: 60_000 };
const nodeOptions = {
  listen: { host: "127.0.0.1", port: 0 },
  logger: pino({ level: "error" }),
  limits: { jsonBatchMaxRecords: 30_000 },
  log: smallLog,
};
let node: Awaited<ReturnType<typeof createNode>>;
let client: Tailrace;

before(async () => {
  node = await createNode({ ...nodeOptions, dataFolder });
  client = connect(node.url, { http: http2() });
});
after(async () => {
  await client.close();
  await node.close();
});
// Hooks run in order, so the folders are removed after the node has closed.
const [dataFolder, otherFolder] = [temporaryFolder(), temporaryFolder()];

const send = (method: string, target: string, headers?: Fields, body?: string | Uint8Array) =>
  request(node.url, method, target, headers, body);

async function valuesOf(name: string): Promise<string[]> {
  const values: string[] = [];
  for await (const { value } of client.stream(name, { codec: text }).read()) values.push(value);
  return values;
}

describe("one kind of stream", () => {
  test("messages are records for RPCs, REST and consumer groups, byte for byte", options, async () => {
    await send("PUT", "kind/a", json, '\uFEFF [ {"n": 12345678901234567890}, "a,]" ]\r\n');
    await send("POST", "kind/a", { "content-type": "Application/JSON; charset=utf-8" }, " 1.0\n");
    const messages = ['{"n": 12345678901234567890}', '"a,]"', "1.0"];
    assert.deepEqual(await valuesOf("kind/a"), messages);
    const rest = await fetch(`${node.url}/v1/streams/kind/a/records`, { headers: { accept: "text/plain" } });
    assert.equal(await rest.text(), `${messages.join("\n")}\n`);
    const worked: string[] = [];
    const stop = new AbortController();
    const handle = ({ value }: { value: string }) => void (worked.push(value) === messages.length && stop.abort());
    await client.stream("kind/a", { codec: text }).work("group", handle, { signal: stop.signal });
    assert.deepEqual(worked.sort(), [...messages].sort());
  });

  test("records are messages, from any offset inside a batch", options, async () => {
    await client.services.streams.createStream({ name: "kind/b", settings: { contentType: "application/json" } });
    const records = ["1", "[2]", "3"].map((value) => ({ value: Buffer.from(value), key: Buffer.from("k") }));
    await client.services.log.append({ stream: "kind/b", records, close: true });
    assert.equal((await send("GET", "kind/b")).body, "[1,[2],3]");
    const { body, headers } = await send("GET", `kind/b?offset=${offsetOf(1)}`);
    assert.deepEqual([body, headers["stream-next-offset"], headers["stream-closed"]], ["[[2],3]", offsetOf(3), "true"]);
  });

  test("an offset to which the protocol's Yjs server has added 1 skips no message", options, async () => {
    const { headers } = await send("PUT", "kind/yjs", plain, "in the snapshot");
    const raised = headers["stream-next-offset"]?.replace(/\d+$/, (last) => String(Number(last) + 1).padStart(16, "0"));
    assert.equal((await send("GET", `kind/yjs?offset=${raised}`)).status, 200);
    await send("POST", "kind/yjs", plain, "later");
    assert.equal((await send("GET", `kind/yjs?offset=${raised}`)).body, "later");
  });

  test("a stream without a content type holds bytes", options, async () => {
    await client.stream("kind/c", { codec: text }).append("a");
    const bytes = { "content-type": "application/octet-stream" };
    assert.equal((await send("PUT", "kind/c", bytes)).status, 200);
    assert.equal((await send("POST", "kind/c", bytes, "b")).status, 204);
    const rejected = await send("POST", "kind/c", plain, "c");
    assert.match(`${rejected.status} ${rejected.body}`, /^409 .*its content type is application\/octet-stream/);
    assert.equal((await send("GET", "kind/c")).body, "ab");
  });

  test("a PUT gets the defaults of its prefix, and ignores settings that the protocol lacks", options, async () => {
    const settings = { contentType: "application/json", idleTtlS: 600n };
    await client.services.streams.setDefaults({ prefix: "typed/", settings });
    assert.equal((await send("PUT", "typed/a", {}, "[1,2]")).status, 201);
    await client.services.streams.updateStream({ name: "typed/a", settings: { retentionAgeS: 60n } });
    assert.equal((await send("PUT", "typed/a")).status, 200);
    assert.equal((await send("HEAD", "typed/a")).headers["stream-ttl"], "600");
    assert.deepEqual(await valuesOf("typed/a"), ["1", "2"]);
  });

  test("trimmed records are gone, and a fence keeps the protocol's writers out", options, async () => {
    await send("PUT", "kind/d", json, "[1,2,3]");
    await client.services.streams.trimStream({ name: "kind/d", logStart: 2n });
    assert.equal((await send("GET", "kind/d?offset=-1")).body, "[3]");
    for (const live of ["", "&live=long-poll", "&live=sse"]) {
      assert.equal((await send("GET", `kind/d?offset=${offsetOf(1)}${live}`)).status, 410, live);
      assert.equal((await send("GET", `kind/d?offset=${offsetOf(4)}${live}`)).status, 400, live);
    }
    await client.services.log.fence({ stream: "kind/d", token: Buffer.from("mine") });
    assert.equal((await send("POST", "kind/d", json, "4")).status, 409);
  });
});

describe("a PUT", () => {
  test("completes a stream whose first body is missing, once", options, async () => {
    await send("PUT", "put/a", plain);
    const closing = { ...plain, "stream-closed": "true" };
    const responses = await Promise.all([1, 2, 3].map(() => send("PUT", "put/a", closing, "whole")));
    assert.deepEqual(
      responses.map(({ status, headers }) => [status, headers["stream-closed"]]),
      [1, 2, 3].map(() => [200, "true"]),
    );
    assert.deepEqual(await valuesOf("put/a"), ["whole"]);
  });

  test("leaves the records and the state of an existing stream alone", options, async () => {
    await send("PUT", "put/b", plain, "first");
    await send("POST", "put/b", plain, "second");
    for (const body of ["first", "other"]) {
      const { status, headers } = await send("PUT", "put/b", plain, body);
      assert.deepEqual([status, headers["stream-next-offset"]], [200, offsetOf(2)]);
    }
    assert.equal((await send("PUT", "put/b", { ...plain, "stream-closed": "true" })).status, 409);
    assert.equal((await send("POST", "put/b", { "stream-closed": "true" })).status, 204);
    assert.equal((await send("PUT", "put/b", plain)).status, 409);
    assert.deepEqual(await valuesOf("put/b"), ["first", "second"]);
  });

  test("with an invalid body creates nothing", options, async () => {
    const bodies = { "{": 400, "[1,]": 400, [JSON.stringify(Array(30_001).fill(0))]: 413 };
    for (const [body, status] of Object.entries(bodies)) {
      assert.equal((await send("PUT", "put/c", json, body)).status, status, body);
    }
    const utf16 = await send("PUT", "put/c", json, Buffer.from('\uFEFF{"a":1}', "utf16le"));
    assert.match(utf16.body, /is not UTF-8/);
    assert.equal((await send("HEAD", "put/c")).status, 404);
  });
});

test("a deleted source keeps its name only for this protocol", options, async () => {
  await client.stream("source", { codec: text }).append("abc");
  const forking = { "stream-forked-from": "/v1/stream/source", "content-type": "application/octet-stream" };
  assert.equal((await send("PUT", "branch", forking, "d")).status, 201);
  await send("DELETE", "source");
  assert.deepEqual([(await send("GET", "source")).status, (await send("PUT", "source")).status], [410, 409]);
  await client.stream("source", { codec: text }).append("new");
  assert.deepEqual([(await send("GET", "source")).body, await valuesOf("branch")], ["new", ["abc", "d"]]);
});

test("a text above the size of a record is one batch, split between characters", options, async () => {
  const long = `a${"€".repeat(700_000)}`;
  await send("PUT", "long", plain);
  assert.equal((await send("POST", "long", { ...plain, "stream-seq": "1" }, long)).status, 204);
  const values = await valuesOf("long");
  assert.ok(values.length > 2 && values.join("") === long);
  assert.ok((await send("GET", "long")).body === long);
  assert.equal((await send("POST", "long", plain, new Uint8Array(5 << 20))).status, 413);
});

test("an array above batch_max_records is one batch, and its readers get it in parts", options, async () => {
  const numbers = Array.from({ length: 25_000 }, (_, at) => at);
  await send("PUT", "many", json);
  const closing = { ...json, ...producing("p", 0, 0), "stream-closed": "true" };
  assert.equal((await send("POST", "many", closing, JSON.stringify(numbers))).status, 200);
  assert.deepEqual(await valuesOf("many"), numbers.map(String));
  const { body } = await send("GET", "many?offset=-1&live=sse");
  const parts = [...body.matchAll(/^data:(\[.*)$/gm)].map(([, array = ""]) => JSON.parse(array));
  assert.deepEqual([parts.map(({ length }) => length), parts.flat()], [[10_000, 10_000, 5_000], numbers]);
});

describe("a catch-up read of many megabytes", () => {
  const messages = Array.from({ length: 48 }, (_, at) => JSON.stringify(String(at).repeat(300_000)));
  const fill = async (name: string, type: Fields, url = node.url) => {
    await request(url, "PUT", name, type);
    for (const message of messages) await request(url, "POST", name, type, message);
  };

  test("is one response, with the end and the close of the stream", options, async () => {
    await fill("large/json", json);
    await send("POST", "large/json", { "stream-closed": "true" });
    const { headers, body } = await send("GET", `large/json?offset=${offsetOf(1)}`);
    assert.ok(body === `[${messages.slice(1).join()}]`);
    assert.deepEqual(
      [headers["stream-next-offset"], headers["stream-up-to-date"], headers["stream-closed"]],
      [offsetOf(48), "true", "true"],
    );
    const again = await send("GET", `large/json?offset=${offsetOf(1)}`, { "if-none-match": headers["etag"] ?? "" });
    assert.equal(again.status, 304);
  });

  test("from the beginning is never told that its offset is gone, whatever is trimmed meanwhile", options, async () => {
    await fill("large/trimmed", plain);
    const statuses = new Set<number>();
    for (let logStart = 4n; logStart <= 32n; logStart += 4n) {
      const reading = fetch(`${node.url}/v1/stream/large/trimmed?offset=-1`);
      await client.services.streams.trimStream({ name: "large/trimmed", logStart });
      const { status, body } = await reading;
      await body?.cancel();
      statuses.add(status);
    }
    assert.deepEqual(
      [...statuses].filter((status) => status !== 200 && status !== 503),
      [],
    );
  });

  test("is completed by a node that stops", options, async () => {
    const stopping = await createNode({ ...nodeOptions, dataFolder: otherFolder });
    await fill("large", plain, stopping.url);
    const socket = net.connect(Number(new URL(stopping.url).port), "127.0.0.1");
    socket.write("GET /v1/stream/large HTTP/1.0\r\n\r\n");
    await once(socket, "readable");
    const [, received] = await Promise.all([stopping.close(), textOf(socket)]);
    assert.ok(received.endsWith(`\r\n\r\n${messages.join("")}`));
  });

  test("is shorter than its declared length if the stream is deleted meanwhile", options, async () => {
    await fill("large/text", plain);
    const socket = net.connect(Number(new URL(node.url).port), "127.0.0.1");
    socket.write("GET /v1/stream/large/text HTTP/1.0\r\n\r\n");
    await once(socket, "readable");
    await send("DELETE", "large/text");
    const received = await textOf(socket);
    const { length } = messages.join("");
    assert.deepEqual(
      [/^content-length: (\d+)/im.exec(received)?.[1], received.length < length],
      [String(length), true],
    );
  });
});

test("events keep the spaces and empty lines of a text", options, async () => {
  await send("PUT", "spaces", plain);
  const reader = await readStream({ url: `${node.url}/v1/stream/spaces`, live: "sse" });
  let received = "";
  reader.subscribeText((chunk) => {
    received += chunk.text;
  });
  const parts = ["Hello", " world", "\n\n  indented\n", "\n", "event: control\ndata: {}\n\n"];
  for (const part of parts) {
    const expected = received + part;
    await send("POST", "spaces", plain, part);
    await until(() => received.length >= expected.length);
  }
  reader.cancel();
  assert.equal(received, parts.join(""));
});

test("every kind of read renews a TTL, and HEAD doesn't", options, async () => {
  const reads = ["offset=now", "offset=-1", "offset=-1&live=long-poll", "offset=-1&live=sse"];
  const create = (name: string) => send("PUT", name, { ...plain, "stream-ttl": "5", "stream-closed": "true" }, "a");
  for (const at of reads.keys()) await create(`renewed/${at}`);
  await create("renewed/not");
  const readAll = () =>
    Promise.all(reads.map(async (query, at) => (await send("GET", `renewed/${at}?${query}`)).status));
  await until(async () => (await readAll()) && (await send("HEAD", "renewed/not")).status === 404);
  assert.deepEqual(await readAll(), [200, 200, 200, 200]);
});

test("a live reader doesn't continue in a new stream of the same name", options, async () => {
  await send("PUT", "again", json, "[1]");
  const cursor = (await send("GET", "again?offset=-1&live=long-poll")).headers["stream-cursor"];
  await send("DELETE", "again");
  await send("PUT", "again", { ...json, "stream-closed": "true" }, "[2,3]");
  for (const live of ["", "&live=long-poll", "&live=sse"]) {
    const statusOf = async (query: string) => (await send("GET", `again?${query}${live}`)).status;
    assert.equal(await statusOf(`offset=${offsetOf(1)}&cursor=${cursor}`), 404, live);
    assert.equal(await statusOf(`offset=-1&cursor=${cursor}`), 200, live);
    assert.equal(await statusOf(`offset=${offsetOf(1)}&cursor=3500000`), 200, `the cursor of another server${live}`);
  }
});

test("a conflict that is no gap doesn't make a producer wait for earlier batches", options, async () => {
  await send("PUT", "produced", plain);
  await send("POST", "produced", { ...plain, ...producing("p", 0, 0) }, "a");
  await send("POST", "produced", { "stream-closed": "true" });
  const { status, headers } = await send("POST", "produced", { ...plain, ...producing("p", 0, 1) }, "b");
  assert.deepEqual([status, headers["stream-closed"], headers["producer-expected-seq"]], [409, "true", "1"]);
});

test("a write beyond stored_max_bytes gets a status that clients don't retry", options, async () => {
  const full = await startRealNode({ storedMaxBytes: 1 << 20 });
  try {
    const { status, body } = await request(full.url, "PUT", "large", plain, new Uint8Array(2 << 20));
    assert.match(`${status} ${body}`, /^413 .*stored_max_bytes/);
  } finally {
    await full.close();
  }
});

test("invalid requests say what to send instead", options, async () => {
  await send("PUT", "invalid", plain);
  const cases: [string, string, Fields, RegExp][] = [
    ["PUT", "caf%C3%A9", {}, /^400 .*name contains/],
    ["PUT", "_mine", {}, /^400 .*system stream/],
    ["POST", "invalid", { ...plain, ...producing("p", Date.now(), 0) }, /^400 .*seconds instead of milliseconds/],
    ["PUT", "timed", { "stream-expires-at": "2099-01-01T00:00:00" }, /^400 .*no time zone/],
    ["GET", "invalid?offset=7", {}, /^400 .*Stream-Next-Offset of an earlier response/],
    ["GET", "invalid?offset=-1&live=true", {}, /^400 .*long-poll or sse/],
    ["PATCH", "invalid", {}, /^405 .*PUT, POST, GET, HEAD, DELETE/],
  ];
  for (const [method, target, headers, expected] of cases) {
    const { status, body } = await send(method, target, headers, method === "POST" ? "a" : undefined);
    assert.match(`${status} ${body}`, expected);
  }
});

test("calls are counted under the protocol's name", options, async () => {
  await send("POST", "missing", plain, "a");
  const metrics = await (await fetch(`${node.url}/metrics`)).text();
  assert.match(metrics, /calls_total\{rpc="durable_streams\/append",protocol="durable_streams",code="not_found"\} 1/);
});

test("it works below the prefix of a host server", options, async () => {
  const app = new Hono().route("/log", node.app);
  const url = "https://app.example/log/v1/stream/mounted";
  const created = await app.request(url, { method: "PUT", headers: plain, body: "a" });
  assert.deepEqual([created.status, created.headers.get("location")], [201, url]);
  assert.equal(
    (await app.request(url, { method: "POST", headers: { ...plain, "stream-closed": "true" }, body: "b" })).status,
    204,
  );
  assert.equal((await app.request(url, { method: "HEAD" })).headers.get("stream-next-offset"), offsetOf(2));
  assert.match(await (await app.request(`${url}?offset=-1&live=sse`)).text(), /data:ab\n.*streamClosed/s);
});
