/** Groups over every protocol, on a node with a real disk. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { present } from "../../src/base/assert.ts";
import { Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { until } from "../support/until.ts";
import { allCallers, type Caller, callerKinds } from "./support/callers.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

const timeout = 60_000;
let node: RealNode | undefined;
let callers: Caller[] = [];

before(
  async () => {
    node = await startRealNode();
    callers = allCallers(node.url);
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

const base64 = (text: string) => Buffer.from(text).toString("base64");

/** Appends a record for each `key=value`; without a `=`, it has no key. */
async function append(stream: string, ...records: string[]): Promise<void> {
  await ask(any(), "LogService/Append", {
    stream,
    records: records.map((record) => {
      const [key = "", value] = record.split("=");
      return value === undefined ? { value: base64(key) } : { key: base64(key), value: base64(value) };
    }),
  });
}

interface Received {
  readonly leaseId: string;
  /** `OFFSET value`, followed by the delivery count if it is above 1. */
  readonly records: readonly string[];
}

async function receive(stream: string, request: JsonObject = {}, caller = any()): Promise<Received> {
  const { leaseId = "0", records = [] } = await ask(caller, "ConsumerService/ReceiveRecords", {
    ...{ stream, group: "g" },
    ...request,
  });
  const received = (records as JsonObject[]).map(({ offset = "0", deliveries, record }) => {
    const value = Buffer.from(String((record as JsonObject)["value"]), "base64").toString();
    return deliveries === 1 ? `${offset} ${value}` : `${offset} ${value} ${deliveries}`;
  });
  return { leaseId: String(leaseId), records: received };
}

/** Calls an RPC on leased records. Returns the offsets that the lease no longer holds. */
async function change(rpc: string, stream: string, leaseId: string, offsets: string[], more: JsonObject = {}) {
  const request = { stream, group: "g", leaseId, offsets, ...more };
  return (await ask(any(), `ConsumerService/${rpc}`, request))["lostOffsets"] ?? [];
}

describe("records", () => {
  for (const [at, { name: protocol }] of callerKinds().entries()) {
    test(`are leased to one worker each, and not again once acknowledged, over ${protocol}`, { timeout }, async () => {
      const caller = present(callers[at], "there is a caller for each protocol");
      const stream = `all/${at}`;
      await append(stream, "a", "b", "c");
      const first = await receive(stream, { maxRecords: 2 }, caller);
      assert.deepEqual(first.records, ["0 a", "1 b"]);
      const second = await receive(stream, {}, caller);
      assert.deepEqual(second.records, ["2 c"]);
      assert.deepEqual((await receive(stream, {}, caller)).records, []);
      assert.deepEqual(await change("AcknowledgeRecords", stream, first.leaseId, ["0", "1"]), []);
      assert.deepEqual(await change("ReleaseRecords", stream, second.leaseId, ["2"]), []);
      assert.deepEqual((await receive(stream, {}, caller)).records, ["2 c 2"]);
    });
  }

  test("of one key are leased one after the other", { timeout }, async () => {
    const stream = "keys";
    await append(stream, "k=1", "k=2", "other=3", "4");
    const first = await receive(stream);
    assert.deepEqual(first.records, ["0 1", "2 3", "3 4"]);
    assert.deepEqual((await receive(stream)).records, []);
    await change("AcknowledgeRecords", stream, first.leaseId, ["0"]);
    assert.deepEqual((await receive(stream)).records, ["1 2"]);
  });

  test("are delivered again when their lease ends, and then belong to the next worker", { timeout }, async () => {
    const stream = "ends";
    await append(stream, "a", "b");
    const first = await receive(stream, { leaseMs: 1_000 });
    const again = await receive(stream, { waitMs: 30_000, maxRecords: 1 });
    assert.deepEqual(again.records, ["0 a 2"]);
    // No other worker has leased the second record yet.
    assert.deepEqual(await change("AcknowledgeRecords", stream, first.leaseId, ["0", "1"]), ["0"]);
    assert.deepEqual(await change("AcknowledgeRecords", stream, again.leaseId, ["0"]), []);
    assert.deepEqual((await receive(stream)).records, []);
  });

  test("that no worker received can be released without counting as a delivery", { timeout }, async () => {
    const stream = "undelivered";
    await append(stream, "a");
    const { leaseId } = await receive(stream);
    assert.deepEqual(await change("ReleaseRecords", stream, leaseId, ["0"], { undelivered: true }), []);
    assert.deepEqual((await receive(stream)).records, ["0 a"]);
  });

  test("of an undone call are free at once, and their delivery doesn't count", { timeout }, async () => {
    const stream = "undone";
    const undo = (receiveId: string) => change("ReleaseRecords", stream, "0", [], { receiveId });
    await append(stream, "a", "b");
    await receive(stream, { receiveId: "1", maxRecords: 1 });
    await receive(stream, { receiveId: "2" });
    await undo("1");
    assert.deepEqual((await receive(stream)).records, ["0 a"]);
    await undo("1");
    // This release overtakes its call.
    await undo("3");
    await append(stream, "c");
    assert.deepEqual((await receive(stream, { receiveId: "3", waitMs: 30_000 })).records, []);
    assert.deepEqual((await receive(stream)).records, ["2 c"]);
  });

  test("that are released as dead are moved at once, if there is a dead-letter stream", { timeout }, async () => {
    const [stream, dead] = ["hopeless", "hopeless/dead"];
    await append(dead, "first");
    await append(stream, "k=bad", "k=good");
    await change("ReleaseRecords", stream, (await receive(stream)).leaseId, ["0"], { dead: true });
    const again = await receive(stream);
    assert.deepEqual(again.records, ["0 bad 2"]);
    await ask(any(), "ConsumerService/SetGroup", { stream, group: "g", deadLetterStream: dead });
    await change("ReleaseRecords", stream, again.leaseId, ["0"], { dead: true });
    assert.deepEqual((await receive(stream)).records, ["1 good"]);
    const read = await ask(any(), "LogService/Read", { stream: dead, start: { offset: "1" } });
    assert.ok(JSON.stringify(read).includes(JSON.stringify({ name: "tailrace-deliveries", value: base64("2") })));
  });

  test("get their last delivery alone after a lease has expired", { timeout }, async () => {
    const stream = "crash";
    await append("crash/dead", "first");
    await append(stream, "a", "b");
    const group = { stream, group: "g" };
    await ask(any(), "ConsumerService/SetGroup", { ...group, deadLetterStream: "crash/dead", deliveriesMax: 1 });
    await receive(stream, { leaseMs: 1_000 });
    const { records, alone } = await ask(any(), "ConsumerService/ReceiveRecords", { ...group, waitMs: 30_000 });
    assert.deepEqual([(records as JsonObject[]).length, alone], [1, true]);
  });

  test("of other keys pass 10,000 records of a failing key, which follow in order", { timeout }, async () => {
    const stream = "busy";
    const describe = async () => {
      const { group } = await ask(any(), "ConsumerService/GetGroup", { stream, group: "g" });
      const { lag, open, skipped, oldestOffset } = group as JsonObject;
      return { lag, open, skipped, oldestOffset };
    };
    for (let batch = 0; batch < 10; batch++) await append(stream, ...Array(1_000).fill("k=x"));
    await append(stream, "other=y");
    const first = await receive(stream);
    await change("ReleaseRecords", stream, first.leaseId, ["0"], { delayMs: 60_000 });
    const other = await receive(stream, { waitMs: 30_000 });
    assert.deepEqual(other.records, ["10000 y"]);
    await change("AcknowledgeRecords", stream, other.leaseId, ["10000"]);
    await change("AcknowledgeRecords", stream, first.leaseId, ["0"]);
    await ask(any(), "LogService/Append", { stream, close: true });
    assert.deepEqual(await describe(), { lag: "9999", open: undefined, skipped: "9999", oldestOffset: "1" });
    for (let offset = 1; offset < 120; offset++) {
      const { leaseId, records } = await receive(stream);
      assert.deepEqual(records, [`${offset} x`]);
      await change("AcknowledgeRecords", stream, leaseId, [`${offset}`]);
    }
    assert.equal((await describe()).lag, "9880");
  });

  test("cause no writes while workers wait for them", { timeout }, async () => {
    const stream = "idle";
    await append(stream, "k=1", "k=2");
    await receive(stream);
    const written = async () => {
      const { stream: log } = await ask(any(), "StreamService/GetStream", { name: "_consumers" });
      return (log as JsonObject)["highWatermark"];
    };
    const before = await written();
    const waiting = await Promise.all(Array.from({ length: 20 }, () => receive(stream, { waitMs: 1_000 })));
    assert.deepEqual(
      waiting.flatMap(({ records }) => records),
      [],
    );
    assert.equal(await written(), before);
  });

  test("reach every waiting worker", { timeout }, async () => {
    const stream = "waits";
    await append(stream, "first");
    await receive(stream);
    const waiting = Array.from({ length: 5 }, () => receive(stream, { waitMs: 30_000, maxRecords: 1 }));
    await append(stream, "a", "b", "c", "d", "e");
    const received = await Promise.all(waiting);
    assert.deepEqual(received.flatMap(({ records }) => records).sort(), ["1 a", "2 b", "3 c", "4 d", "5 e"]);
  });
});

describe("a group", () => {
  const groupOf = async (stream: string) => {
    const { group } = await ask(any(), "ConsumerService/GetGroup", { stream, group: "g" });
    return group as JsonObject | undefined;
  };

  for (const [at, { name: protocol }] of callerKinds().entries()) {
    test(`is created, changed, listed and deleted over ${protocol}`, { timeout }, async () => {
      const caller = present(callers[at], "there is a caller for each protocol");
      const stream = `groups/${at}`;
      const dead = `groups/${at}/dead`;
      await append(stream, "a", "b", "c");
      await append(dead, "first");
      const named = { stream, group: "g" };
      assert.deepEqual(await ask(caller, "ConsumerService/GetGroup", named), {});
      const set = { leaseMs: 5_000, deadLetterStream: dead, deliveriesMax: 3, offset: "1" };
      await ask(caller, "ConsumerService/SetGroup", { ...named, ...set });
      await receive(stream, { maxRecords: 1 }, caller);
      const { group } = await ask(caller, "ConsumerService/GetGroup", named);
      const { streamId, ...found } = group as JsonObject;
      const expected = { stream, name: "g", leaseMs: 5_000, deadLetterStream: dead, deliveriesMax: 3 };
      assert.deepEqual(found, { ...expected, nextOffset: "2", open: 1, oldestOffset: "1", lag: "2" });
      const { groups } = await ask(caller, "ConsumerService/ListGroups", { stream });
      assert.deepEqual(groups, [group]);
      assert.deepEqual(await ask(caller, "ConsumerService/DeleteGroup", { ...named, streamId: String(streamId) }), {
        deleted: true,
      });
      assert.deepEqual(await ask(caller, "ConsumerService/DeleteGroup", named), {});
    });
  }

  test("restarts at the offset that it is set to, and its old leases are void", { timeout }, async () => {
    const stream = "reset";
    await append(stream, "a", "b", "c");
    const { leaseId } = await receive(stream);
    await change("AcknowledgeRecords", stream, leaseId, ["0", "1"]);
    await ask(any(), "ConsumerService/SetGroup", { stream, group: "g", offset: "1" });
    assert.deepEqual(await change("AcknowledgeRecords", stream, leaseId, ["0", "1", "2"]), ["1", "2"]);
    assert.deepEqual((await receive(stream)).records, ["1 b", "2 c"]);
    // Without an offset, only the settings change.
    await ask(any(), "ConsumerService/SetGroup", { stream, group: "g", leaseMs: 1_000 });
    assert.equal((await groupOf(stream))?.["open"], 2);
  });

  test("starts at start_offset only if it is new", { timeout }, async () => {
    const stream = "start";
    await append(stream, "a", "b", "c");
    for (const startOffset of ["1", "2"])
      await ask(any(), "ConsumerService/SetGroup", { stream, group: "g", startOffset });
    assert.deepEqual((await receive(stream)).records, ["1 b", "2 c"]);
  });

  test("that is deleted fails the calls that need it, and comes back with another id", { timeout }, async () => {
    const group = { stream: "deleted", group: "g" };
    const idOf = async () => (await ask(any(), "ConsumerService/ReceiveRecords", group))["groupId"];
    await append(group.stream, "a");
    const id = await idOf();
    const waiting = any().call("ConsumerService/ReceiveRecords", { ...group, mustExist: true, waitMs: 30_000 });
    assert.equal(await idOf(), id);
    await ask(any(), "ConsumerService/DeleteGroup", group);
    assert.equal((await waiting).error?.detail?.reason, Reason.GROUP_NOT_FOUND);
    assert.deepEqual(await ask(any(), "ConsumerService/GetGroup", group), {});
    assert.notEqual(await idOf(), id);
  });

  test("counts the records that were deleted before they were acknowledged", { timeout }, async () => {
    const stream = "trimmed";
    await append(stream, "a", "b", "c", "d", "e");
    const { leaseId } = await receive(stream, { maxRecords: 2 });
    await ask(any(), "StreamService/TrimStream", { name: stream, logStart: "4" });
    // The two leased records still count as open.
    assert.equal((await groupOf(stream))?.["deleted"], "2");
    await change("ReleaseRecords", stream, leaseId, ["0", "1"]);
    assert.deepEqual((await receive(stream)).records, ["4 e"]);
    assert.equal((await groupOf(stream))?.["deleted"], "4");
  });

  test("that is created after a trim counts no records as deleted", { timeout }, async () => {
    const stream = "trimmed/before";
    await append(stream, "a", "b");
    await ask(any(), "StreamService/TrimStream", { name: stream, logStart: "1" });
    await ask(any(), "ConsumerService/SetGroup", { stream, group: "g", leaseMs: 1_000 });
    assert.deepEqual((await receive(stream)).records, ["1 b"]);
    assert.equal((await groupOf(stream))?.["deleted"], undefined);
  });

  test("leases a large record alone", { timeout }, async () => {
    const stream = "large";
    const large = "x".repeat(100_000);
    await append(stream, large, "b", "c");
    assert.deepEqual((await receive(stream, { maxBytes: 1_000 })).records, [`0 ${large}`]);
    assert.deepEqual((await receive(stream, { maxBytes: 1_000 })).records, ["1 b", "2 c"]);
  });

  test("moves records to its dead-letter stream after their last delivery", { timeout }, async () => {
    const [stream, dead] = ["poison", "poison/dead"];
    await append(dead, "first");
    await append(stream, "k=bad", "k=good");
    const set = { stream, group: "g", deadLetterStream: dead, deliveriesMax: 2 };
    await ask(any(), "ConsumerService/SetGroup", set);
    for (const expected of ["0 bad", "0 bad 2"]) {
      const { leaseId, records } = await receive(stream);
      assert.deepEqual(records, [expected]);
      await change("ReleaseRecords", stream, leaseId, ["0"]);
    }
    assert.deepEqual((await receive(stream)).records, ["1 good"]);
    const { batches } = await ask(any(), "LogService/Read", { stream: dead, start: { offset: "1" } });
    const [record] = (batches as JsonObject[]).flatMap((batch) => batch["records"] as JsonObject[]);
    const headers = { stream, offset: "0", group: "g", deliveries: "2" };
    assert.deepEqual(record, {
      ...{ key: base64("k"), value: base64("bad") },
      headers: Object.entries(headers).map(([name, value]) => ({ name: `tailrace-${name}`, value: base64(value) })),
    });
  });

  test("keeps records that its dead-letter stream rejects", { timeout }, async () => {
    const [stream, dead] = ["kept", "kept/dead"];
    await append(dead, "first");
    await append(stream, "bad");
    const settings = { leaseMs: 1_000, deadLetterStream: dead, deliveriesMax: 1 };
    await ask(any(), "ConsumerService/SetGroup", { stream, group: "g", ...settings });
    const { leaseId } = await receive(stream);
    await change("ReleaseRecords", stream, leaseId, ["0"]);
    await ask(any(), "StreamService/DeleteStream", { name: dead });
    const request = { stream, group: "g", waitMs: 10_000 };
    const { error } = await any().call("ConsumerService/ReceiveRecords", request);
    assert.deepEqual([error?.detail?.reason, error?.detail?.stream], [Reason.STREAM_NOT_FOUND, dead]);
    await append(dead, "first");
    await until(async () => {
      await receive(stream);
      return (await groupOf(stream))?.["open"] === undefined;
    });
    const { stream: moved } = await ask(any(), "StreamService/GetStream", { name: dead });
    assert.equal((moved as JsonObject)["highWatermark"], "2");
  });

  test("belongs to one stream, and not to a recreated one", { timeout }, async () => {
    const stream = "again";
    await append(stream, "a", "b");
    const { leaseId } = await receive(stream);
    const streamId = String((await groupOf(stream))?.["streamId"]);
    await ask(any(), "StreamService/DeleteStream", { name: stream });
    await append(stream, "c");
    const late = { stream, streamId, group: "g", leaseId, offsets: ["0"] };
    const { error } = await any().call("ConsumerService/AcknowledgeRecords", late);
    assert.equal(error?.detail?.reason, Reason.STREAM_REPLACED);
    assert.deepEqual((await receive(stream)).records, ["0 c"]);
    assert.deepEqual(await change("AcknowledgeRecords", stream, leaseId, ["0"]), ["0"]);
  });

  test("is not created if the stream has too many groups", { timeout }, async () => {
    await append("many", "a");
    const create = (group: string) => any().call("ConsumerService/ReceiveRecords", { stream: "many", group });
    const outcomes = await Promise.all(Array.from({ length: 101 }, (_, at) => create(`g${at}`)));
    const errors = outcomes.flatMap(({ error }) => error ?? []);
    assert.deepEqual(
      errors.map(({ detail }) => detail?.limit?.name),
      ["groups_of_stream_max"],
    );
  });

  const rejected: readonly { rpc: string; request: JsonObject; field: string }[] = [
    { rpc: "ReceiveRecords", request: { group: "" }, field: "group" },
    { rpc: "ReceiveRecords", request: { maxRecords: 1_001 }, field: "max_records" },
    { rpc: "ReceiveRecords", request: { leaseMs: 999 }, field: "lease_ms" },
    { rpc: "ReceiveRecords", request: { waitMs: 30_001 }, field: "wait_ms" },
    { rpc: "ExtendLease", request: { leaseMs: 43_200_001 }, field: "lease_ms" },
    { rpc: "ReleaseRecords", request: { delayMs: 43_200_001 }, field: "delay_ms" },
    { rpc: "AcknowledgeRecords", request: { offsets: Array(1_001).fill("0") }, field: "offsets" },
    { rpc: "SetGroup", request: { deliveriesMax: 0 }, field: "deliveries_max" },
    { rpc: "SetGroup", request: { deadLetterStream: "rejects" }, field: "dead_letter_stream" },
    { rpc: "SetGroup", request: { deadLetterStream: "_audit" }, field: "dead_letter_stream" },
  ];
  test("rejects invalid requests", { timeout }, async () => {
    await append("rejects", "a");
    for (const { rpc, request, field } of rejected) {
      const { error } = await any().call(`ConsumerService/${rpc}`, { stream: "rejects", group: "g", ...request });
      assert.equal(error?.detail?.field, field, `${rpc} ${error?.message}`);
    }
    const { error } = await any().call("ConsumerService/SetGroup", { stream: "rejects", group: "g", offset: "2" });
    assert.equal(error?.detail?.reason, Reason.PAST_END);
  });
});
