/** Requests and connections that would take far more memory than the bytes that the budgets count. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as fs from "node:fs";
import * as http2 from "node:http2";
import * as net from "node:net";
import { type TestContext, test } from "node:test";
import { gzipSync } from "node:zlib";
import { envelope } from "../protocols/support/raw-call.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const options = { timeout: 120_000, ...unless(process.platform === "linux", "it needs /proc") };
const log = "/tailrace.v1.LogService";
const bytesOf = (...parts: (string | number[] | Uint8Array)[]) =>
  Buffer.concat(parts.map((part) => (typeof part === "string" ? Buffer.from(part) : Uint8Array.from(part))));
const repeated = (part: string | number[] | Uint8Array, times: number) =>
  Buffer.alloc(part.length * times, bytesOf(part));
const frame = (type: number, streamId: number, bytes: number) =>
  bytesOf([0, bytes >> 8, bytes & 255, type, 0, 0, 0, 0, streamId], Buffer.alloc(bytes));
const follow = "GET /v1/stream/s?offset=-1&live=sse HTTP/1.1\r\nhost: localhost\r\n";

test("a request with millions of fields is rejected before it is decoded", options, async (context) => {
  const { post, assertGrewLessThan } = await start(context);
  const empty = repeated([0x0a, 0], 2e6);
  const json = bytesOf(`{"records":[${"{},".repeat(1e6)}{}]}`);
  const requests: Parameters<typeof post>[] = [
    [`${log}/Append`, "json", json],
    [`${log}/Append`, "json", gzipSync(json), { "content-encoding": "gzip" }],
    [`${log}/Append`, "grpc-web", envelope(empty)],
    [`${log}/Append`, "grpc-web", envelope(gzipSync(empty), 1), { "grpc-encoding": "gzip" }],
    [`${log}/Append`, "proto", repeated([0x0a, 0, 0x12, 0], 1e6)],
    [`${log}/Tail`, "connect+proto", envelope(empty)],
    [`${log}/Tail`, "connect+json", envelope(json)],
    [`${log}/Read`, "proto", repeated([0xf8, 7, 0], 1e6)],
    [
      "/tailrace.v1.ConsumerService/AcknowledgeRecords",
      "proto",
      bytesOf([0x2a, 0x80, 0x80, 0x40], Buffer.alloc(1 << 20)),
    ],
  ];
  for (const request of requests) assert.match(await post(...request), /request_max_fields/, `${request.slice(0, 2)}`);
  // protobuf-es would read each of these numbers as a message.
  assert.match(await post(`${log}/Tail`, "connect+proto", envelope(repeated([0x08, 0], 2e6))), /wrong type/);
  assertGrewLessThan(200);
});

test("the most records that a stream accepts are not too many fields", options, async (context) => {
  const { post } = await start(context);
  const json = JSON.stringify({ stream: "s", records: Array(250_000).fill({ key: "MQ==", value: "MQ==" }) });
  assert.match(await post(`${log}/Append`, "json", bytesOf(json)), /"nextOffset":"250000"/);
  const binary = bytesOf([0x12, 1], "s", repeated([0x0a, 3, 0x1a, 1, 0x31], 250_000));
  assert.match(await post(`${log}/Append`, "grpc-web", envelope(binary)), /grpc-status: 0/);
});

test("a body that arrives byte by byte takes no object for each", options, async (context) => {
  const { send, assertGrewLessThan } = await start(context);
  const head = `POST ${log}/Append HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/proto\r\n`;
  await once(send(head, "transfer-encoding: chunked\r\n\r\n", repeated("1\r\nx\r\n", 1e6), "0\r\n\r\n"), "data");
  assertGrewLessThan(250);
});

test("an idle AppendStream call doesn't retain its last request", options, async (context) => {
  const { url, assertGrewLessThan } = await start(context);
  const session = http2.connect(url).on("error", () => {});
  context.after(() => session.destroy());
  const padding = bytesOf([0xfa, 7, 0x80, 0x80, 0x80, 1], Buffer.alloc(2 << 20));
  const request = envelope(bytesOf([0x0a, 0, 0x12, 1], "t", padding));
  for (let count = 0; count < 200; count++) {
    const call = session.request({
      ":method": "POST",
      ":path": `${log}/AppendStream`,
      "content-type": "application/grpc",
    });
    call.on("error", () => {}).write(request);
    await once(call, "data");
  }
  assertGrewLessThan(300);
});

test("reads that wait for memory don't all begin when their client disconnects", options, async (context) => {
  const { url, post, assertGrewLessThan } = await start(context);
  const path = "/v1/streams/large/records";
  const records = Array(4).fill({ value: Buffer.alloc(1e6).toString("base64") });
  await post(`${log}/Append`, "json", bytesOf(JSON.stringify({ stream: "large", records })));
  const session = http2.connect(url, { settings: { initialWindowSize: 0 } }).on("error", () => {});
  const calls = Array.from({ length: 500 }, () => session.request({ ":path": path }).on("error", () => {}));
  await new Promise((resolve) => calls[2]?.once("response", resolve));
  session.destroy();
  assert.ok((await (await fetch(url + path)).arrayBuffer()).byteLength > 1e6);
  assertGrewLessThan(800);
});

test("a body that nobody reads stays with its sender", options, async (context) => {
  const { send, post } = await start(context);
  const socket = send(follow, `content-length: ${64 << 20}\r\n\r\n`);
  let isSent = false;
  socket.write(Buffer.alloc(64 << 20), () => {
    isSent = true;
  });
  await once(socket, "data");
  // Meanwhile, the node reads twice as much from another connection.
  for (let count = 0; count < 128; count++) await post(`${log}/Append`, "proto", Buffer.alloc(1 << 20, 0xff));
  assert.equal(isSent, false);
});

test("connections are closed if too many requests or headers wait", options, async (context) => {
  const { send } = await start(context);
  const pipelined = send(follow, "\r\n", repeated("GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n", 6_000));
  await until(() => pipelined.destroyed);
  const partial = bytesOf(
    "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    frame(4, 0, 0),
    frame(1, 1, 1),
    repeated(frame(9, 1, 16_000), 7),
  );
  const sockets = Array.from({ length: 200 }, () => send(partial));
  await until(() => sockets.filter(({ destroyed }) => destroyed).length >= 50);
  const idle = send("GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n");
  await once(idle, "data");
  const unfinished = Array.from({ length: 400 }, () => send(follow, `x: ${"x".repeat(60_000)}`));
  await until(() => unfinished.filter(({ destroyed }) => destroyed).length >= 100);
  assert.equal(idle.destroyed, false);
});

/** A node with the JSON stream `s`. */
async function start(context: TestContext) {
  const node = await startNode({ data: temporaryFolder() });
  context.after(() => node.end("SIGKILL"));
  const { url, pid } = node;
  await fetch(`${url}/v1/stream/s`, { method: "PUT", headers: { "content-type": "application/json" } });
  const peakMiB = () => Number(/VmHWM:\s+(\d+)/.exec(fs.readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]) >> 10;
  const startMiB = peakMiB();
  return {
    url,
    async post(path: string, type: string, body: Uint8Array, more: Record<string, string> = {}) {
      const headers = { "content-type": `application/${type}`, ...more };
      return await (await fetch(url + path, { method: "POST", headers, body: new Uint8Array(body) })).text();
    },
    send(...parts: Parameters<typeof bytesOf>) {
      const socket = net.connect(Number(new URL(url).port), "127.0.0.1").on("error", () => {});
      context.after(() => socket.destroy());
      socket.write(bytesOf(...parts));
      return socket.resume();
    },
    assertGrewLessThan(maxMiB: number) {
      const grownMiB = peakMiB() - startMiB;
      assert.ok(grownMiB < maxMiB, `the node grew by ${grownMiB} MiB`);
    },
  };
}
