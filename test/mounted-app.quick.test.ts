/** The node's routes, mounted in another server. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as http from "node:http";
import * as http2 from "node:http2";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { getRequestListener } from "@hono/node-server";
import { Hono } from "hono";
import { mount } from "hono/mount";
import { pino } from "pino";
import { createNode, type NodeOptions } from "../src/node.ts";
import { LogService } from "../src/wire/gen/tailrace/v1/log_pb.ts";
import { smallLog, temporaryFolder } from "./support/data-folder.ts";

const start = (more: Partial<NodeOptions> = {}) =>
  createNode({ dataFolder: temporaryFolder(), log: smallLog, logger: pino({ level: "silent" }), ...more });
const node = await start();
const server = http.createServer(getRequestListener(node.app.fetch));
await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
const address = server.address();
const mounted = `http://127.0.0.1:${typeof address === "object" ? address?.port : ""}`;
after(async () => {
  server.close();
  await node.close();
});

const text = (body: string) => ({ method: "POST", headers: { "content-type": "text/plain" }, body });
const json = (message: object) => ({
  method: "POST",
  headers: { "content-type": "application/json" },
  body: JSON.stringify(message),
});

test("a server of @hono/node-server serves REST and RPCs", async () => {
  const appended = await fetch(`${mounted}/v1/streams/a/records`, text("first"));
  assert.equal(appended.status, 200, await appended.text());
  const records = [{ value: btoa("second") }];
  const called = await fetch(`${mounted}/tailrace.v1.LogService/Append`, json({ stream: "a", records }));
  assert.equal(called.status, 200, await called.text());
  const read = await fetch(`${mounted}/v1/streams/a/records`, { headers: { accept: "text/plain" } });
  assert.equal(await read.text(), "first\nsecond\n");
  assert.equal((await fetch(`${mounted}/v1/streams/missing/records`)).status, 404);
});

const plain = { headers: { accept: "text/plain" } };

/** Hono as a host server loads it if its version differs from the node's. */
async function otherCopyOfHono(): Promise<typeof Hono> {
  const folder = path.join(temporaryFolder(), "hono");
  const filter = (file: string) => !/\.d\.ts$|dist.(adapter|jsx|middleware)$/.test(file);
  fs.cpSync(fileURLToPath(new URL("../node_modules/hono", import.meta.url)), folder, { recursive: true, filter });
  return (await import(path.join(folder, "dist", "index.js"))).Hono;
}
const OtherHono = await otherCopyOfHono();

const mounts = {
  "at the root": { prefix: "", app: new Hono().route("/", node.app) },
  "below a prefix": { prefix: "/a/log", app: new Hono().basePath("/a").route("/log", node.app) },
  "below a parameter": { prefix: "/caf%C3%A9/log", app: new Hono().route("/:shop/log", node.app) },
  "in another copy of Hono": { prefix: "/log", app: new OtherHono().route("/log", node.app) },
  "as a function": { prefix: "/log", app: new Hono().all("/log/*", mount(node.app.fetch)) },
};
for (const [name, { prefix, app }] of Object.entries(mounts)) {
  test(`mounted ${name}, it serves REST and RPCs in any server`, async () => {
    const stream = `s/${name.replaceAll(" ", "-")}`;
    const records = `${prefix}/v1/streams/${stream}/records`;
    assert.equal((await app.request(records, text("first"))).status, 200);
    const append = json({ stream, records: [{ value: btoa("second") }] });
    assert.equal((await app.request(`${prefix}/tailrace.v1.LogService/Append`, append)).status, 200);
    assert.equal(await (await app.request(`${records}?from=1`, plain)).text(), "second\n");
    assert.equal((await app.request(`${prefix}/readyz`, { method: "HEAD" })).status, 200);
  });
}

test("the other server's middleware runs around REST and RPCs", async () => {
  const app = new Hono().use(async (c, next) => {
    await next();
    c.header("x-seen", String(c.res.status));
  });
  app.route("/", node.app);
  assert.equal((await app.request("/healthz")).headers.get("x-seen"), "200");
  const called = await app.request("/tailrace.v1.LogService/Read", json({ stream: "missing" }));
  assert.equal(called.headers.get("x-seen"), "404");
});

test("gRPC and AppendStream work below a prefix in a server of node:http2", async () => {
  const server = http2.createServer(getRequestListener(mounts["below a prefix"].app.fetch));
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const baseUrl = `http://127.0.0.1:${(server.address() as AddressInfo).port}/a/log`;
  const sessionManager = new Http2SessionManager(baseUrl);
  const client = createClient(LogService, createGrpcTransport({ baseUrl, sessionManager }));
  const append = { stream: "grpc", records: [{ value: new TextEncoder().encode("one") }] };
  await client.append(append);
  async function* requests() {
    yield append;
  }
  for await (const _ of client.appendStream(requests()));
  sessionManager.abort();
  server.close();
  assert.equal(await (await node.app.request("/v1/streams/grpc/records", plain)).text(), "one\none\n");
});

test("a server without trailers rejects gRPC, and says what works", async () => {
  const init = { method: "POST", headers: { "content-type": "application/grpc" }, body: new Uint8Array(5) };
  const { headers } = await node.app.request("/tailrace.v1.LogService/Append", init);
  assert.equal(headers.get("grpc-status"), "12");
  assert.match(headers.get("grpc-message") ?? "", /gRPC needs trailers/);
});

test("a client that reads nothing of a long response is disconnected", async () => {
  const strict = await start({ limits: { answerStallMaxMs: 1 } });
  await strict.app.request("/v1/streams/a/records", text("x".repeat(500_000)));
  const answer = await strict.app.request("/tailrace.v1.LogService/Read", json({ stream: "a" }));
  await strict.close();
  await assert.rejects(answer.text(), /aborted the response/);
});

test("without a port, pages of other origins are rejected", async () => {
  const from = async (origin: string) =>
    (await node.app.request("http://shop.example/v1/streams", { headers: { origin } })).status;
  assert.deepEqual([await from("http://shop.example"), await from("http://other.example")], [200, 403]);
});

test("options that need a port are rejected without one", async () => {
  await assert.rejects(start({ tls: { cert: "a.crt", key: "a.key" } }), /tls requires the option listen/);
});

test("a node of a cluster needs no port for clients, if its URL is configured", { timeout: 60_000 }, async () => {
  const peerListen = { host: "127.0.0.1", port: 0 };
  const cluster = { peerListen, seeds: [], bootstrapExpect: 1, region: "a", role: "voter", votersWanted: 1 } as const;
  await assert.rejects(start({ cluster }), /has no API port/);
  const member = await start({ cluster: { ...cluster, advertiseApi: "http://127.0.0.1:1/log" } });
  await member.ready;
  assert.equal((await member.app.request("/v1/streams/a/records", text("first"))).status, 200);
  assert.match(await (await member.app.request("/v1/cluster")).text(), /127\.0\.0\.1:1\/log/);
  await member.close();
});

test("a second node in the process has its own streams, and closes independently", async () => {
  const other = await start({ listen: { host: "127.0.0.1", port: 0 } });
  assert.equal((await fetch(`${other.url}/v1/streams/other/records`, text("first"))).status, 200);
  assert.equal((await other.app.request("/v1/streams/other/records")).status, 200);
  await other[Symbol.asyncDispose]();
  assert.equal((await other.app.request("/v1/streams/other/records")).status, 503);
  assert.equal((await node.app.request("/v1/streams/other/records")).status, 404);
  assert.deepEqual([node.url, node.addresses], ["", []]);
});

test("any other server streams a body of several batches", async () => {
  const request = new Request("http://localhost/v1/streams/c/records?split=lines", text("x\n".repeat(10_001)));
  assert.match(await (await node.app.fetch(request)).text(), /"recordCount":"10001"/);
});
