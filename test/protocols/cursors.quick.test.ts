/** Cursors over every protocol, on a node with a real disk. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { present } from "../../src/base/assert.ts";
import { Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { allCallers, type Caller, callerKinds } from "./support/callers.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

const timeout = 60_000;
let node: RealNode | undefined;
let callers: Caller[] = [];

before(
  async () => {
    node = await startRealNode();
    callers = allCallers(node.url);
    await streamOf(any(), "rejects", 5);
  },
  { timeout },
);
after(async () => {
  for (const caller of callers) caller.close();
  await node?.close();
});

const any = () => present(callers[0], "there are callers");

/** The response of a call that succeeds. */
async function ask(caller: Caller, rpc: string, request: JsonObject): Promise<JsonObject> {
  const { answers, error } = await caller.call(rpc, request);
  assert.equal(error, undefined, `${rpc}: ${error?.message}`);
  return present(answers[0], "a unary call has one answer");
}

/** Creates a stream with some records; resolves with its id. */
async function streamOf(caller: Caller, stream: string, records: number): Promise<string> {
  const created = await ask(caller, "StreamService/CreateStream", { name: stream });
  const values = Array.from({ length: records }, () => ({ value: "AA==" }));
  await ask(caller, "LogService/Append", { stream, records: values });
  return String((created["stream"] as JsonObject)["id"]);
}

/** Checks that a cursor has a time, and removes it. */
function untimed(answer: JsonObject): JsonObject | undefined {
  const cursor = answer["cursor"] as JsonObject | undefined;
  if (cursor === undefined) return undefined;
  const { committed, ...rest } = cursor;
  assert.ok(Math.abs(Date.parse(String(committed)) - Date.now()) < timeout, String(committed));
  return rest;
}

describe("a cursor", () => {
  for (const [at, { name: protocol }] of callerKinds().entries()) {
    test(`is committed, read, rewound, listed and deleted over ${protocol}`, { timeout }, async () => {
      const caller = present(callers[at], "there is a caller for each protocol");
      const stream = `all/${at}`;
      const streamId = await streamOf(caller, stream, 10);
      const cursor = "billing/eu-1";
      const named = { stream, streamId, name: cursor };
      assert.deepEqual(await ask(caller, "ConsumerService/GetCursor", { stream, cursor }), {});
      const committed = await ask(caller, "ConsumerService/CommitCursor", { stream, cursor, offset: "7" });
      assert.deepEqual(untimed(committed), { ...named, offset: "7" });
      const late = await ask(caller, "ConsumerService/CommitCursor", { stream, cursor, offset: "3" });
      assert.deepEqual(late, committed);
      const found = await ask(caller, "ConsumerService/GetCursor", { stream, cursor });
      assert.deepEqual(untimed(found), { ...named, offset: "7", lag: "3" });
      const set = await ask(caller, "ConsumerService/SetCursor", { stream, cursor, offset: "2" });
      assert.deepEqual(untimed(set), { ...named, offset: "2" });
      const { cursors } = await ask(caller, "ConsumerService/ListCursors", { stream });
      assert.deepEqual(
        (cursors as JsonObject[]).map((each) => untimed({ cursor: each })),
        [{ ...named, offset: "2", lag: "8" }],
      );
      assert.deepEqual(await ask(caller, "ConsumerService/DeleteCursor", { stream, cursor }), { deleted: true });
      assert.deepEqual(await ask(caller, "ConsumerService/DeleteCursor", { stream, cursor }), {});
      assert.deepEqual(await ask(caller, "ConsumerService/GetCursor", { stream, cursor }), {});
    });
  }
});

describe("cursors", () => {
  test("belong to one stream, and not to a recreated one", { timeout }, async () => {
    const stream = "again";
    const old = await streamOf(any(), stream, 5);
    await ask(any(), "ConsumerService/CommitCursor", { stream, cursor: "a", offset: "5" });
    await ask(any(), "StreamService/DeleteStream", { name: stream });
    const listed = await ask(any(), "ConsumerService/ListCursors", {});
    assert.deepEqual(
      ((listed["cursors"] ?? []) as JsonObject[]).filter((cursor) => cursor["stream"] === stream),
      [],
    );
    await streamOf(any(), stream, 5);
    assert.deepEqual(await ask(any(), "ConsumerService/GetCursor", { stream, cursor: "a" }), {});
    // A worker that still knows the old stream.
    const late = { stream, streamId: old, cursor: "a", offset: "5" };
    const { error } = await any().call("ConsumerService/CommitCursor", late);
    assert.equal(error?.detail?.reason, Reason.STREAM_REPLACED);
    assert.deepEqual(await ask(any(), "ConsumerService/ListCursors", { stream }), {});
  });

  test("are listed in pages, of one stream or all", { timeout }, async () => {
    const streams = ["pages/b", "pages/a"];
    const expected: string[] = [];
    for (const stream of streams) {
      await streamOf(any(), stream, 1);
      for (const cursor of ["z", "m/1", "m"]) {
        await ask(any(), "ConsumerService/CommitCursor", { stream, cursor, offset: "1" });
      }
      expected.push(...["m", "m/1", "z"].map((cursor) => `${stream} ${cursor}`));
    }
    const list = async (stream: string, pageSize: number) => {
      const names: string[] = [];
      for (let pageToken = ""; ;) {
        const page = await ask(any(), "ConsumerService/ListCursors", { stream, pageSize, pageToken });
        const cursors = (page["cursors"] ?? []) as JsonObject[];
        assert.ok(cursors.length <= pageSize);
        names.push(...cursors.map((cursor) => `${cursor["stream"]} ${cursor["name"]}`));
        pageToken = String(page["nextPageToken"] ?? "");
        if (pageToken === "") return names.filter((name) => name.startsWith("pages/"));
      }
    };
    for (const pageSize of [1, 2, 3, 100]) {
      assert.deepEqual(await list("", pageSize), expected);
      assert.deepEqual(await list("pages/a", pageSize), expected.slice(3));
    }
  });

  const rejected: readonly { name: string; request: JsonObject; reason: Reason; field?: string }[] = [
    { name: "past the end of the stream", request: { offset: "6" }, reason: Reason.PAST_END },
    { name: "without a name", request: { cursor: "" }, reason: Reason.INVALID_FIELD, field: "cursor" },
    { name: "with a strange name", request: { cursor: "a b" }, reason: Reason.INVALID_FIELD, field: "cursor" },
    { name: "with a long name", request: { cursor: "a".repeat(256) }, reason: Reason.INVALID_FIELD, field: "cursor" },
    { name: "of no stream", request: { stream: "none" }, reason: Reason.STREAM_NOT_FOUND },
  ];
  for (const { name, request, reason, field = "" } of rejected) {
    test(`${name} are rejected`, { timeout }, async () => {
      for (const rpc of ["ConsumerService/CommitCursor", "ConsumerService/SetCursor"]) {
        const { error } = await any().call(rpc, { stream: "rejects", cursor: "a", offset: "5", ...request });
        assert.deepEqual([error?.detail?.reason, error?.detail?.field], [reason, field], error?.message);
      }
    });
  }

  test("of one stream are limited, and those of others are not affected", { timeout }, async () => {
    const [stream, other] = ["many", "few"];
    for (const each of [stream, other]) await streamOf(any(), each, 1);
    const commit = (of: string, cursor: string) =>
      any().call("ConsumerService/CommitCursor", { stream: of, cursor, offset: "1" });
    const outcomes = await Promise.all(Array.from({ length: 1_001 }, (_, at) => commit(stream, `c${at}`)));
    const errors = outcomes.flatMap(({ error }) => error ?? []);
    assert.deepEqual(
      errors.map(({ detail }) => detail?.limit?.name),
      ["cursors_of_stream_max"],
    );
    assert.equal((await commit(other, "c")).error, undefined);
    assert.equal((await commit(stream, "c0")).error, undefined);
  });

  test("can't be changed through the system stream that stores them", { timeout }, async () => {
    const name = "_consumers";
    await streamOf(any(), "own", 1);
    await ask(any(), "ConsumerService/CommitCursor", { stream: "own", cursor: "a", offset: "1" });
    const changes: [string, JsonObject][] = [
      ["LogService/Append", { stream: name, records: [{ value: "AA==" }] }],
      ["StreamService/TrimStream", { name, logStart: "1" }],
      ["StreamService/UpdateStream", { name, settings: { retentionAgeS: "1" } }],
      ["StreamService/DeleteStream", { name }],
    ];
    for (const [rpc, request] of changes) {
      const { error } = await any().call(rpc, request);
      assert.equal(error?.detail?.reason, Reason.INVALID_FIELD, rpc);
    }
  });
});
