/** An append creates the stream that it names, but only if an empty stream would accept the append. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { streamNotFound } from "../../src/stream/stream-errors.ts";
import type { Streams } from "../../src/stream/types.ts";
import { allCallers } from "./support/callers.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

const records = [{ value: "eA==" }];
const producer = { id: Buffer.alloc(16, 7).toString("base64"), sequence: "3" };

const rejected = [
  { name: "an expected offset", request: { records, expectedOffset: "5" }, reason: "REASON_OFFSET_TAKEN" },
  { name: "a fence token", request: { records, fence: "bWluZQ==" }, reason: "REASON_FENCED" },
  { name: "a later batch of a producer", request: { records, producer }, reason: "REASON_UNKNOWN_PRODUCER" },
  {
    name: "a record that is too large",
    request: { records: [{ value: Buffer.alloc(2000).toString("base64") }] },
    reason: "REASON_LIMIT",
  },
  { name: "a malformed batch", request: { batch: "AAAA" }, reason: "REASON_INVALID_FIELD" },
];

let node: TestNode;
/** Streams that `get` doesn't know yet, as on a node of a cluster that lags. */
const notKnownYet = new Set<string>();
before(async () => {
  node = await startTestNode({ limits: { recordMaxBytes: 1000 }, wrap: lagging });
});
after(() => node.close());

function lagging(streams: Streams): Streams {
  return {
    get(name, streamId) {
      if (notKnownYet.has(name)) throw streamNotFound(name);
      return streams.get(name, streamId);
    },
    find: (name, streamId) => streams.find(name, streamId),
    getForAppend: (name, streamId) => streams.getForAppend(name, streamId),
    create: (name, settings) => streams.create(name, settings),
    delete: (name, streamId) => streams.delete(name, streamId),
    forks: streams.forks,
    hasForks: (name) => streams.hasForks(name),
    cursors: () => streams.cursors(),
    entries: () => streams.entries(),
    isDeleted: (id) => streams.isDeleted(id),
    nameOf: (id) => streams.nameOf(id),
    keptUntilMicrosOf: (id) => streams.keptUntilMicrosOf(id),
    defaults: streams.defaults,
    paused: new Map(),
    stamps: streams.stamps,
    has: (name, streamId) => !notKnownYet.has(name) && streams.has(name, streamId),
    quotas: streams.quotas,
    caughtUp: () => streams.caughtUp(),
    listable: () => streams.listable(),
    onChange: (listener, patterns) => streams.onChange(listener, patterns),
    names: (request) => streams.names(request),
    countNames: (prefix) => streams.countNames(prefix),
    newestNames: (endId) => streams.newestNames(endId),
    list: (request) => streams.list(request),
  };
}

async function call(rpc: string, request: object): Promise<{ status: number; text: string }> {
  const answer = await fetch(`${node.url}/tailrace.v1.${rpc}`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(request),
  });
  return { status: answer.status, text: await answer.text() };
}

const append = (stream: string, request: object) => call("LogService/Append", { stream, ...request });

describe("a rejected append creates no stream", () => {
  for (const { name, request, reason } of rejected) {
    test(name, async () => {
      const { status, text } = await append("new", request);
      assert.notEqual(status, 200);
      assert.match(text, new RegExp(reason));
      assert.deepEqual(await call("StreamService/ListStreams", { prefix: "new" }), { status: 200, text: "{}" });
    });
  }

  test("by AppendStream", async () => {
    for (const caller of allCallers(node.url).filter(({ canStreamRequests }) => canStreamRequests)) {
      const { error } = await caller.call("LogService/AppendStream", [{ stream: "new", records, expectedOffset: "5" }]);
      caller.close();
      assert.match(`${error?.message}`, /the next offset is 0/, caller.name);
      assert.deepEqual(await call("StreamService/ListStreams", { prefix: "new" }), { status: 200, text: "{}" });
    }
  });

  test("by REST", async () => {
    const url = `${node.url}/v1/streams/new/records`;
    const headers = { "content-type": "text/plain" };
    assert.equal((await fetch(`${url}?expected_offset=5`, { method: "POST", headers, body: "x" })).status, 400);
    assert.equal((await fetch(url)).status, 404);
  });
});

test("an append whose conditions hold for an empty stream creates it", async () => {
  const begins = { expectedOffset: "0", producer: { ...producer, sequence: "0" } };
  assert.equal((await append("begun", { records, ...begins })).status, 200);
});

test("an append to a stream that this node doesn't know yet is checked against the existing stream", async () => {
  assert.equal((await append("elsewhere", { records })).status, 200);
  notKnownYet.add("elsewhere");
  assert.equal((await append("elsewhere", { records, expectedOffset: "1" })).status, 200);
});
