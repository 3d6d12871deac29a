/** Quotas on a standalone node. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { create as message } from "@bufbuild/protobuf";
import { connect, text } from "../../src/client/index.ts";
import { batchHeaderBytes } from "../../src/model/batch.ts";
import { PermissionSchema } from "../../src/wire/gen/tailrace/v1/access_pb.ts";
import { lookUpUsage } from "../../src/wire/quota-lookup.ts";
import { JsonRpcs } from "../support/fork-cases.ts";
import { until } from "../support/until.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

let node: RealNode;
before(async () => {
  node = await startRealNode();
});
after(() => node.close());

const rpcs = new JsonRpcs(() => node.url);
const call = (rpc: string, request: object) => rpcs.call(`StreamService/${rpc}`, request);
const create = (name: string, settings = {}) => call("CreateStream", { name, settings });
const succeeds = async (answer: Promise<{ message?: string }>) => assert.equal((await answer).message, undefined);
const fails = async (answer: Promise<{ message?: string }>, why: RegExp) =>
  assert.match((await answer).message ?? "", why);
const setQuota = (prefix: string, limits: object) => succeeds(call("SetQuota", { quota: { prefix, ...limits } }));
const usageOf = async (prefix: string) => (await call("GetQuotaUsage", { prefix })).usage[0];
const large = "x".repeat(10_000);

test("streams are counted exactly, for each user and for all, however they are created", async () => {
  await rpcs.create("n/al/old", ["a"]);
  await setQuota("n/{claim.https://x.example/org}/*", { maxStreams: 4 });
  await setQuota("n/", { maxStreams: 5 });
  const ways = [
    create,
    (name: string) => rpcs.append(name, ["a"]),
    (name: string) => rpcs.fork({ name, source: "n/al/old" }),
  ];
  const answers = await Promise.all(ways.flatMap((way, at) => [1, 2, 3, 4].map((n) => way(`n/al/${at}-${n}`))));
  assert.equal(answers.filter(({ code }) => code === undefined).length, 3);
  for (const way of ways) await fails(way("n/al/more"), /allows 4 streams in "n\/al\/\*"/);
  await succeeds(create("n/al/old"));
  await succeeds(create("n/alice/a"));
  await fails(create("n/bob/a"), /the quota "n\/\*" allows 5 streams/);
  await succeeds(call("DeleteStream", { name: "n/al/old" }));
  await succeeds(create("n/al/more"));
  await setQuota("n/*", {});
  await succeeds(create("n/bob/a"));
});

test("over its bytes, a prefix stores nothing, but serves retries, reads, closes and trims", async () => {
  const first = { producer: { id: Buffer.alloc(16, 1).toString("base64") } };
  await rpcs.create("b/s", [], { contentType: "text/plain" });
  await succeeds(rpcs.append("b/s", [large], first));
  await setQuota("b/", { maxBytes: 15_000 });
  await fails(rpcs.fork({ name: "b/fork", source: "b/s" }), /quota_max_bytes/);
  assert.equal((await usageOf("b/")).storedBytes, (await rpcs.get("b/s")).stream.storedBytes);
  await setQuota("b/", { maxBytes: 5_000 });
  for (const path of ["/v1/streams/b/s/records", "/v1/stream/b/s"]) {
    const response = await fetch(node.url + path, {
      method: "POST",
      headers: { "content-type": "text/plain" },
      body: "a",
    });
    assert.match(`${response.status} ${await response.text()}`, /^413 .*quota_max_bytes/);
  }
  await fails(rpcs.call("LogService/Fence", { stream: "b/s", token: "YQ==" }), /quota_max_bytes/);
  await fails(create("b/new"), /quota_max_bytes/);
  assert.equal((await rpcs.append("b/s", [large], first)).duplicate, true);
  assert.equal((await rpcs.records("b/s")).length, 1);
  await succeeds(call("CloseStream", { name: "b/s" }));
  await fails(rpcs.append("b/s", ["a"]), /closed/);
  await succeeds(call("TrimStream", { name: "b/s", logStart: 1 }));
  await succeeds(rpcs.append("b/new", ["a"]));
});

test("a pipelined producer stores just the acknowledged records, without a gap", async () => {
  await setQuota("p/", { maxBytes: 3_000_000 });
  await using client = connect(node.url);
  const stream = client.stream("p/s", { codec: text });
  const values = Array.from({ length: 12 }, (_, at) => String(at).padEnd(at % 2 ? 2 : 900_000));
  const outcomes = await Promise.allSettled(values.map((value) => stream.append(value)));
  const stored: number[] = [];
  for await (const { value } of stream.read()) stored.push(Number(value));
  assert.deepEqual(stored, [...stored.keys()]);
  assert.deepEqual(
    outcomes.flatMap(({ status }, at) => (status === "fulfilled" ? at : [])),
    stored,
  );
  assert.ok(stored.length < values.length);
});

test("a dead letter waits for room, and keeps its origin", async () => {
  await rpcs.create("jobs", [large]);
  await rpcs.create("d/dead", ["a"]);
  await rpcs.create("d/same", [large]);
  await setQuota("d/", { maxStreams: 2 });
  // The record would fit without its headers.
  await setQuota("d/", { maxBytes: Number((await usageOf("d/")).storedBytes) + batchHeaderBytes + large.length + 20 });
  const group = { stream: "jobs", group: "g" };
  await succeeds(
    rpcs.call("ConsumerService/SetGroup", { ...group, deliveriesMax: 1, leaseMs: 1000, deadLetterStream: "d/dead" }),
  );
  const receive = () => rpcs.call("ConsumerService/ReceiveRecords", group);
  await until(async () => /quota_max_bytes/.test((await receive()).message));
  await succeeds(call("DeleteStream", { name: "d/same" }));
  await until(async () => (await receive()) && (await rpcs.records("d/dead")).length > 1);
  assert.match(JSON.stringify(await rpcs.records("d/dead")), /tailrace-offset/);
});

test("no creation, change or fork exceeds a bound, and older streams keep their settings", async () => {
  await rpcs.create("r/old", ["a"]);
  await setQuota("r/", { maxLifetimeS: 3600, maxRetentionAgeS: 60, maxRetentionBytes: 2 << 20 });
  const exceeds = /exceeds the quota \\?"r\/\*/;
  for (const settings of [
    { retentionAgeS: 61 },
    { retentionBytes: 3 << 20 },
    { segmentMaxBytes: 2 << 20 },
    { idleTtlS: 3601 },
    { expiresAt: "2100-01-01T00:00:00Z" },
  ]) {
    await fails(create("r/new", settings), exceeds);
    await fails(rpcs.append("r/new", ["a"], { settings }), exceeds);
    await fails(rpcs.fork({ name: "r/new", source: "r/old", settings }), exceeds);
  }
  assert.match(
    await (await fetch(`${node.url}/v1/stream/r/new`, { method: "PUT", headers: { "stream-ttl": "3601" } })).text(),
    exceeds,
  );
  const settings = { retentionAgeS: 0, idleTtlS: 0 };
  for (const make of [
    () => create("r/new", settings),
    () => rpcs.fork({ name: "r/fork", source: "r/old", settings }),
  ]) {
    const { name, keptUntil, settings: has } = (await make()).stream;
    assert.deepEqual([has.retentionAgeS, has.retentionBytes], ["60", String(2 << 20)]);
    assert.ok(Date.parse(keptUntil) <= Date.now() + 3_601_000);
    await succeeds(make());
    await fails(call("UpdateStream", { name, settings: { segmentMaxBytes: 2 << 20 } }), exceeds);
    for (const retentionAgeS of [0, 61])
      await fails(call("UpdateStream", { name, settings: { retentionAgeS } }), exceeds);
  }
  const { stream } = await create("r/old");
  assert.deepEqual([stream.keptUntil, stream.settings.retentionAgeS], [undefined, "0"]);
});

test("a stream in constant use ends with its quota's lifetime, which frees its place", async () => {
  await succeeds(call("SetDefaults", { prefix: "l/", settings: { idleTtlS: 3600 } }));
  await setQuota("l/", { maxLifetimeS: 1, maxStreams: 1 });
  await create("l/s");
  await until(
    async () => (await rpcs.call("LogService/Read", { stream: "l/s", start: { earliest: true } })).code === "not_found",
  );
  await until(async () => (await usageOf("l/")).streams === undefined);
});

test("control batches can't grow a full log for ever, and a trim of all records frees them", async () => {
  await rpcs.create("c/s", ["a", "b"]);
  await setQuota("c/", { maxBytes: 1 });
  const update = (at: number) => call("UpdateStream", { name: "c/s", settings: { retentionAgeS: 1000 + at } });
  const trim = (logStart: number) => call("TrimStream", { name: "c/s", logStart });
  for (let at = 0; at < 100; at++) await succeeds(update(at));
  await fails(update(100), /quota_max_bytes/);
  await fails(trim(1), /quota_max_bytes/);
  await succeeds(trim(2));
  await setQuota("c/", { maxBytes: 2_000 });
  for (let at = 0; at < 20; at++) await succeeds(update(at));
  await fails(rpcs.append("c/s", ["a"]), /quota_max_bytes/);
  await succeeds(trim(2));
  const { stream } = await rpcs.get("c/s");
  await succeeds(trim(2));
  assert.deepEqual((await rpcs.get("c/s")).stream, stream);
  await succeeds(rpcs.append("c/s", ["a"]));
});

test("after a writer has failed over a quota, a close ends the readers", async () => {
  await using client = connect(node.url);
  const stream = client.stream("w/s", { codec: text });
  await stream.append("a");
  await setQuota("w/", { maxBytes: 1 });
  const reading = stream.read({ follow: true });
  await reading.next();
  const writer = stream.writable().getWriter();
  await writer.write(large);
  await assert.rejects(writer.close(), /quota_max_bytes/);
  await stream.close();
  assert.equal((await reading.next()).done, true);
});

test("invalid quotas are rejected", async () => {
  await fails(
    call("SetQuota", { quota: { prefix: "a/", maxBytes: 50e6, maxRetentionBytes: 50e6 } }),
    /before its retention frees anything/,
  );
  for (const prefix of ["", "_meta", "a/{sub}", "a/{sub}*", "{sub}/", "a/{user}/", "a/*/b", "a/**", "a b"])
    await fails(call("SetQuota", { quota: { prefix, maxStreams: 1 } }), /^Invalid quota.prefix/);
  await fails(
    call("SetQuota", { quota: { prefix: "a/", maxRetentionBytes: 1 } }),
    /^Invalid quota.max_retention_bytes/,
  );
});

test("settings whose cost no quota counts keep the defaults of the prefix", async () => {
  await rpcs.create("f/old", ["a"], { replicationFactor: 1 });
  await succeeds(call("SetDefaults", { prefix: "f/", settings: { replicationFactor: 2 } }));
  await setQuota("f/", { maxStreams: 9 });
  for (const settings of [{ replicationFactor: 7 }, { replicationFactor: 0 }, { segmentMaxAgeS: 60 }]) {
    await fails(create("f/new", settings), /differ from the default/);
    await fails(rpcs.fork({ name: "f/new", source: "f/old", settings }), /differ from the default/);
    await fails(call("UpdateStream", { name: "f/old", settings }), /differ from the default/);
  }
  await fails(create("f/new", { localRetentionAgeS: 1 }), /differ from the default/);
  assert.equal((await rpcs.fork({ name: "f/fork", source: "f/old" })).stream.settings.replicationFactor, "2");
  await succeeds(call("UpdateStream", { name: "f/old", settings: { replicationFactor: 2 } }));
});

test("a record can't be due after a quota's lifetime", async () => {
  await setQuota("due/", { maxLifetimeS: 3600 });
  await using client = connect(node.url);
  const append = (inMs: number) => {
    const headers = [{ name: "tailrace-due", value: Buffer.from(new Date(Date.now() + inMs).toISOString()) }];
    return client.services.log.append({ stream: "due/s", records: [{ headers }] });
  };
  await append(60_000);
  await assert.rejects(append(7_200_000), /the stream expires at/);
});

test("usage is found without a final slash, and by the caller's permissions", async () => {
  await setQuota("own/{sub}/", { maxStreams: 9 });
  await using client = connect(node.url);
  const permissions = [message(PermissionSchema, { operation: "view", streams: ["own/al/*", "_*"] })];
  const find = (typed: string) =>
    lookUpUsage(typed, permissions, (prefix) => client.services.streams.getQuotaUsage({ prefix }));
  for (const typed of ["", "own/", "own/al"])
    assert.equal((await find(typed)).map(({ prefix }) => prefix).join(), "own/al/*");
  await assert.rejects(find("own/q@x/"), { todo: /write q_40x/ });
});

test("a first append that a quota rejects leaves no stream", async () => {
  await setQuota("first/", { maxBytes: 5_000, maxLifetimeS: 60 });
  await fails(rpcs.append("first/large", [large]), /quota_max_bytes/);
  await using client = connect(node.url);
  await assert.rejects(client.stream("first/late", { codec: text }).append("a", { delayMs: 3_600_000 }), /due/);
  assert.equal((await usageOf("first/")).streams, undefined);
});

test("a cache keeps no response beyond a quota's lifetime", async () => {
  await setQuota("cached/", { maxLifetimeS: 600 });
  const { streamId } = await rpcs.append("cached/s", ["a"]);
  const { headers } = await fetch(
    `${node.url}/v1/streams/cached/s/records?stream_id=${streamId}&from=0&end=1&format=json`,
  );
  assert.match(headers.get("cache-control") ?? "", /max-age=\d{3}, immutable/);
});

test("with {name}, each stream has the limits to itself", async () => {
  await setQuota("each/{name}", { maxBytes: 15_000 });
  const names = ["each/7", "each/70", "each/7/files"];
  for (const name of names) await succeeds(rpcs.append(name, [large]));
  await fails(rpcs.append("each/7", [large]), /the quota "each\/\{name\}" allows 15,000 bytes in "each\/7" .*/);
  await using tailrace = connect(node.url);
  const get = (prefix: string) => tailrace.services.streams.getQuotaUsage({ prefix });
  const found = async (typed: string, streams: string[]) =>
    (await lookUpUsage(typed, [message(PermissionSchema, { operation: "view", streams })], get)).map(
      ({ prefix }) => prefix,
    );
  assert.deepEqual(await found("each/7", ["*"]), ["each/7"]);
  assert.deepEqual(await found("", ["each/70", "each/missing"]), ["each/70"]);
  assert.equal((await call("ListQuotaUsage", { quota: "each/{name}" })).total, 3);
  await fails(call("SetQuota", { quota: { prefix: "each/{name}", maxStreams: 2 } }), /max_streams/);
  for (const prefix of ["each/{name}/", "each/{name}/{name}"])
    await fails(call("SetQuota", { quota: { prefix, maxBytes: 1 } }), /before its end/);
  await setQuota("each/{name}", {});
  await succeeds(rpcs.append("each/7", [large]));
});
