/** Streams that close and expire, through REST, events, RPCs and the client. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { http2 } from "../../src/client/http2.ts";
import { Appender, connect, type Tailrace, text } from "../../src/client/index.ts";
import { Form, TailEndReason } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { BatchKind } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { EventReader } from "../support/events.ts";
import { payloadOf } from "../support/streams.ts";
import { until } from "../support/until.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

const options = { timeout: 120_000 };
let node: RealNode;
let client: Tailrace;

before(async () => {
  node = await startRealNode({ batchMaxRecords: 100 });
  client = connect(node.url, { http: http2() });
});
after(async () => {
  await client.close();
  await node.close();
});

async function rest(method: string, path: string, body?: string, headers: Record<string, string> = {}) {
  const response = await fetch(`${node.url}/v1/${path}`, { method, headers, body: body ?? null });
  const content = await response.text();
  const json = response.headers.get("content-type")?.endsWith("json") && content ? JSON.parse(content) : undefined;
  return { status: response.status, headers: response.headers, json };
}

const append = (name: string, query: string, body?: string) => rest("POST", `streams/${name}/records?${query}`, body);
const describeOf = async (name: string) => (await rest("GET", `streams/${name}`)).json;
const isGone = async (name: string) => (await rest("GET", `streams/${name}`)).status === 404;

async function valuesOf(records: AsyncIterable<{ value: unknown }>): Promise<unknown[]> {
  const values: unknown[] = [];
  for await (const { value } of records) values.push(value);
  return values;
}

/** Resolves when a stream of this idle lifetime, which nobody has used since the call, is gone. */
async function outlive(idleTtlS: number): Promise<void> {
  const name = `witness/${crypto.randomUUID()}`;
  await append(name, `idle_ttl=${idleTtlS}`, "x");
  await until(() => isGone(name));
}

describe("a closed stream", () => {
  test("rejects appends with a reason of its own, and can be closed again", options, async () => {
    assert.equal((await append("c/1", "close=true", "last")).json.closed, true);
    const { status, json } = await append("c/1", "", "late");
    assert.deepEqual([status, json.reason, json.detail.nextOffset], [400, "REASON_STREAM_CLOSED", "1"]);
    assert.equal((await append("c/1", "close=true")).json.duplicate, true);
    const again = await client.services.streams.closeStream({ name: "c/1" });
    assert.deepEqual([again.nextOffset, again.duplicate, (await describeOf("c/1")).closed], [1n, true, true]);
    await assert.rejects(client.services.streams.closeStream({ name: "c/none" }), /Cannot find stream/);
    await assert.rejects(client.services.streams.closeStream({ name: "_meta" }), /system stream/);
  });

  test("is closed only by the last batch of a large body", options, async () => {
    const { json } = await append("c/large", "close=true&split=lines", "line\n".repeat(250));
    assert.deepEqual([json.nextOffset, json.batchCount, json.closed], ["250", "3", true]);
    assert.equal((await append("c/empty", "close=true&split=lines", "")).json.nextOffset, "0");
  });

  test("ends a waiting read, which reports the close only at the end", options, async () => {
    await append("c/read", "split=lines", "a\nb");
    const waiting = rest("GET", "streams/c/read/records?from=2&wait_ms=30000");
    await append("c/read", "close=true");
    const { json, headers } = await waiting;
    assert.deepEqual([json.closed, headers.get("tailrace-closed"), headers.get("link")], [true, "true", null]);
    const first = await rest("GET", "streams/c/read/records?max_records=1");
    assert.deepEqual([first.json.closed, first.headers.has("link")], [false, true]);
  });

  test("is cacheable when it is read whole, for no longer than it is kept", options, async () => {
    const { streamId } = (await append("c/cached", "idle_ttl=1h", "a")).json;
    const read = (query: string, headers = {}) =>
      rest("GET", `streams/c/cached/records?format=json&${query}`, undefined, headers);
    assert.equal((await read(`stream_id=${streamId}`)).headers.get("cache-control"), "private, no-store");
    await append("c/cached", "close=true");
    assert.equal((await read(`stream_id=${streamId}`)).headers.get("cache-control"), "public, max-age=1800, immutable");
    const { headers } = await read("");
    assert.equal(headers.get("cache-control"), "public, no-cache, max-age=0");
    assert.equal((await read("", { "if-none-match": headers.get("etag") })).status, 304);
  });

  test("ends its events, and tells a browser that reconnects to stop", options, async () => {
    await append("c/events", "", "a");
    const url = `${node.url}/v1/streams/c/events/records`;
    const reader = await EventReader.open(url);
    await append("c/events", "close=true", "b");
    await reader.ended;
    assert.deepEqual([reader.values, reader.of("end")[0]?.data.closed], [["a", "b"], true]);
    const headers = { accept: "text/event-stream", "last-event-id": reader.lastId };
    assert.equal((await fetch(url, { headers })).status, 204);
  });

  test("ends a tail of stored batches only after the batch that closes it", options, async () => {
    await append("c/stored", "", "a");
    await append("c/stored", "close=true");
    const streams = [{ stream: "c/stored", start: { at: { case: "earliest", value: true } as const } }];
    const seen: number[] = [];
    for await (const { frame } of client.services.log.tail({ streams, form: Form.STORED, maxBytes: 1 })) {
      if (frame.case === "batch") seen.push(frame.value.kind);
      if (frame.case === "end") seen.push(frame.value.reason);
    }
    assert.deepEqual(seen.slice(-3), [BatchKind.UNSPECIFIED, BatchKind.FINAL, TailEndReason.CLOSED]);
  });

  test("ends the client's loops, after the appends that preceded the close", options, async () => {
    const stream = client.stream("c/client", { codec: text });
    await stream.append("a");
    const following = valuesOf(stream.read({ follow: true }));
    const [, , { nextOffset }] = await Promise.all([stream.append("b"), stream.append("c"), stream.close()]);
    assert.deepEqual([await following, nextOffset], [["a", "b", "c"], 3]);
    assert.deepEqual(await valuesOf(stream.read({ follow: true, from: 2 })), ["c"]);
    assert.equal((await stream.close()).nextOffset, 3);
    await assert.rejects(stream.append("late"), { reason: "STREAM_CLOSED", nothingWritten: true });
  });

  test("is closed by a repeated append whose first run didn't close it", options, async () => {
    const stream = client.stream("c/once", { codec: text });
    await stream.appendOnce([{ value: "a" }], { producer: "p", sequence: 0 });
    await stream.appendOnce([{ value: "a" }], { producer: "p", sequence: 0, close: true });
    assert.deepEqual(await valuesOf(stream.read({ follow: true })), ["a"]);
  });

  test("finishes a group when all its records are acknowledged", options, async () => {
    const stream = client.stream("c/jobs", { codec: text });
    await stream.appendAll([{ value: "a" }, { value: "b" }]);
    const done: string[] = [];
    const work = ({ value, deliveries }: { value: string; deliveries: number }) => {
      if (value === "b" && deliveries === 1) throw new Error("once");
      done.push(value);
    };
    const workers = [1, 2].map(() => stream.work("g", work, { onError: () => {} }));
    await stream.append("c", { close: true });
    await Promise.all(workers);
    assert.deepEqual(done.sort(), ["a", "b", "c"]);
    assert.equal((await client.services.consumers.receiveRecords({ stream: "c/jobs", group: "g" })).finished, true);
  });

  test("doesn't end or disturb the follower of its prefix", options, async () => {
    await append("p/1", "", "a");
    const values: string[] = [];
    for await (const { value } of client.follow("p/", { codec: text })) {
      if (values.push(value) === 3) break;
      await append(values.length === 1 ? "p/1" : "p/2", "close=true", `${values.length}`);
    }
    assert.deepEqual(values, ["a", "1", "2"]);
  });
});

describe("a lifetime", () => {
  test(
    "fails the handle whose stream it has ended, instead of starting a stream without a beginning",
    options,
    async () => {
      await rest("PUT", "defaults?prefix=handle/", '{"idleTtlS": 1}');
      const unaware = client.stream("handle/default", { codec: text });
      const aware = client.stream("handle/own", { codec: text, idleTtlMs: 1_000 });
      const created = client.stream("handle/created", { codec: text });
      await Promise.all([unaware.append("a"), aware.append("a"), created.create()]);
      for (const { name } of [unaware, aware, created]) await until(() => isGone(name));
      const gone = { reason: "STREAM_NOT_FOUND", nothingWritten: true };
      await assert.rejects(aware.append("b"), gone);
      await Promise.all([1, 2, 3].map(() => assert.rejects(aware.append("x".repeat(700_000)), gone)));
      await assert.rejects(aware.close(), gone);
      await assert.rejects(created.close(), gone);
      await unaware.append("b");
      const replaced = { reason: "STREAM_REPLACED", nothingWritten: true };
      await assert.rejects(unaware.close(), replaced);
      await assert.rejects(unaware.append("c", { close: true }), replaced);
      await rest("PUT", "defaults?prefix=handle/", "{}");
      await aware.create();
      assert.equal((await aware.append("a", { close: true })).offset, 0);
    },
  );

  test("isn't renewed by repeated closes", options, async () => {
    const { streamId } = (await append("reclosed", "idle_ttl=1&close=true", "a")).json;
    const close = () => client.services.streams.closeStream({ name: "reclosed", streamId: BigInt(streamId) });
    const repeat = async () => {
      for (;;) await close();
    };
    await assert.rejects(Promise.all([repeat(), repeat()]), /it has expired|no stream has this name/);
  });

  test("deletes the stream with its cursors and groups, and frees its name", options, async () => {
    const expiresAt = new Date(Date.now() + 8_000);
    const stream = client.stream("e/fixed", { codec: text, expiresAt });
    const { streamId } = await stream.append("a");
    await stream.cursor("c").commit(1);
    await client.services.consumers.setGroup({ stream: "e/fixed", group: "g" });
    await assert.rejects(valuesOf(stream.read({ follow: true })), /was deleted/);
    const { cursors } = await client.services.consumers.listCursors({});
    const { groups } = await client.services.consumers.listGroups({});
    assert.deepEqual(
      [...cursors, ...groups].filter((each) => each.stream === "e/fixed"),
      [],
    );
    await assert.rejects(client.stream("e/fixed", { codec: text, expiresAt }).append("b"), /which has passed/);
    assert.ok(BigInt((await append("e/fixed", "", "b")).json.streamId) > streamId);
  });

  test(
    "reads renew an idle lifetime, but descriptions, backups and the follower of a prefix don't",
    options,
    async () => {
      const names = ["read", "tailed", "described", "copied", "followed/1"];
      for (const name of names) await append(`i/${name}`, "idle_ttl=5s", "a");
      const stop = new AbortController();
      const readers = [
        valuesOf(client.stream("i/tailed").read({ follow: true, signal: stop.signal })),
        valuesOf(client.follow("i/followed/", { signal: stop.signal })),
      ];
      let isOver = false;
      const witness = outlive(10).then(() => (isOver = true));
      await until(async () => {
        await rest("GET", "streams/i/read/records");
        await rest("GET", "streams/i/described");
        await client.services.streams.readLog({ name: "i/copied" }).catch(() => {});
        return isOver;
      });
      const gone = await Promise.all(names.map((name) => isGone(`i/${name}`)));
      stop.abort();
      await Promise.all([witness, ...readers]);
      assert.deepEqual(gone, [false, false, true, true, true]);
    },
  );

  test("a late retry doesn't bring an expired stream back", options, async () => {
    const producer = `producer_id=${"1".repeat(32)}&producer_sequence=`;
    await append("e/late", `idle_ttl=1&${producer}0`, "a");
    await until(() => isGone("e/late"));
    for (const query of [`${producer}1`, "expected_offset=1"])
      assert.equal((await append("e/late", query, "b")).status, 400);
    assert.equal(await isGone("e/late"), true);
  });

  test("comes from the longest prefix that has one, unless the creator gives its own", options, async () => {
    const set = (prefix: string, settings: object) =>
      rest("PUT", `defaults?prefix=${prefix}`, JSON.stringify(settings));
    await set("d/*", { idleTtlS: 3600, contentType: "application/json" });
    await set("d/kept/", { idleTtlS: 0 });
    const expiresAt = "2100-01-01T00:00:00Z";
    await append("d/1", "", "1");
    await append("d/kept/1", "", "1");
    await append("d/2", `expires_at=${expiresAt}`, "1");
    await client.stream("d/3", { idleTtlMs: 59_001 }).create();
    const settings = await Promise.all(
      ["d/1", "d/kept/1", "d/2", "d/3"].map(async (name) => (await describeOf(name)).settings),
    );
    assert.deepEqual(
      settings.map((each) => [each.idleTtlS, each.expiresAt, each.contentType]),
      [
        ["3600", undefined],
        ["0", undefined],
        ["0", expiresAt],
        ["60", undefined],
      ].map((row) => [...row, "application/json"]),
    );
    await rest("DELETE", "defaults?prefix=d/kept/");
    assert.deepEqual(
      (await rest("GET", "defaults")).json.defaults.map(({ prefix }: { prefix: string }) => prefix),
      ["d/"],
    );
  });

  test("is rejected with its cause, and leaves no stream", options, async () => {
    const causes: [string, RegExp][] = [
      ["idle_ttl=1&expires_at=2100-01-01T00:00:00Z", /idle_ttl_s is set too/],
      ["expires_at=2001-01-01T00:00:00Z", /has passed/],
      ["expires_at=1970-01-01T00:00:00Z", /has passed/],
      ["expires_at=9999-01-01T00:00:00Z", /before the year 2200/],
      ["expires_at=2100-01-01T00:00:00", /no time zone/],
      ["idle_ttl=500ms", /whole seconds/],
      ["content_type=json", /"json" is not valid/],
      ["content_type=application/json", /accepts only JSON/],
      ["writer_sequence=", /0 bytes/],
    ];
    for (const [query, cause] of causes) assert.match((await append("e/bad", query, "a")).json.message, cause);
    assert.equal(await isGone("e/bad"), true);
  });
});

test("a stream of JSON takes only JSON, on every interface", options, async () => {
  const stream = client.stream("j/1", { codec: text, contentType: "application/json" });
  const outcomes = await Promise.allSettled(["1", "{", "2"].map((value) => stream.append(value)));
  assert.deepEqual(
    outcomes.map(({ status }) => status),
    ["fulfilled", "rejected", "fulfilled"],
  );
  assert.equal((await append("j/1", "split=lines", "3\nx")).status, 400);
  const appender = new Appender(client.services, { stream: "j/1" });
  await appender.send({ payload: payloadOf("x"), records: 1 });
  await assert.rejects(appender.finish(), /accepts only JSON/);
  assert.deepEqual(await valuesOf(stream.read()), ["1", "2"]);
});

test("a stale writer sequence is rejected with the last one", options, async () => {
  const stream = client.stream("w/1", { codec: text });
  await stream.append("a", { writerSequence: "002" });
  await assert.rejects(stream.append("b", { writerSequence: "001" }), { reason: "STALE_WRITER_SEQUENCE" });
  assert.equal(atob((await append("w/1", "writer_sequence=002", "b")).json.detail.writerSequence), "002");
  assert.equal((await append("w/1", "writer_sequence=003&split=lines", "b\nc")).json.nextOffset, "3");
});

test("an empty prefix and a writer sequence that is not UTF-8 are rejected", options, async () => {
  assert.match((await rest("PUT", "defaults?prefix=", '{"idleTtlS": 1}')).json.message, /missing or empty/);
  assert.match((await append("bytes", "writer_sequence=%FF", "a")).json.message, /not UTF-8/);
});
