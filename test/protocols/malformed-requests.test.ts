/** Malformed requests: each gets a clear error, and the node serves the next call. */

import assert from "node:assert/strict";
import http2 from "node:http2";
import net from "node:net";
import { after, afterEach, before, describe, test } from "node:test";
import { gzipSync } from "node:zlib";
import { create, toBinary } from "@bufbuild/protobuf";
import { Flag, FrameType } from "../../src/http/http2/frames.ts";
import { Fate } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { AppendRequestSchema, AppendStreamRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { eventually } from "../support/eventually.ts";
import { frame, headers, number, settings } from "../support/http2-frames.ts";
import { until } from "../support/until.ts";
import { Http2Socket } from "../transport/support/http2.ts";
import { detailIn, envelope, type RawRequest, rawCall, rawRequest } from "./support/raw-call.ts";
import { passed } from "./support/slow-streams.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

const requestMaxBytes = 64 << 10;
let node: TestNode;
before(async () => {
  node = await startTestNode({
    limits: { requestMaxBytes, batchMaxBytes: 32 << 10, recordMaxBytes: 32 << 10 },
    settings: { bodyTimeoutMs: 2_000, connectionsMax: 150 },
  });
});
after(() => node.close());

const good = toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream: "s", records: [{}] }));
afterEach(async () => {
  assert.equal((await rawCall(node.url, "LogService/Append", "application/grpc", good)).error, undefined);
  // The first client that tries TLS is logged, to help the operator find the misconfiguration.
  const unexpected = node.logged.filter(({ msg }) => !msg.includes("tried a TLS handshake"));
  assert.deepEqual(unexpected, []);
});

const append = "/tailrace.v1.LogService/Append";
const tailPath = "/tailrace.v1.LogService/Tail";
const appendStream = "/tailrace.v1.LogService/AppendStream";
/** The prefix of a message with this declared length. */
const claims = (length: number, flags = 0) => Uint8Array.of(flags, length >>> 24, length >>> 16, length >>> 8, length);
/** A request of exactly this size, with an unknown field and too many records. */
const ofSize = (bytes: number) => {
  const filled = new Uint8Array(bytes);
  filled.set([0xfa, 0x01, 0x80 | ((bytes - 5) & 0x7f), 0x80 | (((bytes - 5) >> 7) & 0x7f), (bytes - 5) >> 14]);
  return filled;
};

interface Case {
  readonly name: string;
  readonly request: RawRequest;
  readonly status?: number;
  readonly answer: RegExp;
}

const garbage = Uint8Array.of(0x0f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff);
const grpc = { "content-type": "application/grpc", te: "trailers" };
const web = { "content-type": "application/grpc-web+proto" };
const proto = { "content-type": "application/proto" };
const json = { "content-type": "application/json" };
const connectJson = { "content-type": "application/connect+json" };
const invalid = /(grpc-status[": ]+3\b|"code":"invalid_argument").*(details-bin|"details")/s;
const timedOut = /(grpc-status[": ]+4\b|"code":"deadline_exceeded").*(details-bin|"details")/s;
const exhausted = /(grpc-status[": ]+8\b|"code":"resource_exhausted").*(details-bin|"details")/s;
/** As gRPC's compression specification requires. */
const internal = /(grpc-status[": ]+13\b).*(details-bin|"details")/s;
const unimplemented = /(grpc-status[": ]+12\b|"code":"unimplemented")/s;

const cases: Case[] = [
  { name: "gRPC: garbage", request: { path: append, headers: grpc, body: envelope(garbage) }, answer: invalid },
  { name: "gRPC-Web: garbage", request: { path: append, headers: web, body: envelope(garbage) }, answer: invalid },
  { name: "Connect: garbage", request: { path: append, headers: proto, body: garbage }, answer: invalid, status: 400 },
  {
    name: "Connect: a name that is not UTF-8",
    request: { path: append, headers: proto, body: Uint8Array.of(0x12, 1, 0xff) },
    answer: invalid,
    status: 400,
  },
  {
    name: "gRPC: garbage for a tail",
    request: { path: tailPath, headers: grpc, body: envelope(garbage) },
    answer: invalid,
  },
  {
    name: "gRPC: garbage in a stream of appends",
    request: { path: appendStream, headers: grpc, body: envelope(garbage) },
    answer: invalid,
  },
  {
    name: "JSON: invalid JSON",
    request: { path: append, headers: json, body: Buffer.from("{nope") },
    answer: invalid,
    status: 400,
  },
  {
    name: "JSON: a count below 0",
    request: {
      path: "/tailrace.v1.LogService/Read",
      headers: json,
      body: Buffer.from('{"stream":"s","maxRecords":-1}'),
    },
    answer: invalid,
    status: 400,
  },
  {
    name: "JSON: a record dated 30 February",
    request: {
      path: append,
      headers: json,
      body: Buffer.from('{"stream":"s","records":[{"time":"2026-02-30T00:00:00Z"}]}'),
    },
    answer: /2026-02-30T00:00:00Z does not exist/,
    status: 400,
  },
  {
    name: "JSON: a stream of appends with a record time in hour 24",
    request: {
      path: appendStream,
      headers: connectJson,
      body: envelope(Buffer.from('{"stream":"s","records":[{"time":"2026-02-28T24:00:00Z"}]}')),
    },
    answer: /2026-02-28T24:00:00Z does not exist/,
  },
  {
    name: "JSON: a read from 29 February 2026, by GET",
    request: {
      path: `/tailrace.v1.LogService/Read?connect=v1&encoding=json&message=${encodeURIComponent(
        '{"stream":"s","start":{"appendTime":"2026-02-29T00:00:00+02:00"}}',
      )}`,
      method: "GET",
    },
    answer: /2026-02-29T00:00:00\+02:00 does not exist/,
    status: 400,
  },
  {
    name: "JSON: invalid JSON for a tail",
    request: { path: tailPath, headers: connectJson, body: envelope(Buffer.from("[")) },
    answer: invalid,
  },
  {
    name: "gRPC: no message",
    request: { path: append, headers: grpc, body: new Uint8Array(0) },
    answer: unimplemented,
  },
  { name: "gRPC: half a prefix", request: { path: append, headers: grpc, body: Uint8Array.of(0, 0) }, answer: invalid },
  {
    name: "gRPC: half a message",
    request: { path: append, headers: grpc, body: envelope(good).subarray(0, -1) },
    answer: invalid,
  },
  {
    name: "gRPC: two messages",
    request: { path: append, headers: grpc, body: Buffer.concat([envelope(good), envelope(good)]) },
    answer: unimplemented,
  },
  {
    name: "gRPC: marked as compressed, without an encoding",
    request: { path: append, headers: grpc, body: envelope(good, 1) },
    answer: internal,
  },
  {
    name: "gRPC: marked as compressed by identity",
    request: { path: append, headers: { ...grpc, "grpc-encoding": "identity" }, body: envelope(good, 1) },
    answer: internal,
  },
  {
    name: "gRPC-Web: marked as compressed, without an encoding",
    request: { path: append, headers: web, body: envelope(good, 1) },
    answer: internal,
  },
  {
    name: "gRPC: a tail's request marked as compressed, without an encoding",
    request: { path: tailPath, headers: grpc, body: envelope(good, 1) },
    answer: internal,
  },
  {
    name: "gRPC: an unknown compression",
    request: { path: append, headers: { ...grpc, "grpc-encoding": "snappy" }, body: envelope(good, 1) },
    answer: unimplemented,
  },
  {
    name: "gRPC: a message that claims 4 GiB",
    request: { path: append, headers: grpc, body: claims(2 ** 32 - 1), isOpen: true },
    answer: exhausted,
  },
  {
    name: "gRPC-Web: a message that claims 4 GiB",
    request: { path: append, headers: web, body: claims(2 ** 32 - 1), isOpen: true },
    answer: exhausted,
  },
  {
    name: "gRPC: a message in a stream that claims 4 GiB",
    request: { path: appendStream, headers: grpc, body: claims(2 ** 32 - 1), isOpen: true },
    answer: exhausted,
  },
  {
    name: "gRPC: a tail's request that claims 4 GiB",
    request: { path: tailPath, headers: grpc, body: claims(2 ** 32 - 1), isOpen: true },
    answer: exhausted,
  },
  {
    name: "Connect: a length that is too large",
    request: { path: append, headers: { ...proto, "content-length": String(2 ** 40) }, body: garbage, isOpen: true },
    answer: exhausted,
    status: 429,
  },
  {
    name: "gRPC: one byte too many",
    request: { path: append, headers: grpc, body: envelope(ofSize(requestMaxBytes + 1)) },
    answer: exhausted,
  },
  {
    name: "Connect: one byte too many",
    request: { path: append, headers: proto, body: ofSize(requestMaxBytes + 1) },
    answer: exhausted,
    status: 429,
  },
  {
    name: "gRPC: exactly at the limit",
    request: { path: append, headers: grpc, body: envelope(ofSize(requestMaxBytes)) },
    answer: invalid,
  },
  {
    name: "Connect: exactly at the limit",
    request: { path: append, headers: proto, body: ofSize(requestMaxBytes) },
    answer: invalid,
    status: 400,
  },
  {
    name: "gRPC with gzip: too large once decompressed",
    request: {
      path: append,
      headers: { ...grpc, "grpc-encoding": "gzip" },
      body: envelope(gzipSync(new Uint8Array(1 << 20)), 1),
    },
    answer: exhausted,
  },
  {
    name: "Connect with gzip: too large once decompressed",
    request: {
      path: append,
      headers: { ...proto, "content-encoding": "gzip" },
      body: gzipSync(new Uint8Array(1 << 20)),
    },
    answer: exhausted,
    status: 429,
  },
  {
    name: "gRPC with gzip: invalid gzip data",
    request: { path: append, headers: { ...grpc, "grpc-encoding": "gzip" }, body: envelope(garbage, 1) },
    answer: invalid,
  },
  {
    name: "gRPC: a body that never arrives",
    request: { path: append, headers: grpc, body: claims(100), isOpen: true },
    answer: timedOut,
  },
  {
    name: "gRPC-Web: a body that never arrives",
    request: { path: append, headers: web, body: claims(100), isOpen: true },
    answer: timedOut,
  },
  {
    name: "Connect: a body that never arrives",
    request: { path: append, headers: proto, isOpen: true },
    answer: timedOut,
    status: 504,
  },
  {
    name: "JSON: a body that never arrives",
    request: { path: append, headers: json, body: Buffer.from("{"), isOpen: true },
    answer: timedOut,
    status: 504,
  },
  {
    name: "a tail's request that never arrives",
    request: { path: tailPath, headers: grpc, body: claims(100), isOpen: true },
    answer: timedOut,
  },
  {
    name: "the content type of a form",
    request: {
      path: append,
      headers: { "content-type": "application/x-www-form-urlencoded" },
      body: Buffer.from("a=b"),
    },
    answer: /application\/json/,
    status: 415,
  },
  { name: "no content type", request: { path: append, body: good }, answer: /application\/json/, status: 415 },
  {
    name: "a stream's content type for a unary call",
    request: { path: append, headers: connectJson, body: envelope(good) },
    answer: /application\/json/,
    status: 415,
  },
  {
    name: "a unary call's content type for a stream",
    request: { path: tailPath, headers: json, body: Buffer.from("{}") },
    answer: /application\/connect\+json/,
    status: 415,
  },
  {
    name: "GET on an RPC with side effects",
    request: { path: `${append}?connect=v1&encoding=json&message={}`, method: "GET" },
    answer: /use POST.*"allow":"POST"/s,
    status: 405,
  },
  {
    name: "gRPC: an unknown method",
    request: { path: "/tailrace.v1.LogService/Nope", headers: grpc, body: envelope(good) },
    answer: unimplemented,
  },
  {
    name: "gRPC: an unknown service",
    request: { path: "/example.v1.Greeter/Greet", headers: grpc, body: envelope(new Uint8Array(0)) },
    answer: unimplemented,
  },
  {
    name: "gRPC-Web: an unknown method",
    request: { path: "/tailrace.v1.LogService/Nope", headers: web, body: envelope(good) },
    answer: unimplemented,
  },
  {
    name: "Connect: an unknown method",
    request: { path: "/tailrace.v1.LogService/Nope", headers: proto, body: good },
    answer: unimplemented,
    status: 404,
  },
  { name: "an unknown path", request: { path: "/nope", method: "GET" }, answer: /"code":"not_found"/, status: 404 },
  {
    name: "PUT on an RPC",
    request: { path: append, method: "PUT", headers: json, body: Buffer.from("{}") },
    answer: /"unimplemented".*"allow":"POST"/s,
    status: 405,
  },
  {
    name: "DELETE on an RPC",
    request: { path: append, method: "DELETE" },
    answer: /use POST.*"allow":"POST"/s,
    status: 405,
  },
  {
    name: "DELETE on an RPC that takes GET too, as gRPC",
    request: { path: "/tailrace.v1.LogService/Read", method: "DELETE", headers: grpc },
    answer: /"allow":"POST, GET"/,
    status: 405,
  },
  {
    name: "DELETE on records",
    request: { path: "/v1/streams/s/records", method: "DELETE" },
    answer: /"invalid_argument".*Add \?before=OFFSET/s,
    status: 400,
  },
  {
    name: "PATCH on records",
    request: { path: "/v1/streams/s/records", method: "PATCH", headers: json, body: Buffer.from("{}") },
    answer: /use GET, POST.*"allow":"GET, POST, PUT, DELETE"/s,
    status: 405,
  },
  {
    name: "POST on a stream",
    request: { path: "/v1/streams/s", headers: json, body: Buffer.from("{}") },
    answer: /"unimplemented".*end the path with \/records/s,
    status: 405,
  },
  {
    name: "POST on settings",
    request: { path: "/v1/streams/s/settings", headers: json, body: Buffer.from("{}") },
    answer: /use GET, PATCH.*"allow":"GET, PATCH"/s,
    status: 405,
  },
  {
    name: "a path with a backslash",
    request: { path: "/v1/streams/a\\b/records", headers: json, body: Buffer.from("{}") },
    answer: /"Invalid path: .*"fate":"FATE_NOTHING_WRITTEN"/s,
    status: 400,
  },
  {
    name: "POST on a page",
    request: { path: "/healthz", headers: json, body: Buffer.from("{}") },
    answer: /use GET.*"allow":"GET"/s,
    status: 405,
  },
];

describe("over HTTP/2", () => {
  for (const { name, request, answer, status = 200 } of cases)
    test(name, { timeout: 20_000 }, async () => {
      const begin = performance.now();
      const got = await rawRequest(node.url, request);
      assert.ok(performance.now() - begin < 6_000, "the response must arrive at once");
      assert.equal(got.status, status);
      assert.match(got.body.toString("latin1") + JSON.stringify(got.trailers) + JSON.stringify(got.headers), answer);
      if (request.path === append || request.path === appendStream) {
        assert.equal(detailIn(got)?.fate, Fate.NOTHING_WRITTEN, "it says that nothing was written");
      }
    });

  test("oversized headers fail only their own request", { timeout: 20_000 }, async () => {
    const session = http2.connect(node.url);
    session.on("error", () => {});
    const many = Object.fromEntries(Array.from({ length: 30 }, (_, at) => [`x-${at}`, "v".repeat(3 << 10)]));
    const rejected = new Promise<unknown>((resolve) => {
      const stream = session.request({ ":method": "GET", ":path": "/healthz", ...many });
      stream.on("response", (headers) => resolve(headers[":status"]));
      stream.on("error", resolve);
      stream.on("close", () => resolve("closed"));
      stream.end();
    });
    assert.notEqual(await rejected, 200);
    session.destroy();
    const token = { authorization: `Bearer ${"t".repeat(20 << 10)}`, ...grpc };
    const got = await rawRequest(node.url, { path: append, headers: token, body: envelope(good) });
    assert.equal(got.trailers["grpc-status"], "0");
  });
});

/** Writes to a new connection, and returns what arrives until it closes or matches `expected`. */
function rawBytes(parts: (string | number)[], expected: RegExp): Promise<string> {
  return new Promise((resolve) => {
    const socket = net.connect(node.port, "127.0.0.1");
    const chunks: Buffer[] = [];
    const done = () => {
      socket.destroy();
      resolve(Buffer.concat(chunks).toString("latin1"));
    };
    socket.on("data", (chunk: Buffer) => {
      chunks.push(chunk);
      if (expected.test(Buffer.concat(chunks).toString("latin1"))) done();
    });
    socket.on("error", done);
    socket.on("close", done);
    void (async () => {
      for (const part of parts) {
        if (typeof part === "number") await passed(part);
        else if (!socket.destroyed) socket.write(Buffer.from(part, "latin1"));
      }
    })();
  });
}

describe("over HTTP/1.1 and below", () => {
  const post = (headers: string, path = append) => `POST ${path} HTTP/1.1\r\nhost: x\r\n${headers}\r\n\r\n`;
  const rows: { name: string; parts: (string | number)[]; answer: RegExp }[] = [
    {
      name: "no HTTP at all",
      parts: ["hello\r\n\r\n"],
      answer: /^HTTP\/1.1 400 .*"The request is not valid HTTP\/1.1: /s,
    },
    {
      name: "TLS, which the port doesn't have",
      parts: ["\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"],
      answer: /^HTTP\/1.1 400 .*"This port has no TLS/s,
    },
    {
      name: "a header without end",
      parts: [`GET / HTTP/1.1\r\nx: ${"a".repeat(200 << 10)}\r\n\r\n`],
      answer: /^HTTP\/1.1 431 .*headersMaxBytes/s,
    },
    {
      name: "bytes one by one",
      parts: ["G", 20, "E", 20, "T", 20, " /healthz HTTP/1.1\r\n", 20, "host: x\r\nconnection: close\r\n\r\n"],
      answer: /^HTTP\/1.1 200 OK\r\n.*ok\n$/s,
    },
    { name: "no host", parts: ["GET /healthz HTTP/1.0\r\n\r\n"], answer: /^HTTP\/1.1 200 OK\r\n.*ok\n/s },
    {
      name: "no host, though the version requires one",
      parts: ["GET /healthz HTTP/1.1\r\nconnection: close\r\n\r\n"],
      answer: /^HTTP\/1.1 200 OK\r\n.*ok\n/s,
    },
    {
      name: "an unknown Expect header",
      parts: ["GET /healthz HTTP/1.1\r\nhost: x\r\nconnection: close\r\nexpect: gold\r\n\r\n"],
      answer: /^HTTP\/1.1 200 OK\r\n.*ok\n/s,
    },
    {
      name: "a request for a proxy",
      parts: ["CONNECT x:443 HTTP/1.1\r\nhost: x:443\r\n\r\n"],
      answer: /^HTTP\/1.1 405 .*"This port is not a proxy"/s,
    },
    {
      name: "a length that is too large",
      parts: [post("content-type: application/proto\r\ncontent-length: 99999999999")],
      answer: /^HTTP\/1.1 429 .*request_max_bytes/s,
    },
    {
      name: "a body without length that is too large",
      parts: [
        post("content-type: application/proto\r\ntransfer-encoding: chunked"),
        `11170\r\n${"x".repeat(70000)}\r\n`,
      ],
      answer: /^HTTP\/1.1 429 .*request_max_bytes/s,
    },
    {
      name: "a body that never arrives",
      parts: [post("content-type: application/proto\r\ncontent-length: 9"), "x"],
      answer: /^HTTP\/1.1 504 .*body_timeout_ms/s,
    },
    {
      name: "JSON that never arrives",
      parts: [post("content-type: application/json\r\ncontent-length: 9"), "{"],
      answer: /^HTTP\/1.1 504 .*body_timeout_ms/s,
    },
    {
      name: "a stream of requests",
      parts: [post("content-type: application/connect+json\r\ncontent-length: 0", appendStream)],
      answer: /^HTTP\/1.1 200 .*"code":"unimplemented","message":"Request streaming needs HTTP\/2"/s,
    },
    {
      name: "a REST body that is too large",
      parts: [post("content-type: text/plain\r\ncontent-length: 99999999", "/v1/streams/s/records")],
      answer: /^HTTP\/1.1 413 .*request_max_bytes/s,
    },
    {
      name: "a REST body that never arrives",
      parts: [post("content-type: text/plain\r\ncontent-length: 9", "/v1/streams/s/records"), "x"],
      answer: /^HTTP\/1.1 408 .*body_timeout_ms/s,
    },
    {
      name: "a path with a backslash",
      parts: ["GET /v1/streams/a\\b/records HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n"],
      answer: /^HTTP\/1.1 400 .*"Invalid path: /s,
    },
    {
      name: "an invalid host",
      parts: ["GET /healthz HTTP/1.1\r\nhost: a b\r\nconnection: close\r\n\r\n"],
      answer: /^HTTP\/1.1 400 .*"Invalid host: /s,
    },
  ];
  for (const { name, parts, answer } of rows)
    test(name, { timeout: 20_000 }, async () => assert.match(await rawBytes(parts, answer), answer));

  test("a response to an incomplete request closes the connection", { timeout: 20_000 }, async () => {
    const request = post("content-type: application/proto\r\ncontent-length: 99999999");
    assert.match(await rawBytes([request], /\r\n\r\n/), /\r\nconnection: close\r\n/i);
  });

  test("connections beyond the limit are closed, and counted", { timeout: 30_000 }, async () => {
    const sockets = Array.from({ length: 170 }, () => net.connect(node.port, "127.0.0.1").on("error", () => {}));
    const metric = async (name: string) =>
      Number(new RegExp(`^tailrace_${name} (\\d+)$`, "m").exec(await node.registry.metrics())?.[1]);
    await until(async () => (await metric("connections_refused_total")) >= 20);
    for (const socket of sockets) socket.destroy();
    await until(async () => (await metric("connections")) < 50);
  });
});

describe("many slow requests at once", () => {
  const part = Buffer.concat([claims(60_000), new Uint8Array(40_000)]);
  const ways = [
    { name: "gRPC", headers: grpc, body: part },
    { name: "gRPC-Web", headers: web, body: part },
    { name: "JSON", headers: json, body: Buffer.from(`{"stream":"${"s".repeat(40_000)}`) },
    {
      name: "REST",
      path: "/v1/streams/s/records",
      headers: { "content-type": "text/plain" },
      body: new Uint8Array(40_000),
    },
    { name: "AppendStream", path: appendStream, headers: grpc, body: part },
    { name: "AppendStream over Connect", path: appendStream, headers: connectJson, body: part },
  ];
  for (const { name, path = append, headers, body } of ways)
    test(`${name}: memory stays within the limit, and is released`, { timeout: 20_000 }, async () => {
      const own = await startTestNode({ settings: { requestBodiesMaxBytes: 100_000, bodyTimeoutMs: 1500 } });
      const ask = () => rawRequest(own.url, { path, headers, body, isOpen: true });
      const answers = await Promise.all([ask(), ask(), ask(), ask()]);
      const texts = answers.map((answer) => answer.body.toString("latin1") + JSON.stringify(answer.trailers));
      const rejected = texts.filter((one) => one.includes("request_bodies_max_bytes"));
      assert.deepEqual([rejected.length, texts.filter((one) => one.includes("body_timeout_ms")).length], [2, 2]);
      assert.equal((await rawCall(own.url, "LogService/Append", "application/grpc", good)).error, undefined);
      const large = await ask();
      assert.match(large.body.toString("latin1") + JSON.stringify(large.trailers), /body_timeout_ms/);
      await own.close();
    });
});

const fields = (path: string): [string, string][] => [
  [":method", "POST"],
  [":scheme", "http"],
  [":path", path],
  ["content-type", "application/grpc"],
];

test("a stream of requests may pause for any time between two messages", { timeout: 20_000 }, async () => {
  const client = new Http2Socket(node.url);
  const request = create(AppendStreamRequestSchema, { stream: "s", records: [{}] });
  const message = envelope(toBinary(AppendStreamRequestSchema, request));
  const send = (part: Uint8Array, flags = 0) => client.send(frame(FrameType.data, flags, 1, part));
  client.send(headers(1, fields(appendStream)));
  send(message.subarray(0, 7));
  await client.read();
  send(message.subarray(7));
  await until(() => (client.answers.get(1)?.bytes ?? 0) > 0);
  // More than `bodyTimeoutMs`.
  await passed(2_500);
  send(message, Flag.endStream);
  await until(() => client.ended.has(1));
  assert.equal(client.answers.get(1)?.fields["grpc-status"], "0");
  client.socket.destroy();
});

test("AppendStream calls that wait block no others, and are not rejected for lack of memory", {
  timeout: 60_000,
}, async () => {
  const own = await startTestNode({ settings: { requestBodiesMaxBytes: 4 << 20 } });
  const client = new Http2Socket(own.url);
  client.send(settings([4, 0]));
  const request = create(AppendStreamRequestSchema, { stream: "s", records: [{ value: new Uint8Array(1000) }] });
  const message = envelope(toBinary(AppendStreamRequestSchema, request));
  const unread = Array.from({ length: 20 }, (_, i) => 2 * i + 1);
  for (const streamId of unread) {
    client.send(headers(streamId, fields(appendStream)));
    for (let i = 0; i < 50; i++)
      client.send(frame(FrameType.data, 0, streamId, Buffer.concat(Array(10).fill(message))));
    await client.read();
  }
  client.send(headers(99, fields(append)), frame(FrameType.data, Flag.endStream, 99, envelope(good)));
  client.send(number(FrameType.windowUpdate, 99, 1000));
  await until(() => client.isClosed || client.ended.has(99));
  assert.equal(client.answers.get(99)?.fields["grpc-status"], "0", client.goAway);
  const records = Array.from({ length: 3 }, () => ({ value: new Uint8Array(600_000) }));
  const large = toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream: "s", records }));
  assert.equal((await rawCall(own.url, "LogService/Append", "application/grpc", large)).error, undefined);
  client.send(settings([4, 1 << 20]), number(FrameType.windowUpdate, 0, 16 << 20));
  client.send(...unread.map((streamId) => frame(FrameType.data, Flag.endStream, streamId, [])));
  await until(() => unread.every((streamId) => client.ended.has(streamId)));
  const failures = unread
    .map((streamId) => client.answers.get(streamId)?.fields)
    .filter((f) => f?.["grpc-status"] !== "0");
  assert.deepEqual(failures, []);
  client.socket.destroy();
  await own.close();
});

test("no call is left behind", { timeout: 20_000 }, async () => {
  await eventually(async () => {
    assert.match(await node.registry.metrics(), /^tailrace_open_calls 0$/m);
  });
});
