/** How responses reach clients over HTTP/1.0, HTTP/1.1 and HTTP/2, on each runtime. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as http2 from "node:http2";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { gunzipSync } from "node:zlib";
import { envelope, rawRequest } from "../protocols/support/raw-call.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { hasNginx, startNginx } from "../support/nginx.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, scaledPrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { readAnswer } from "./support/http1.ts";

/** Larger than what any runtime buffers before it decides how to send a body. */
const record = "0123456789abcdef".repeat(20_000);
const readPath = "/tailrace.v1.LogService/Read";
const records = "/v1/streams/large/records";
const query = Buffer.from('{"stream":"large"}');
const post = (contentType: string, body: Uint8Array, headers = {}) => ({
  method: "POST",
  path: readPath,
  headers: { "content-type": contentType, ...headers },
  body: Buffer.from(body),
});

/** Responses whose length is known. */
const requests: { name: string; method?: string; path: string; headers?: Record<string, string>; body?: Buffer }[] = [
  { name: "a small page", path: "/healthz" },
  { name: "the start page", path: "/" },
  { name: "the version", path: "/version" },
  { name: "metrics", path: "/metrics" },
  { name: "an unknown path", path: "/nope" },
  { name: "a large read as JSON", path: records },
  { name: "a large read as text", path: records, headers: { accept: "text/plain" } },
  { name: "a large read with gzip", path: records, headers: { "accept-encoding": "gzip" } },
  { name: "a large value", path: records, headers: { accept: "application/octet-stream" } },
  { name: "an error", path: "/v1/streams/none/records" },
  { name: "Connect", ...post("application/json", query) },
  { name: "Connect with gzip", ...post("application/json", query, { "accept-encoding": "gzip" }) },
  { name: "an error of Connect", ...post("application/json", Buffer.from('{"stream":"none"}')) },
  { name: "gRPC-Web", ...post("application/grpc-web+json", envelope(query)) },
  {
    name: "gRPC-Web with gzip",
    ...post("application/grpc-web+json", envelope(query), { "grpc-accept-encoding": "gzip" }),
  },
  { name: "an error of gRPC-Web", ...post("application/grpc-web+json", envelope(Buffer.from('{"stream":"none"}'))) },
  { name: "an unknown RPC", ...post("application/grpc-web+json", envelope(query)), path: "/a.B/C" },
];

/** A response of 16 MB as JSON, more than the socket buffers between node and client hold. */
const limits = ["--read-max-bytes", "16MiB", "--answers-max-bytes", "48MiB", "--answer-stall-max-ms", "4000"];
const big = "/v1/streams/big/records?max_bytes=16777216";

const needsNginx = unless(hasNginx, "nginx is not installed");
const folder = temporaryFolder();

before(() => compileForNode());
after(removeCompiled);

for (const { runtime, program } of scaledPrograms)
  describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
    let node: NodeProcess;
    before(async () => {
      node = await startNode({ data: path.join(folder, runtime), program, args: limits });
      const headers = { "content-type": "text/plain" };
      const answer = await fetch(node.url + records, { method: "POST", headers, body: record });
      assert.equal(answer.status, 200, await answer.text());
    });
    after(() => node.end("SIGTERM"));

    for (const version of ["1.0", "1.1"])
      test(`every response over HTTP/${version} states its length`, { timeout: 120_000 }, async () => {
        for (const { name, method = "GET", path, headers = {}, body } of requests) {
          const answer = await readAnswer(node.url, { version, method, path, headers, body });
          const stated = answer.headers.get("content-length");
          assert.deepEqual(
            [stated, answer.headers.get("transfer-encoding")],
            [`${answer.body.length}`, undefined],
            name,
          );
          if (method !== "GET" || path === "/metrics") continue;
          const head = await readAnswer(node.url, { version, method: "HEAD", path, headers });
          assert.deepEqual([head.status, head.body.length], [answer.status, 0], name);
          assert.equal(head.headers.get("content-length"), answer.status < 400 ? stated : undefined, name);
        }
      });

    test("every response over HTTP/2 states its length", { timeout: 120_000 }, async () => {
      for (const { name, method = "GET", path, headers = {}, body } of requests) {
        const answer = await rawRequest(node.url, { method, path, headers, ...(body === undefined ? {} : { body }) });
        assert.equal(answer.headers["content-length"], `${answer.body.length}`, name);
        if (method !== "GET" || path === "/metrics") continue;
        const head = await rawRequest(node.url, { method: "HEAD", path, headers });
        assert.equal(head.status, answer.status, name);
        assert.equal(head.headers["content-length"], answer.status < 400 ? `${answer.body.length}` : undefined, name);
      }
    });

    test("HEAD states no other length than GET", { timeout: 120_000 }, async () => {
      for (const path of ["/v1/stream/ended", "/v1/snapshots/ended?offset=1"]) {
        const headers = { "content-type": "text/plain", "stream-closed": "true" };
        const answer = await fetch(node.url + path, { method: "PUT", headers, body: record });
        assert.ok(answer.ok, await answer.text());
      }
      const wrong: string[] = [];
      for (const path of [
        "/v1/stream/ended",
        "/v1/stream/ended?offset=-1&live=sse",
        "/v1/stream/none",
        "/v1/snapshots/ended",
        "/v1/snapshots/large",
        "/v1/streams/ended",
        "/v1/streams/ended/records",
        "/v1/streams/ended/records?follow=true",
        "/v1/events?stream=ended",
        "/v1/openapi.json",
        "/",
        `${readPath}?encoding=json&message=${encodeURIComponent('{"stream":"ended"}')}`,
      ]) {
        for (const headers of [{}, { "accept-encoding": "gzip" }, { accept: "text/event-stream" }]) {
          const { body } = await rawRequest(node.url, { method: "GET", path, headers });
          const head = { method: "HEAD", path, headers };
          for (const stated of [
            (await readAnswer(node.url, head)).headers.get("content-length"),
            (await rawRequest(node.url, head)).headers["content-length"],
          ]) {
            if (stated && Number(stated) !== body.length) wrong.push(`${path} ${Object.values(headers)}: ${stated}`);
          }
        }
      }
      assert.deepEqual(wrong, []);
    });

    test("a large response arrives unchanged", { timeout: 120_000 }, async () => {
      const text = await readAnswer(node.url, { path: records, headers: { accept: "text/plain" } });
      assert.ok(text.body.equals(Buffer.from(`${record}\n`)));
      const packedText = await readAnswer(node.url, {
        path: records,
        headers: { accept: "text/plain", "accept-encoding": "gzip" },
      });
      assert.ok(gunzipSync(packedText.body).equals(text.body));
      const packed = await readAnswer(node.url, post("application/json", query, { "accept-encoding": "gzip" }));
      assert.match(gunzipSync(packed.body).toString(), /^\{"batches":/);
    });

    test("a client that reads nothing is disconnected, and a slow one is not", { timeout: 120_000 }, async () => {
      await appendBig(node.url);
      const beginMs = performance.now();
      // Enough to leave no memory for another response.
      const stalled = Array.from({ length: 2 }, () => takeSlowly(node.url, { pauseMs: 14_000 }));
      const slow = await takeSlowly(node.url, { bytesPerS: 3_000_000 });
      assert.deepEqual([slow.isWhole, slow.takenBytes > 16_000_000], [true, true]);
      assert.ok(performance.now() - beginMs > 4_000, "it took longer than the limit");
      for (const { isWhole } of await Promise.all(stalled)) assert.equal(isWhole, false);

      const session = http2.connect(node.url);
      const unread = session.request({ ":path": big });
      unread.on("error", () => {});
      await new Promise((resolve) => unread.once("close", resolve));
      assert.equal(unread.rstCode, http2.constants.NGHTTP2_CANCEL);
      session.destroy();
    });

    test("a client that sends its whole request before it reads sees why it was rejected", {
      timeout: 120_000,
    }, async () => {
      const body = Buffer.alloc(20_000_000, "x");
      const rejected = {
        method: "POST",
        path: "/v1/streams/a/records",
        headers: { "content-type": "text/plain" },
        body,
      };
      const cases = [
        { request: rejected, status: 413 },
        { request: { ...rejected, path: `${rejected.path}?nope=1` }, status: 400 },
        { request: { ...rejected, path: "/nope" }, status: 404 },
        { request: { ...rejected, headers: { origin: "https://evil.example" } }, status: 403 },
        { request: post("application/json", body), status: 429 },
      ];
      for (const { request, status } of cases) {
        const answer = await readAnswer(node.url, request);
        assert.deepEqual([answer.status, answer.headers.get("connection")], [status, "close"]);
        assert.match(answer.body.toString(), /^\{.*"code":.*\}$/);
      }
    });

    test("nginx tells its client that a response was truncated", { ...needsNginx, timeout: 120_000 }, async () => {
      const cutting = await cutAfter(node.url, 100_000);
      const nginx = await startNginx(cutting.url);
      const headers = { accept: "text/plain" };
      const cut = await readAnswer(nginx.url, { path: records, headers });
      assert.deepEqual([cut.status, cut.headers.get("content-length")], [200, `${record.length + 1}`]);
      assert.ok(cut.body.length < record.length);
      await nginx.close();
      cutting.server.close();
    });

    test("no request leaves a call open, and the node stops promptly", { timeout: 120_000 }, async () => {
      const session = http2.connect(node.url);
      const ended: Promise<void>[] = [];
      for (const method of ["HEAD", "GET", "POST", "PUT", "DELETE", "OPTIONS", "PATCH"]) {
        for (const rpc of [
          "LogService/Read",
          "LogService/Append",
          "LogService/AppendStream",
          "StreamService/GetStream",
        ])
          for (const how of ["complete", "no message", "half a message"])
            ended.push(abandoned(session, method, rpc, how));
      }
      await Promise.all(ended);
      await until(async () =>
        (await (await fetch(`${node.url}/metrics`)).text()).includes("\ntailrace_open_calls 0\n"),
      );
      session.destroy();
      const beginMs = performance.now();
      assert.equal(await node.end("SIGTERM"), 0, node.output());
      assert.ok(performance.now() - beginMs < 10_000, "it waits for no call");
    });

    test("slow clients get complete responses from a node that stops", { timeout: 120_000 }, async () => {
      const stopping = await startNode({ data: path.join(folder, `${runtime}-stopping`), program, args: limits });
      await appendBig(stopping.url);
      let begun = 0;
      const pace = { bytesPerS: 4_000_000, onBegin: () => begun++ };
      const answers = [takeSlowly(stopping.url, pace), takeSlowlyByHttp2(stopping.url, pace)];
      await until(() => begun === answers.length);
      const ended = stopping.end("SIGTERM");
      for (const answer of answers) assert.equal((await answer).isWhole, true);
      assert.equal(await ended, 0, stopping.output());
    });
  });

/** Appends more data than the largest response holds. */
async function appendBig(url: string): Promise<void> {
  const megabyte = { method: "POST", headers: { "content-type": "text/plain" }, body: "m".repeat(1_000_000) };
  for (let count = 0; count < 12; count++) assert.equal((await fetch(url + big.split("?")[0], megabyte)).status, 200);
}

interface Pace {
  readonly pauseMs?: number;
  readonly bytesPerS?: number;
  /** Called when the response begins. */
  readonly onBegin?: () => void;
}

/** Reads the large response at the given pace. */
function takeSlowly(
  url: string,
  { pauseMs = 0, bytesPerS = Number.POSITIVE_INFINITY, onBegin = () => {} }: Pace,
): Promise<{ isWhole: boolean; takenBytes: number }> {
  return new Promise((resolve) => {
    const socket = net.connect(Number(new URL(url).port), "127.0.0.1");
    const beginMs = performance.now() + pauseMs;
    let [takenBytes, statedBytes] = [0, 0];
    const pause = (untilMs: number) => {
      socket.pause();
      setTimeout(() => socket.resume(), untilMs - performance.now());
    };
    socket.on("data", (chunk: Buffer) => {
      if (takenBytes === 0) {
        statedBytes = Number(/content-length: (\d+)/i.exec(chunk.toString("latin1"))?.[1]);
        onBegin();
      }
      takenBytes += chunk.length;
      const dueMs = beginMs + (1000 * takenBytes) / bytesPerS;
      if (dueMs > performance.now() + 20) pause(dueMs);
    });
    socket.on("error", () => {});
    // The headers count too, but are shorter than the missing part of a truncated response.
    socket.on("close", () => resolve({ isWhole: takenBytes > statedBytes, takenBytes }));
    socket.write(`GET ${big} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n`);
    if (pauseMs > 0) pause(beginMs);
  });
}

/** The same over HTTP/2, where flow control paces the server. */
async function takeSlowlyByHttp2(
  url: string,
  { bytesPerS = Number.POSITIVE_INFINITY, onBegin = () => {} }: Pace,
): Promise<{ isWhole: boolean; takenBytes: number }> {
  const session = http2.connect(url);
  const stream = session.request({ ":path": big });
  for (const each of [session, stream]) each.on("error", () => {});
  const [headers] = await once(stream, "response");
  onBegin();
  const beginMs = performance.now();
  let takenBytes = 0;
  stream.on("data", (chunk: Buffer) => {
    takenBytes += chunk.length;
    const aheadMs = beginMs + (1000 * takenBytes) / bytesPerS - performance.now();
    if (aheadMs < 20) return;
    stream.pause();
    setTimeout(() => stream.resume(), aheadMs);
  });
  await once(stream, "close");
  session.close();
  return { isWhole: takenBytes === Number(headers["content-length"]), takenBytes };
}

/** Sends one request and aborts it in the given way. Resolves when the stream is closed. */
function abandoned(session: http2.ClientHttp2Session, method: string, rpc: string, how: string): Promise<void> {
  return new Promise((resolve) => {
    const headers = { ":method": method, ":path": `/tailrace.v1.${rpc}`, "content-type": "application/grpc" };
    const stream = session.request(headers, { endStream: how === "complete" });
    stream.on("error", () => {});
    stream.on("close", resolve);
    stream.resume();
    if (how === "half a message") stream.write(Buffer.from([0, 0]));
    if (how !== "complete") session.ping(() => stream.close(http2.constants.NGHTTP2_CANCEL));
  });
}

/** A proxy to `url` that breaks each connection after a given number of response bytes. */
async function cutAfter(url: string, answerMaxBytes: number): Promise<{ url: string; server: net.Server }> {
  const server = net.createServer((client) => {
    const upstream = net.connect(Number(new URL(url).port), "127.0.0.1");
    const end = () => {
      client.destroy();
      upstream.destroy();
    };
    let bytes = 0;
    upstream.on("data", (chunk: Buffer) => {
      bytes += chunk.length;
      if (bytes > answerMaxBytes) client.end(chunk.subarray(0, 1000), end);
      else client.write(chunk);
    });
    client.pipe(upstream);
    for (const socket of [client, upstream]) socket.on("error", end);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const address = server.address();
  assert.ok(address !== null && typeof address === "object");
  return { url: `http://127.0.0.1:${address.port}`, server };
}
