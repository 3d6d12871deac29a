/**
 * A lagging node that has missed the deletion and recreation of a stream. A request by name, without an id, is served
 * by the stream that has the name now.
 */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { present } from "../../src/base/assert.ts";
import { Permissions } from "../../src/server/service/auth/permissions.ts";
import type { Stream, Streams } from "../../src/stream/types.ts";
import { Fate, Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { payloadOf } from "../support/streams.ts";
import { allCallers, type Caller, callerKinds } from "./support/callers.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

/** The node's stale view of some names, until it reads the catalogue. */
const known = new Map<string, Stream>();
let node: TestNode;
let callers: Caller[] = [];
before(async () => {
  node = await startTestNode({ wrap: lagging });
  callers = allCallers(node.url);
});
after(async () => {
  for (const caller of callers) caller.close();
  await node.close();
});

function lagging(streams: Streams): Streams {
  const knownAs = (name: string, streamId: number | undefined) => {
    const stream = known.get(name);
    return streamId === undefined || streamId === stream?.id ? stream : undefined;
  };
  return {
    get: (name, streamId) => knownAs(name, streamId) ?? streams.get(name, streamId),
    find: async (name, streamId) => knownAs(name, streamId) ?? (await streams.find(name, streamId)),
    getForAppend: async (name, streamId) => knownAs(name, streamId) ?? (await streams.getForAppend(name, streamId)),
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
    has: (name, streamId) => knownAs(name, streamId) !== undefined || streams.has(name, streamId),
    quotas: streams.quotas,
    caughtUp: async () => {
      known.clear();
      await streams.caughtUp();
    },
    listable: () => streams.listable(),
    onChange: (listener, patterns) => streams.onChange(listener, patterns),
    names: (request) => streams.names(request),
    countNames: (prefix) => streams.countNames(prefix),
    newestNames: (endId) => streams.newestNames(endId),
    list: (request) => streams.list(request),
  };
}

/** A deleted stream that the node still knows, and its successor, if any. */
async function goneStream(
  name: string,
  isCreatedAgain: boolean,
  at = node,
): Promise<{ old: string; now: string | undefined }> {
  known.clear();
  const old = await at.streams.getForAppend(name);
  await old.append(payloadOf("of the old one"));
  await at.streams.delete(name);
  let now: string | undefined;
  if (isCreatedAgain) {
    const { stream } = await at.streams.create(name, {});
    await stream.append(payloadOf("of the new one"));
    now = String(stream.id);
  }
  known.set(name, old);
  return { old: String(old.id), now };
}

const value = Buffer.from("1").toString("base64");
const linearizable = { consistency: "CONSISTENCY_LINEARIZABLE" };
const calls: { rpc: string; what: string; request: (name: string) => JsonObject; idIn?: string; creates?: true }[] = [
  {
    ...{ rpc: "LogService/Append", what: "an append", creates: true as const },
    request: (stream) => ({ stream, records: [{ value }] }),
  },
  { rpc: "LogService/Fence", what: "a fence", request: (stream) => ({ stream }) },
  { rpc: "LogService/Read", what: "a read", request: (stream) => ({ stream }) },
  { rpc: "LogService/Read", what: "a linearizable read", request: (stream) => ({ stream, ...linearizable }) },
  { rpc: "StreamService/TrimStream", what: "a trim", request: (name) => ({ name, logStart: "0" }) },
  {
    ...{ rpc: "StreamService/UpdateStream", what: "a change of settings", idIn: "id" },
    request: (name) => ({ name, settings: { retentionAgeS: "60" } }),
  },
  { rpc: "StreamService/GetStream", what: "a GetStream call", request: (name) => ({ name }), idIn: "id" },
];

for (const [number, { name: caller, canStreamRequests }] of callerKinds().entries())
  describe(caller, () => {
    const call: Caller["call"] = async (...args) => {
      return await present(callers[number], "each kind has a caller").call(...args);
    };

    for (const [at, { rpc, what, request, idIn, creates }] of calls.entries()) {
      test(`${what} goes to the stream that has the name now`, async () => {
        const name = `again/${number}/${at}`;
        const { now } = await goneStream(name, true);
        const { answers, error } = await call(rpc, request(name));
        assert.equal(error, undefined, error?.message);
        const [answer = {}] = answers;
        assert.equal(idIn === undefined ? answer["streamId"] : (answer["stream"] as JsonObject)[idIn], now);
      });

      test(`${what} of a deleted stream ${creates ? "creates it" : "finds none"}`, async () => {
        const name = `deleted/${number}/${at}`;
        const { old } = await goneStream(name, false);
        const { answers, error } = await call(rpc, request(name));
        assert.equal(error?.detail?.reason, creates ? undefined : Reason.STREAM_NOT_FOUND);
        assert.notEqual(answers[0]?.["streamId"], old);
      });

      if (what === "a GetStream call") continue;
      test(`${what} that names the old stream's id never goes to the new stream`, async () => {
        const name = `named/${number}/${at}`;
        const { old, now } = await goneStream(name, true);
        const { error } = await call(rpc, { ...request(name), streamId: old });
        assert.deepEqual([error?.detail?.reason, String(error?.detail?.streamId)], [Reason.STREAM_REPLACED, now]);
      });
    }

    test("a tail follows the stream that has the name now", async () => {
      const name = `followed/${number}`;
      const { now } = await goneStream(name, true);
      const streams = [{ stream: name, start: { earliest: true }, endOffset: "1" }];
      const { answers, error } = await call("LogService/Tail", { streams });
      assert.equal(error, undefined, error?.message);
      const ids = answers.flatMap((frame) => {
        const heartbeat = frame["heartbeat"] as JsonObject | undefined;
        return heartbeat === undefined ? [] : [heartbeat["streamId"]];
      });
      assert.deepEqual(new Set(ids), new Set([now]));
    });

    if (!canStreamRequests) return;
    test("an AppendStream call succeeds when it is retried", async () => {
      const name = `streamed/${number}`;
      const { now } = await goneStream(name, true);
      const requests = [{ stream: name, records: [{ value }] }, { records: [{ value }] }];
      const { error } = await call("LogService/AppendStream", requests);
      const { reason, fate } = error?.detail ?? {};
      assert.deepEqual([error?.code, reason, fate], ["unavailable", Reason.NOT_READY, Fate.NOTHING_WRITTEN]);
      const { answers } = await call("LogService/AppendStream", requests);
      const taken = answers.map((answer) => answer["appended"] as JsonObject);
      assert.deepEqual(
        taken.map(({ streamId, startOffset }) => [streamId, startOffset]),
        [
          [now, "1"],
          [now, "2"],
        ],
      );
    });

    test("an AppendStream call that names the old stream's id never goes to the new stream", async () => {
      const name = `streamed/named/${number}`;
      const { old } = await goneStream(name, true);
      const { error } = await call("LogService/AppendStream", [{ stream: name, streamId: old, records: [{ value }] }]);
      assert.equal(error?.detail?.reason, Reason.STREAM_REPLACED);
    });
  });

test("an AppendStream call doesn't recreate a deleted stream without permission", async () => {
  const permissions = new Permissions();
  permissions.use({ roles: new Map(), rules: [{ subject: "anonymous", allow: ["append"], streams: ["*"] }] });
  const strict = await startTestNode({ wrap: lagging, permissions });
  for (const caller of allCallers(strict.url)) {
    if (caller.canStreamRequests) {
      await goneStream("gone", false, strict);
      const { error } = await caller.call("LogService/AppendStream", [{ stream: "gone", records: [{ value }] }]);
      assert.equal(error?.detail?.reason, Reason.UNAUTHENTICATED, caller.name);
      await assert.rejects(strict.streams.find("gone"), /gone/);
    }
    caller.close();
  }
  await strict.close();
});
