/** The client against scripted servers on loopback, in virtual time. test/push/outbound.test.ts covers TLS. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as net from "node:net";
import { afterEach, test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { assertRejectsWith } from "../../../test/support/rejection.ts";
import { unless } from "../../../test/support/skip.ts";
import { until } from "../../../test/support/until.ts";
import { readIpRange } from "../../base/ip-address.ts";
import { version } from "../../base/version.ts";
import { systemHost } from "../../host/host.ts";
import type { Post } from "../types.ts";
import { discardMaxMs, idleMaxMs } from "./connection.ts";
import type { DestinationOptions } from "./destinations.ts";
import { connectMaxMs } from "./dial.ts";
import { checkMaxMs, checksMax, GuardedOutbound } from "./outbound.ts";
import { sparePerOriginMax } from "./pool.ts";

const timeoutMs = 20_000;
const noContent = "HTTP/1.1 204 No Content\r\n\r\n";
const acknowledged = { kind: "response", status: 204, retryAfterMs: undefined };
const isLinux = unless(process.platform === "linux", "only Linux has several loopback addresses");

const opened: (() => void)[] = [];
afterEach(() => {
  for (const close of opened.splice(0)) close();
});

/** Calls `respond` at the end of each request, whose body must end with "}". */
async function serve(respond: (socket: net.Socket, count: number) => void = (socket) => socket.write(noContent)) {
  const sockets = new Set<net.Socket>();
  const seen = { text: "", requests: 0, connections: 0 };
  const server = net.createServer((socket) => {
    seen.connections++;
    sockets.add(socket);
    socket.on("error", () => {}).on("close", () => sockets.delete(socket));
    socket.on("data", (data) => {
      seen.text += data;
      if (String(data).endsWith("}")) respond(socket, ++seen.requests);
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const close = () => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  opened.push(close);
  const { port } = server.address() as net.AddressInfo;
  const allClosed = () => until(() => seen.connections > 0 && sockets.size === 0);
  return { port, url: `http://hook.test:${port}/`, seen, sockets, close, allClosed };
}

function client(options: Partial<DestinationOptions> = {}) {
  const clock = new ManualClock(Date.UTC(2030, 0, 1) * 1000);
  const outbound = new GuardedOutbound({
    sockets: systemHost.network,
    clock,
    allowed: [readIpRange("127.0.0.0/8")],
    resolve: async () => ["127.0.0.1"],
    nodes: () => ({ hosts: [], ports: [] }),
    nodeId: () => "n1",
    ...options,
  });
  opened.push(() => outbound.close());
  const post = (url: string, more: Partial<Post> = {}) =>
    outbound.post({ url, headers: {}, body: Buffer.from("{}"), deadlineMs: clock.monotonicMs() + timeoutMs, ...more });
  return { clock, outbound, post };
}

test("a request has the URL's host, path and credentials, and the given headers", async () => {
  const { port, seen } = await serve();
  const { post } = client();
  const url = `http://ana:p%40ss%@Hook.test:${port}/a b/é?x=1#part`;
  assert.deepEqual(await post(url, { headers: { "X-Key": "1" } }), acknowledged);
  assert.deepEqual(seen.text.split("\r\n"), [
    ...["POST /a%20b/%C3%A9?x=1 HTTP/1.1", `host: hook.test:${port}`, "content-length: 2", "X-Key: 1"],
    ...[`user-agent: tailrace/${version}`, `authorization: Basic ${btoa("ana:p@ss%")}`, "", "{}"],
  ]);
  seen.text = "";
  await post(url, { headers: { Authorization: "Bearer a", "User-Agent": "mine" } });
  assert.deepEqual(seen.text.match(/^(authorization|user-agent).*/gim), [
    "Authorization: Bearer a",
    "User-Agent: mine",
  ]);
});

test("a header with a line break is never sent", async () => {
  const { url, seen } = await serve();
  const outcome = await client().post(url, { headers: { a: "b\r\nhost: c" } });
  assert.deepEqual([outcome, seen.connections], [{ kind: "unreachable", why: "a header is invalid" }, 0]);
});

test("the client connects to the address that it checked, without a second lookup", isLinux, async () => {
  const { url, seen } = await serve();
  const answers = [["127.0.0.1"], ["127.0.0.2"]];
  const { post, clock } = client({ allowed: [readIpRange("127.0.0.1")], resolve: async () => answers.shift() ?? [] });
  assert.deepEqual([await post(url), answers.length], [acknowledged, 1]);
  await clock.pass(10_000);
  const why = 'an address of hook.test is not public, and is not in the --push-allow of node "n1"';
  assert.deepEqual([await post(url), seen.requests], [{ kind: "unreachable", why }, 1]);
});

test("an idle connection is not used after the name has moved to another address", isLinux, async () => {
  const { url } = await serve();
  const answers = [["127.0.0.1"], ["127.0.0.2"]];
  const { post, clock } = client({ resolve: async () => answers.shift() ?? [] });
  await post(url);
  await clock.pass(10_000);
  assert.deepEqual(await post(url), { kind: "unreachable", why: "the connection was refused" });
});

test("the next address is tried at once if one doesn't connect", isLinux, async () => {
  const { url } = await serve();
  const allowed = ["127.0.0.0/8", "::1"].map(readIpRange);
  const { post } = client({ allowed, resolve: async () => ["::1", "127.0.0.2", "127.0.0.1"] });
  assert.deepEqual(await post(url), acknowledged);
});

test("a name that the resolver doesn't know, or doesn't answer for, is unreachable", async () => {
  const { url, seen } = await serve();
  const unknown = client({ resolve: () => Promise.reject(new Error("no such name")) });
  assert.deepEqual(await unknown.post(url), { kind: "unreachable", why: "no such name" });
  const { post, clock } = client({ resolve: () => new Promise(() => {}) });
  const outcome = post(url);
  await clock.pass(timeoutMs);
  const why = "the timeout passed before the host name was resolved";
  assert.deepEqual([await outcome, seen.connections], [{ kind: "unreachable", why }, 0]);
});

test("a TLS handshake that never ends is unreachable", async () => {
  const { port, seen, allClosed } = await serve(() => {});
  const { post, clock } = client();
  const outcome = post(`https://hook.test:${port}`);
  await until(() => seen.connections === 1);
  await clock.pass(connectMaxMs);
  assert.deepEqual(await outcome, { kind: "unreachable", why: "no connection was made within 10 s" });
  await allClosed();
});

test("a request that gets no response is aborted at its deadline", async () => {
  const { url, seen, allClosed } = await serve(() => {});
  const { post, clock } = client();
  const outcome = post(url);
  await until(() => seen.requests === 1);
  await clock.pass(timeoutMs);
  assert.deepEqual(await outcome, { kind: "unanswered", why: "the timeout passed without a response" });
  await allClosed();
});

test("a process that was paused past the deadline writes nothing, even before its timers run", async () => {
  for (const earlierRequests of [0, 1]) {
    const { url, seen, allClosed } = await serve();
    const { post, clock } = client();
    if (earlierRequests > 0) await post(url);
    const outcome = post(url, { deadlineMs: 1_000 });
    clock.take(1_000);
    assert.deepEqual(await outcome, { kind: "unreachable", why: "the timeout passed before the request was sent" });
    await allClosed();
    assert.equal(seen.requests, earlierRequests);
  }
});

test("a process that was paused within a large body doesn't finish it after the deadline", async () => {
  const { url, seen, sockets, allClosed } = await serve();
  const { post, clock } = client();
  await post(url);
  for (const socket of sockets) socket.once("data", () => clock.take(timeoutMs));
  const outcome = await post(url, { body: Buffer.from("}".padStart(32 << 20)) });
  await allClosed();
  assert.deepEqual([outcome.kind, seen.requests], ["unanswered", 1]);
});

test("a response before the end of the request counts, and ends the connection", async () => {
  const { url, sockets, allClosed } = await serve();
  const { post } = client();
  await post(url);
  for (const socket of sockets) socket.once("data", () => socket.write("HTTP/1.1 413 \r\ncontent-length: 0\r\n\r\n"));
  assert.deepEqual(await post(url, { body: Buffer.alloc(32 << 20) }), { ...acknowledged, status: 413 });
  await allClosed();
});

test("a connection is reused until it has been idle for too long", async () => {
  const { url, seen, allClosed } = await serve();
  const { post, clock } = client();
  for (let i = 0; i < 3; i++) {
    await clock.pass(idleMaxMs - 1);
    assert.deepEqual(await post(url), acknowledged);
  }
  assert.equal(seen.connections, 1);
  await clock.pass(idleMaxMs);
  await allClosed();
});

test("a reused connection that the server closes is retried once, and a new one is not", async () => {
  const { url, seen } = await serve((socket, count) =>
    [1, 3].includes(count) ? socket.write(noContent) : socket.end(),
  );
  const { post } = client();
  assert.deepEqual([await post(url), await post(url), seen.connections], [acknowledged, acknowledged, 2]);
  const closed = { kind: "unanswered", why: "the endpoint closed the connection without a response" };
  assert.deepEqual([await post(url), seen.requests], [closed, 5]);
  assert.deepEqual([await post(url), seen.requests], [closed, 6]);
});

test("a request that crashes the endpoint is unanswered, although its retry is refused", async () => {
  const server = await serve((socket, count) => (count === 1 ? socket.write(noContent) : server.close()));
  const { post } = client();
  await post(server.url);
  assert.equal((await post(server.url)).kind, "unanswered");
});

test("a slow body delays no outcome, and holds a limited number of connections for a limited time", async () => {
  const { url, sockets, allClosed } = await serve((socket) =>
    socket.write("HTTP/1.1 200 \r\ncontent-length: 9\r\n\r\n"),
  );
  const { post, clock } = client();
  for (let i = 0; i < sparePerOriginMax + 5; i++) assert.deepEqual(await post(url), { ...acknowledged, status: 200 });
  await until(() => sockets.size === sparePerOriginMax);
  await clock.pass(discardMaxMs);
  await allClosed();
});

test("Retry-After is read as seconds and as a date", async () => {
  const waits = new Map([
    ["120", 120_000],
    ["Tue, 01 Jan 2030 00:01:00 GMT", 60_000],
    ["Mon, 31 Dec 2029 00:00:00 GMT", 0],
    ["soon", undefined],
  ]);
  for (const [text, retryAfterMs] of waits) {
    const { url } = await serve((socket) => socket.end(`HTTP/1.1 429 \r\nRetry-After: ${text}\r\n\r\n`));
    assert.deepEqual(await client().post(url), { kind: "response", status: 429, retryAfterMs });
  }
});

test("close() ends open requests and idle connections, and rejects later requests", async () => {
  const { url, seen, allClosed } = await serve((socket, count) => count > 1 && socket.write(noContent));
  const { post, outbound } = client();
  const open = post(url);
  await until(() => seen.requests === 1);
  await post(url);
  outbound.close();
  const why = "the node is stopping";
  assert.deepEqual(await open, { kind: "unanswered", why });
  assert.deepEqual(await post(url), { kind: "unreachable", why });
  await allClosed();
});

test("check() rejects a URL that the node would never call, and quotes only its host", async () => {
  const { outbound } = client({ allowed: [] });
  const cases = {
    "hook.test/hunter2": /must begin with https/,
    "ftp://hook.test/hunter2": /must begin with https/,
    "https://a:hunter2@hook.test:99999": /invalid host or port/,
    "https://hook.test:0/hunter2": /port 0/,
    [`https://hook.test/${"hunter2".repeat(2_000)}`]: /limit of 8192/,
    "https://a:hunter2@hook.test/hunter2?hunter2": /an address of hook.test is not public/,
  };
  for (const [url, message] of Object.entries(cases)) {
    await assertRejectsWith(outbound.check(url), { reason: "invalid_field", message });
    await assert.rejects(outbound.check(url), (error: Error) => !error.message.includes("hunter2"));
  }
});

test("check() passes a name that can't be resolved now", async () => {
  await client({ resolve: () => Promise.reject(new Error("no such name")) }).outbound.check("https://hook.test");
  const { outbound, clock } = client({ resolve: () => new Promise(() => {}) });
  await Promise.all([outbound.check("https://hook.test"), clock.pass(checkMaxMs)]);
});

test("a cancelled request ends at once, and closes its connection", async () => {
  const cancelling = new AbortController();
  const { url, allClosed } = await serve(() => cancelling.abort());
  assert.equal((await client().post(url, { signal: cancelling.signal })).kind, "unanswered");
  await allClosed();
});

test("checks of slow names start a limited number of lookups", async () => {
  let lookups = 0;
  const { outbound, clock } = client({ resolve: () => new Promise(() => lookups++) });
  const checks = Array.from({ length: 2 * checksMax }, (_, at) => outbound.check(`https://hook${at}.test/`));
  await Promise.all([...checks, clock.pass(checkMaxMs)]);
  assert.equal(lookups, checksMax);
});
