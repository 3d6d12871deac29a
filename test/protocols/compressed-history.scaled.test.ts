/** History travels compressed through each front, and live records don't. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import * as http from "node:http";
import { createServer as createHttp2Server } from "node:http2";
import * as net from "node:net";
import * as path from "node:path";
import { pipeline } from "node:stream";
import { after, before, describe, test } from "node:test";
import { promisify } from "node:util";
import { gunzipSync, gzipSync } from "node:zlib";
import { create, toBinary } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { grpc } from "../../src/client/grpc.ts";
import { http2 } from "../../src/client/http2.ts";
import { connect, text } from "../../src/client/index.ts";
import { createFetchTransport, decompressedMaxBytes } from "../../src/client/transport/fetch-transport.ts";
import { Feeds } from "../../src/server/service/feeds.ts";
import { LogService, ReadRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { listen } from "../support/faulty-link.ts";
import { JsonRpcs } from "../support/fork-cases.ts";
import { isLong } from "../support/long.ts";
import { useManyStreams } from "../support/many-streams.ts";
import { watchCalls } from "../support/method-calls.ts";
import { hasNginx, runNginx } from "../support/nginx.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, programsOf, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { bundleWorker, startWorker } from "../support/workerd.ts";
import { readAnswer } from "../transport/support/http1.ts";
import { offsetOf } from "./durable-streams/requests.ts";
import { envelope, type RawRequest, rawRequest } from "./support/raw-call.ts";
import { startRealNode } from "./support/real-node.ts";

const options = { timeout: 120_000 };
const folder = temporaryFolder();
const reader = "test/protocols/support/history-reader.ts";
const counter = "test/protocols/support/compression-iterations.ts";
const gzip = { "accept-encoding": "gzip" };
const json = { "content-type": "application/json" };
/** Two reads' worth. */
const rows = Array.from({ length: 2_500 }, (_, n) => JSON.stringify({ row: n % 501, n, text: "cell ".repeat(100) }));
const table = `[${rows}]`;
const snapshot = Buffer.from(`[${rows.slice(-750)}]`);
const catchUp = "/v1/stream/table?offset=-1";
const durableReads = [catchUp, `/v1/stream/table?offset=${offsetOf(2_400)}`, `${catchUp}&live=long-poll`];

async function write(url: string, method: string, stream: string, values: readonly string[]): Promise<void> {
  const response = await fetch(`${url}/v1/stream/${stream}`, { method, headers: json, body: `[${values}]` });
  assert.ok(response.ok, await response.text());
}

async function fill(url: string): Promise<void> {
  for (let at = 0; at < rows.length; at += 500) await write(url, "POST", "table", rows.slice(at, at + 500));
  const client = connect(url, { picker: "configured" });
  await client.services.streams.setSnapshot({ name: "table", offset: BigInt(rows.length), value: snapshot });
  await client.close();
}

function get(path: string): RawRequest {
  return { method: "GET", path };
}

function rpc(type: string, request: { stream: string; waitMs?: number; maxRecords?: number }): RawRequest {
  const message = type.endsWith("json")
    ? Buffer.from(JSON.stringify(request))
    : toBinary(ReadRequestSchema, create(ReadRequestSchema, request));
  const headers = { "content-type": `application/${type}`, te: "trailers", "grpc-accept-encoding": "gzip" };
  return { path: "/tailrace.v1.LogService/Read", headers, body: type.startsWith("grpc") ? envelope(message) : message };
}

function send(url: string, request: RawRequest, headers = {}) {
  return rawRequest(url, { ...request, headers: { ...request.headers, ...headers } });
}

async function assertFrontsCompress(url: string): Promise<void> {
  const read = { stream: "table", maxRecords: 200 };
  const gets = [...durableReads, "/v1/streams/table/records?format=ndjson", "/v1/snapshots/table"].map(get);
  for (const request of [
    ...gets,
    ...["proto", "json", "grpc", "grpc+json", "grpc-web"].map((type) => rpc(type, read)),
  ]) {
    const name = `${request.path} ${request.headers?.["content-type"]}`;
    const [plain, { headers, body }] = [await send(url, request), await send(url, request, gzip)];
    assert.equal(headers["content-encoding"] ?? headers["grpc-encoding"], "gzip", name);
    assert.ok(body.length < plain.body.length / 10, name);
    const prefixBytes = headers["grpc-encoding"] ? 5 : 0;
    const [actual, expected] = [gunzipSync(body.subarray(prefixBytes)), plain.body.subarray(prefixBytes)];
    // The length and the last fields of a ReadResponse depend on the node's lag.
    const range = request.method === "GET" ? [] : [5, expected.length - 200];
    assert.ok(actual.subarray(...range).equals(expected.subarray(...range)), name);
  }
}

/** The bytes that the node sends while `use` calls it through a proxy. */
async function bytesSent(url: string, use: (proxyUrl: string) => Promise<void>): Promise<number> {
  let bytes = 0;
  const proxy = net.createServer((client) => {
    const node = net.connect(Number(new URL(url).port), "127.0.0.1");
    pipeline(client, node, client, () => {});
    node.on("data", ({ length }) => {
      bytes += length;
    });
  });
  await use(await listen(proxy)).finally(() => proxy.close());
  return bytes;
}

before(() => {
  compileForNode(reader);
  if (!isLong) return;
  compileForNode();
  compileForNode(counter);
}, options);
after(removeCompiled);

for (const { runtime, program } of runtimePrograms.filter(({ runtime }) => isLong || runtime === "bun"))
  describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
    let node: NodeProcess;
    before(async () => {
      node = await startNode({ data: path.join(folder, runtime), program });
      await write(node.url, "PUT", "table", []);
      await fill(node.url);
    }, options);
    after(() => node.end("SIGTERM"));

    test("each front compresses only for readers that accept it", options, () => assertFrontsCompress(node.url));

    test("a long catch-up arrives by HTTP/1.1, and has a length in HTTP/1.0", options, async () => {
      assert.ok((await (await fetch(node.url + catchUp)).text()) === table);
      const { headers, body } = await readAnswer(node.url, { version: "1.0", path: catchUp, headers: gzip });
      assert.equal(headers.get("content-length"), String(body.length));
      assert.ok(gunzipSync(body).toString() === table);
    });

    test("the event loop runs during a compression", options, async () => {
      const [command = "", ...args] = programsOf(counter).find((each) => each.runtime === runtime)?.program ?? [];
      const { stdout } = await promisify(execFile)(command, args);
      assert.ok(Number(stdout) > 20, `${stdout} iterations`);
    });
  });

describe("through a node without a copy", () => {
  let cluster: Cluster;
  let url: string;
  before(async () => {
    cluster = await startCluster({ nodes: ["a", "b", "c"] });
    await useManyStreams(cluster.urls);
    const rpcs = new JsonRpcs(() => cluster.node("a").url);
    await rpcs.create("table", [], { replicationFactor: 1, contentType: "application/json" });
    const { voters } = (await rpcs.get("table")).stream.replicas;
    url = cluster.node(voters.includes("a") ? "b" : "a").url;
    await fill(url);
  }, options);
  after(() => cluster.close());

  test("each front compresses", options, () => assertFrontsCompress(url));

  for (const { runtime, program } of programsOf(reader).filter(({ runtime }) => runtime !== "deno" || hasDeno))
    test(`the client on ${runtime} gets history and snapshots compressed through each transport`, options, async () => {
      const [command = "", ...args] = program;
      const hash = createHash("sha256").update(rows.join("")).update(snapshot).digest("hex");
      const bytes = await bytesSent(url, async (proxyUrl) => {
        const { stdout } = await promisify(execFile)(command, [...args, proxyUrl, String(rows.length)]);
        assert.equal(stdout, `${hash}\n`.repeat(3));
      });
      assert.ok(bytes < snapshot.length, `${bytes} bytes`);
    });

  test("a read and a fold can opt out, with each transport", options, async () => {
    const bytes = await bytesSent(url, async (proxyUrl) => {
      for (const http of [undefined, http2(), grpc()]) {
        await using client = connect(proxyUrl, { http, picker: "configured" });
        for await (const _ of client.stream("table").read({ compress: false, follow: true, to: rows.length }));
        await client
          .stream("table")
          .fold({ initial: "", apply() {}, codec: text, compress: false })
          .next();
      }
    });
    assert.ok(bytes > 3 * (table.length + snapshot.length), `${bytes} bytes`);
  });

  test("a compressed response has a weak tag, and either tag validates either form", options, async () => {
    for (const request of [...durableReads, "/v1/snapshots/table"].map(get)) {
      const [plain, zipped] = [await send(url, request), await send(url, request, gzip)];
      assert.equal(zipped.headers.etag, `W/${plain.headers.etag?.replace("W/", "")}`);
      for (const [own, other, accepted] of [
        [plain, zipped, {}],
        [zipped, plain, gzip],
      ] as const) {
        const { status, headers } = await send(url, request, { ...accepted, "if-none-match": other.headers.etag });
        assert.deepEqual([status, headers.etag, headers.vary], [304, own.headers.etag, own.headers.vary]);
        assert.deepEqual(headers.vary?.split(", ").sort(), ["Accept-Encoding", "Origin"]);
      }
    }
  });

  test("nginx caches each form for its readers", {
    ...options,
    ...unless(hasNginx, "nginx is not installed"),
  }, async (t) => {
    const cache = await runNginx(
      (port) => `proxy_cache_path "${folder}/cache" keys_zone=reads:1m;
        server {
          listen 127.0.0.1:${port};
          location / { proxy_pass ${url}; proxy_cache reads; add_header cache $upstream_cache_status; }
        }`,
    );
    t.after(() => cache.close());
    const seen: string[] = [];
    for (const accepted of [gzip, {}, gzip, {}]) {
      const { headers } = await readAnswer(cache.url, { path: `${catchUp}&live=long-poll`, headers: accepted });
      seen.push(`${headers.get("cache")} ${headers.get("content-encoding") ?? "plain"}`);
    }
    assert.deepEqual(seen, ["MISS gzip", "MISS plain", "HIT gzip", "HIT plain"]);
  });

  test("the client in workerd reads compressed", options, async (t) => {
    const script = bundleWorker(new URL("support/history-worker.ts", import.meta.url));
    const bytes = await bytesSent(url, async (proxyUrl) => {
      const worker = await startWorker({ folder, script, env: { url: proxyUrl } });
      t.after(() => worker.end("SIGKILL"));
      assert.ok((await (await fetch(worker.url)).text()) === rows.join(""));
    });
    assert.ok(bytes < table.length / 10, `${bytes} bytes`);
  });
});

test("records that a reader has waited for are not compressed", options, async (t) => {
  const node = await startRealNode();
  t.after(() => node.close());
  const { url } = node;
  await write(url, "PUT", "live", []);
  const polls = [
    get("/v1/stream/live?offset=-1&live=long-poll"),
    get("/v1/streams/live/records?wait_ms=30000"),
    ...["proto", "json"].map((type) => rpc(type, { stream: "live", waitMs: 30_000 })),
  ];
  let waiting = 0;
  const stop = watchCalls(Feeds.prototype, "join", () => waiting++);
  const responses = Promise.all(polls.map((poll) => send(url, poll, gzip)));
  await until(() => waiting === polls.length).finally(stop);
  await write(url, "POST", "live", rows.slice(0, 100));
  for (const { headers, body } of await responses)
    assert.deepEqual([headers["content-encoding"], body.length > 50_000], [undefined, true]);
});

test("the client stops decompressing at its limit", options, async (t) => {
  const body = gzipSync(Buffer.alloc(decompressedMaxBytes + 1), { level: 1 });
  const headers = { "content-type": "application/proto", "content-encoding": "gzip", "content-length": body.length };
  for (const [server, transport] of [
    [http.createServer((_, response) => response.writeHead(200, headers).end(body)), undefined],
    [createHttp2Server((_, response) => response.writeHead(200, headers).end(body)), http2()],
  ] as const) {
    t.after(() => void server.close());
    const baseUrl = await listen(server);
    const log = createClient(
      LogService,
      transport?.transportTo(baseUrl, undefined) ?? createFetchTransport({ baseUrl }),
    );
    await assert.rejects(log.read({ stream: "table" }), new RegExp(`larger than ${decompressedMaxBytes} bytes`));
  }
});
