/** Server-Sent Events, as a program sees them. test/browser/events.test.ts uses a real EventSource. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { Hono } from "hono";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { appendLines, EventReader, restCall, withoutDigests } from "../support/events.ts";
import { Metrics } from "../support/metrics.ts";
import { startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { ask, Credentials, startSecuredNode } from "./support/secured-node.ts";
import { startTestNode } from "./support/test-node.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const node = await startNode({ data: path.join(folder, "data"), args: ["--tail-max-streams", "3"] });
after(() => node.end("SIGKILL"));
const { url } = node;
const follow = (stream: string, query = "", lastId?: string) =>
  EventReader.open(
    `${url}/v1/streams/${stream}/records${query}`,
    lastId === undefined ? {} : { "last-event-id": lastId },
  );

test("stored records come first, then new ones, each with its id", { timeout }, async () => {
  const id = await appendLines(url, "plain", "a", "b");
  const reader = await follow("plain");
  await appendLines(url, "plain", "c");
  const messages = await reader.next("message", 3);
  assert.deepEqual(
    messages.map(({ id, data }) => [id.replace(/\.[0-9a-f]{16}$/, ".DIGEST"), data.stream, data.offset, data.value]),
    ["a", "b", "c"].map((value, at) => [`${at}@${id}.DIGEST`, "plain", String(at), value]),
  );
  const headers = ["content-type", "cache-control"].map((name) => reader.response.headers.get(name));
  assert.deepEqual(headers, ["text/event-stream; charset=utf-8", "private, no-store"]);
  await reader.close();
});

test("a reader continues after its last event, in the middle of a batch too", { timeout }, async () => {
  const id = await appendLines(url, "resumed", "a", "b", "c");
  for (const [query, lastId] of [
    ["?end=3&from=latest", `0@${id}`],
    ["?end=3", "0"],
    ["?end=3&last_event_id=0", undefined],
    ["?end=3&last_event_id=-1", "0"],
  ] as const) {
    const reader = await follow("resumed", query, lastId);
    await reader.ended;
    assert.deepEqual([reader.values, reader.lastId], [["b", "c"], "end"], query);
  }
});

test("a reader that began at the end and got no record misses none while it is disconnected", { timeout }, async () => {
  await appendLines(url, "quiet", "old");
  for (const stream of ["quiet", "quiet-and-missing"]) {
    const first = await follow(stream, "?from=latest");
    await first.next("heartbeat");
    await first.close();
    await appendLines(url, stream, "meanwhile");
    const second = await follow(stream, "?from=latest", first.lastId);
    await second.next("message");
    assert.deepEqual([first.values, second.values], [[], ["meanwhile"]]);
    await second.close();
  }
});

test("a stream that doesn't exist yet has heartbeats, and is followed from its first record", { timeout }, async () => {
  const waiting = await follow("later", "?from=latest&heartbeat_ms=100");
  const [heartbeat] = await waiting.next("heartbeat", 3);
  assert.deepEqual(heartbeat?.data, { stream: "later", exists: false, caughtUp: true });
  await appendLines(url, "later-on", "another stream");
  await appendLines(url, "later", "a", "b");
  await waiting.next("message", 2);
  assert.deepEqual(waiting.values, ["a", "b"]);
  await waiting.close();
});

test("a new stream wakes its reader without a heartbeat", { timeout }, async () => {
  const slow = await startTestNode({ limits: { tailHeartbeatMs: 600_000 } });
  const reader = await EventReader.open(`${slow.url}/v1/streams/new/records`);
  await appendLines(slow.url, "new", "a");
  await reader.next("message");
  await slow.close();
});

test("several streams share a connection, and each continues where it was", { timeout }, async () => {
  await appendLines(url, "many/a", "a0", "a1");
  await appendLines(url, "many/b", "b0");
  const address = `${url}/v1/events?stream=many/a&stream=many/b&stream=many/c&from=1&from=earliest&from=latest`;
  const first = await EventReader.open(address);
  await first.next("message", 2);
  await appendLines(url, "many/c", "c0", "c1");
  await appendLines(url, "many/a", "a2");
  await first.next("message", 5);
  await first.close();
  const all = ["a1", "a2", "b0", "c0", "c1"];
  assert.deepEqual(first.values.sort(), all);
  for (const [at, { id }] of first.events.entries()) {
    const seen = first.events.slice(0, at + 1).flatMap(({ data }) => data.value ?? []);
    const next = await EventReader.open(address, { "last-event-id": id });
    await until(
      () => new Set(next.of("heartbeat").flatMap(({ data }) => (data.caughtUp ? data.stream : []))).size === 3,
    );
    await next.close();
    assert.deepEqual([...seen, ...next.values].sort(), all, `after ${id}`);
  }
});

test("a deleted stream ends, and the others continue", { timeout }, async () => {
  await appendLines(url, "doomed", "d0");
  const keptId = await appendLines(url, "kept", "k0");
  const address = `${url}/v1/events?stream=doomed,kept`;
  const reader = await EventReader.open(address);
  await reader.next("message", 2);
  const before = reader.lastId;
  await restCall(url, "DELETE", "doomed");
  await reader.next("deleted");
  await appendLines(url, "doomed", "new0", "new1");
  await appendLines(url, "kept", "k1");
  await reader.next("message", 3);
  assert.deepEqual([reader.values, withoutDigests(reader.lastId)], [["d0", "k0", "k1"], `end,1@${keptId}`]);
  await reader.close();
  const away = await EventReader.open(address, { "last-event-id": before });
  await away.next("message");
  assert.deepEqual([away.of("deleted").map(({ data }) => data.stream), away.values], [["doomed"], ["k1"]]);
  await away.close();
});

test("a start in the future skips records that are appended before it", { timeout }, async () => {
  await appendLines(url, "future", "old");
  const from = "2999-01-01T00:00:00Z";
  const reader = await follow("future", `?from=${from}&end=2`);
  const command = runCli(url, ["read", "future", "--follow", "--from", from, "--until", "2"]);
  await until(async () => (await Metrics.of(url)).get("tailrace_tails") === 2);
  await appendLines(url, "future", "early");
  await reader.ended;
  const { stdout, stderr } = await command;
  assert.deepEqual([reader.values, reader.lastId, String(stdout), stderr], [[], "end", "", ""]);
});

test("a large batch arrives whole", { timeout }, async () => {
  const values = Array.from({ length: 10_000 }, (_, at) => String(at));
  await appendLines(url, "large", ...values);
  const reader = await follow("large", "?end=10000");
  await reader.ended;
  assert.deepEqual(reader.values, values);
});

for (const [target, status, field] of [
  ["events", 400, "stream"],
  ["events?stream=a,b,c,d", 400, "streams"],
  ["events?stream=a&stream=a", 400, "streams[1].stream"],
  ["events?stream=a%0Adata:", 400, "stream"],
  ["events?stream=a,b,c&from=0&from=0", 400, "from"],
  ["events?stream=a,b&last_event_id=1", 400, "last-event-id"],
  ["events?stream=a&last_event_id=9007199254740993", 400, "last-event-id"],
  ["streams/a/records?follow=yes", 400, "follow"],
  ["streams/a/records?follow=true&wait_ms=1", 400, "wait_ms"],
  ["streams/a/records?follow=true&from=5", 404, "streams[0].stream"],
  ["streams/a/records?follow=true&stream_id=5", 404, "streams[0].stream"],
] as const) {
  test(`${target} is rejected with its status`, { timeout }, async () => {
    const response = await fetch(`${url}/v1/${target}`, { headers: { accept: "text/event-stream" } });
    assert.deepEqual([response.status, JSON.parse(await response.text()).detail.field], [status, field]);
  });
}

test("HEAD never follows", { timeout }, async () => {
  await appendLines(url, "head", "a");
  const status = async (target: string) => (await fetch(`${url}/v1/${target}`, { method: "HEAD" })).status;
  assert.deepEqual([await status("streams/head/records?follow=true"), await status("events?stream=head")], [200, 204]);
});

test("readers that have left are forgotten", { timeout }, async () => {
  await until(async () => (await Metrics.of(url)).get("tailrace_tails") === 0);
  const metrics = await Metrics.of(url);
  assert.ok(metrics.get('tailrace_calls_total{rpc="rest/follow",protocol="rest",code="canceled"}') > 0);
  assert.ok(metrics.get('tailrace_calls_total{rpc="rest/follow",protocol="rest",code="ok"}') > 0);
  assert.doesNotMatch(node.output(), /"level":[456]0/);
});

describe("a node that can't serve now", () => {
  test("tells an EventSource to try again, and keeps its last id", { timeout }, async () => {
    const starting = await startTestNode();
    starting.state = { kind: "recovering", progress: "1 of 2\nstreams" };
    const address = `${starting.url}/v1/streams/a/records?follow=true`;
    const forBrowser = await fetch(address, { headers: { accept: "text/event-stream" } });
    assert.equal(forBrowser.status, 200);
    assert.match(await forBrowser.text(), /^retry: 1000\n: \{.*the node is starting.*\}\n$/);
    assert.equal((await fetch(address)).status, 503);
    await starting.close();
  });

  test("notifies its readers when it stops", { timeout }, async () => {
    const stopping = await startTestNode();
    const id = await appendLines(stopping.url, "a", "a0");
    const reader = await EventReader.open(`${stopping.url}/v1/events?stream=a,missing`);
    await reader.next("message");
    await stopping.close();
    await reader.ended;
    assert.equal(withoutDigests(reader.lastId), `0@${id},-1`);
    assert.deepEqual(reader.events.at(-1), {
      type: "reconnect",
      id: reader.lastId,
      data: { message: "The node is stopping", url: "" },
    });
  });
});

describe("a reader that loses its permission", () => {
  const rights = { subject: "*", allow: ["append", "create", "read"], streams: ["*"] } as const;

  test("gets a failure, and keeps its position", { timeout }, async () => {
    const known = await Credentials.create(path.join(folder, "certs"));
    const alice = await known.token("alice");
    const secured = await startSecuredNode(known, { roles: new Map(), rules: [rights] });
    const answer = ask(secured.url, { method: "GET", path: "/v1/events?stream=missing" }, alice);
    await until(async () => /^tailrace_tails 1$/m.test(await secured.registry.metrics()));
    secured.permissions.use({ roles: new Map(), rules: [{ ...rights, streams: ["other"] }] });
    assert.match((await answer).body, /\n\nevent: failure\ndata: \{.*"reason":"REASON_DENIED".*\}\n\n$/);
    await secured.close();
  });

  test("gets no more records from an app that is mounted below a prefix", { timeout }, async () => {
    const known = await Credentials.create(path.join(folder, "mounted"));
    const { headers } = await known.token("alice");
    const secured = await startSecuredNode(known, { roles: new Map(), rules: [rights] });
    const own = new Hono().route("/log", secured.api.app);
    const call = (async (address: string, init: RequestInit) => await own.request(address, init)) as typeof fetch;
    const address = "http://localhost/log/v1/streams/a/b/records";
    const append = (body: string) => call(address, { method: "POST", headers, body });
    const reader = await EventReader.open(address, headers, call);
    await append("allowed");
    await reader.next("message");
    secured.permissions.use({ roles: new Map(), rules: [{ ...rights, allow: ["append"] }] });
    assert.equal((await append("secret")).status, 200);
    await reader.ended;
    assert.deepEqual([reader.values, reader.events.at(-1)?.type], [["allowed"], "failure"]);
    await secured.close();
  });
});
