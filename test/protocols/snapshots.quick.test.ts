/** Snapshots on a standalone node, by REST and RPC. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { gzipSync } from "node:zlib";
import { systemClock } from "../../src/host/clock.ts";
import { Permissions } from "../../src/server/service/auth/permissions.ts";
import { ResponseMemory } from "../../src/server/service/response-memory.ts";
import { LocalStream } from "../../src/stream/local-stream.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { JsonRpcs } from "../support/fork-cases.ts";
import { watchCalls } from "../support/method-calls.ts";
import { startRealNode } from "./support/real-node.ts";
import { Credentials, issuer } from "./support/secured-node.ts";
import { startTestNode } from "./support/test-node.ts";

const folder = temporaryFolder();
const node = await startRealNode();
after(() => node.close());
const rpcs = new JsonRpcs(() => node.url);
const call = (rpc: string, request: object) => rpcs.call(`StreamService/${rpc}`, request);
const get = (path: string, init?: RequestInit) => fetch(`${node.url}/v1/snapshots/${path}`, init);
const put = (path: string, body = "state", headers = {}) => get(path, { method: "PUT", body, headers });

async function outcomeOf(sent: Promise<Response>): Promise<string> {
  const response = await sent;
  const text = await response.text();
  return response.ok ? "ok" : `${response.status} ${JSON.parse(text).reason.replace("REASON_", "")}`;
}

function positionOf({ headers }: Response) {
  return ["next-offset", "stream-id", "digest"].map((name) => headers.get(`tailrace-${name}`) ?? "");
}

test("a snapshot takes and returns the position of any reader", async () => {
  await rpcs.create("docs/a", ["a", "b"]);
  assert.equal(await outcomeOf(get("docs/a")), "404 SNAPSHOT_NOT_FOUND");
  const position = positionOf(await fetch(`${node.url}/v1/streams/docs/a/records?from=0&previous_digest=`));
  const [offset, id, digest = ""] = position;
  await rpcs.append("docs/a", ["c"], { close: true });
  const durable = "0000000000000002_0000000000000000";
  for (const query of [
    `offset=${offset}&stream_id=${id}&previous_digest=${digest}`,
    `offset=${durable}`,
    `last_event_id=1@${id}.${digest.slice(0, 16)}`,
  ]) {
    assert.equal(await outcomeOf(put(`docs/a?${query}`, query)), "ok");
    const got = await get("docs%2Fa");
    assert.deepEqual(
      [await got.text(), positionOf(got), got.headers.get("stream-next-offset")],
      [query, position, durable],
    );
  }
  assert.equal((await rpcs.get("docs/a")).stream.snapshot.offset, "2");
});

test("bad input gets its error, and the old snapshot stays", async () => {
  await rpcs.create("bad", ["a"]);
  const { streamId } = await call("DeleteStream", { name: "bad" });
  await rpcs.create("bad", ["a", "b", "c"], { retentionBytes: 1 << 20 });
  await put("bad?offset=2", "old");
  const trim = (query: string) => fetch(`${node.url}/v1/streams/bad/records?${query}`, { method: "DELETE" });
  const otherDigest = "00".repeat(8);
  const cases = [
    [put("bad"), "400 INVALID_FIELD"],
    [put("bad?offset=1"), "400 STALE_SNAPSHOT"],
    [put(`bad?offset=4&previous_digest=${otherDigest}`), "400 PAST_END"],
    [put(`bad?offset=3&previous_digest=${otherDigest}`), "400 HISTORY_CHANGED"],
    [put(`bad?offset=3&stream_id=${streamId}`), "404 STREAM_REPLACED"],
    [put("bad?offset=3", "x".repeat(4 << 20)), "413 LIMIT"],
    [put("bad?offset=3", "x", { "content-type": "no type" }), "400 INVALID_FIELD"],
    [put("bad?offset=3", "x", { "if-match": '"a"' }), "400 INVALID_FIELD"],
    [put("bad?offset=3", "x", { "content-range": "bytes 0-0/9" }), "400 INVALID_FIELD"],
    [put("bad?offset=3", "x".repeat(600_000)), "413 LIMIT"],
    [put("bad?offset=3", ""), "400 INVALID_FIELD"],
    [put("bad?offset=3&previous_digest="), "400 INVALID_FIELD"],
    [put("_meta?offset=1"), "400 INVALID_FIELD"],
    [put("missing?offset=1"), "404 STREAM_NOT_FOUND"],
    [get(""), "400 INVALID_FIELD"],
    [get("_meta"), "404 SNAPSHOT_NOT_FOUND"],
    [trim("before=3"), "400 TRIM_PAST_SNAPSHOT"],
  ] as const;
  assert.deepEqual(
    await Promise.all(cases.map(([sent]) => outcomeOf(sent))),
    cases.map(([, outcome]) => outcome),
  );
  assert.equal(await (await get("bad")).text(), "old");
  await trim("before=3&drop_snapshot=true");
  assert.equal(await outcomeOf(get("bad")), "404 SNAPSHOT_NOT_FOUND");
});

test("an empty state is saved on request", async () => {
  await rpcs.create("empty", ["a"]);
  for (const position of ["offset=1", "last_event_id=0"])
    assert.equal(await outcomeOf(put(`empty?${position}&allow_empty=true`, "")), "ok");
});

test("a rejected save never advises splitting the state, or attaching it to another history", async () => {
  await rpcs.create("hints", ["a"]);
  const { streamId } = await call("DeleteStream", { name: "hints" });
  await rpcs.create("hints", ["a"]);
  for (const condition of [`stream_id=${streamId}`, `previous_digest=${"00".repeat(8)}`])
    assert.match(await (await put(`hints?offset=1&${condition}`)).text(), /Discard this state/);
  const huge = { method: "PUT", body: gzipSync(Buffer.alloc(20e6)), headers: { "content-encoding": "gzip" } };
  assert.match(await (await get("hints?offset=1", huge)).text(), /save its URL/);
});

test("caches revalidate a snapshot, and browsers never run it", async () => {
  await rpcs.create("page", ["a"]);
  await put("page?offset=1");
  const head = (await get("page", { method: "HEAD", headers: { "accept-encoding": "identity" } })).headers;
  assert.deepEqual([head.get("content-length"), head.get("cache-control")], ["5", "public, no-cache, max-age=0"]);
  const revalidate = () => get("page", { headers: { "if-none-match": head.get("etag") ?? "" } });
  assert.equal((await revalidate()).status, 304);
  await put("page?offset=1", "state", { "content-type": "image/svg+xml" });
  const changed = await revalidate();
  const shown = ["content-type", "content-disposition", "x-content-type-options"].map((name) =>
    changed.headers.get(name),
  );
  assert.deepEqual([await changed.text(), ...shown], ["state", "image/svg+xml", "attachment", "nosniff"]);
  assert.match(changed.headers.get("content-security-policy") ?? "", /^sandbox/);
});

test("a value is read only if it is sent, and only after its memory is reserved", async () => {
  await rpcs.create("memory", ["a"]);
  await put("memory?offset=1", "x".repeat(500_000));
  const events: string[] = [];
  const stops = [
    watchCalls(
      ResponseMemory.prototype,
      "takeForRead",
      ([, bytes]) => Number(bytes) >= 500_000 && events.push("reserve"),
    ),
    watchCalls(LocalStream.prototype, "readSnapshot", () => events.push("read")),
  ];
  for (const init of [{ method: "HEAD" }, { headers: { "if-none-match": "*" } }, {}])
    await (await get("memory", init)).text();
  for (const stop of stops) stop();
  assert.deepEqual(events, ["reserve", "read"]);
});

test("trims to the previous snapshot keep at most three on the disk", async () => {
  const value = "x".repeat(1 << 20);
  for (let offset = 1; offset <= 6; offset++) {
    await rpcs.append("large", ["a"]);
    const { previousOffset } = JSON.parse(await (await put(`large?offset=${offset}`, value)).text());
    await call("TrimStream", { name: "large", logStart: previousOffset });
  }
  assert.ok((await rpcs.get("large")).stream.storedBytes < 3.1 * value.length);
});

test("snapshots count against a quota", async () => {
  await rpcs.create("quota/a", ["a", "b"]);
  await call("SetQuota", { quota: { prefix: "quota/", maxBytes: 15_000 } });
  const save = (offset: number) => outcomeOf(put(`quota/a?offset=${offset}`, "x".repeat(10_000)));
  assert.deepEqual([await save(1), await save(2), await save(1)], ["ok", "413 LIMIT", "ok"]);
});

test("saves and trims stay within a small quota, and a trim to the snapshot makes room in a full one", async () => {
  await call("SetQuota", { quota: { prefix: "small/", maxBytes: 50_000 } });
  const save = (offset: number, bytes: number) => put(`small/a?offset=${offset}`, "x".repeat(bytes));
  for (let offset = 2; offset <= 16; offset += 2) {
    await rpcs.append("small/a", ["a", "b"]);
    assert.equal(await outcomeOf(save(offset, 10_000)), "ok");
    if (offset < 16) await call("TrimStream", { name: "small/a", logStart: offset - 2 });
  }
  assert.match(await (await save(16, 22_000)).text(), /Trim to the offset of the current snapshot/);
  await call("TrimStream", { name: "small/a", logStart: 16 });
  assert.equal((await (await get("small/a")).text()).length, 10_000);
  assert.deepEqual(await rpcs.records("small/a").then(({ length }) => length), 1);
  assert.equal(await outcomeOf(save(16, 22_000)), "ok");
});

test("trims free segments that are only in the journal, with or without snapshots and quotas", async () => {
  await call("SetQuota", { quota: { prefix: "journal/", maxBytes: 3e6 } });
  const value = "x".repeat(100_000);
  for (const name of ["journal/plain", "unlimited"]) {
    for (let offset = 1; offset <= 35; offset++) {
      await rpcs.append(name, [name === "unlimited" ? "a" : value]);
      if (name === "unlimited") assert.equal(await outcomeOf(put(`${name}?offset=${offset}`, value)), "ok");
      await call("TrimStream", { name, logStart: offset - 1 });
      const { storedBytes } = (await rpcs.get(name)).stream;
      assert.ok(storedBytes < 1.5e6, `${name} has ${storedBytes} bytes`);
    }
  }
});

test("a trim of all records removes even a small snapshot from the disk", async () => {
  await rpcs.create("dropped", ["a"]);
  await put("dropped?offset=1", "x".repeat(10_000));
  await call("TrimStream", { name: "dropped", logStart: 1, dropSnapshot: true });
  assert.ok((await rpcs.get("dropped")).stream.storedBytes < 2_000);
});

test("snapshots count against a client's rate of appended bytes", async () => {
  const slow = await startRealNode({ clientAppendsMaxBytesPerS: 1024 });
  try {
    await new JsonRpcs(() => slow.url).create("a", ["a"]);
    const save = () => fetch(`${slow.url}/v1/snapshots/a?offset=1`, { method: "PUT", body: "x".repeat(1 << 20) });
    await save();
    assert.match(await (await save()).text(), /client_appends_max_bytes_per_s/);
  } finally {
    await slow.close();
  }
});

test("a caller who may not view the stream is not told to retry a value that retention rejects", async (t) => {
  const known = await Credentials.create(folder);
  const permissions = new Permissions();
  const rule = { subject: `jwt:${issuer}:*`, allow: ["create", "append", "configure"], streams: ["*"] } as const;
  permissions.use({ roles: new Map(), rules: [rule] });
  const secured = await startTestNode({ tokens: known.verifier(systemClock), permissions });
  t.after(() => secured.close());
  const { headers } = await known.token("saver");
  const send = (path: string, body: string) => fetch(`${secured.url}/v1/${path}`, { method: "PUT", body, headers });
  await secured.streams.create("unseen", { retentionBytes: 1 << 20 });
  assert.equal(await outcomeOf(send("streams/unseen/records", "a")), "ok");
  const response = await send("snapshots/unseen?offset=1", "x".repeat(600_000));
  assert.doesNotMatch(await response.text(), /1048576/);
  assert.equal(response.status, 413);
});
