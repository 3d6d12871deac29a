import assert from "node:assert/strict";
import { test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { payloadOf, type StreamsTestOptions, streamsOf } from "../../test/support/streams.ts";
import { until } from "../../test/support/until.ts";
import { present } from "../base/assert.ts";
import { BatchKind } from "../model/batch.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { LocalStream } from "./local-stream.ts";
import { notRenewed } from "./stream-errors.ts";
import type { Stream } from "./types.ts";

const mebibyte = "x".repeat(1 << 20);

/** A stream with five records. */
async function setUp(options: StreamsTestOptions = {}) {
  const folder = new MemoryFolder();
  const { stream } = await (await streamsOf(folder, options)).create("a", {});
  assert.ok(stream instanceof LocalStream);
  await stream.append(payloadOf("a", "b", "c", "d", "e"));
  const { batches } = present(folder.log(stream.id), "the log exists");
  return { folder, stream, batches, replica: stream.log.ensureReplica() };
}

function at(offset: number, text = "state") {
  return { offset, contentType: "text/plain", value: new TextEncoder().encode(text), hash: new Uint8Array(32) };
}

async function stateOf(stream: Stream) {
  const snapshot = await stream.readSnapshot();
  return snapshot && [snapshot.offset, new TextDecoder().decode(snapshot.value)];
}

test("a rejected snapshot writes nothing, and the old one stays", async () => {
  const { stream, batches } = await setUp({ defaults: { batchMaxBytes: 2048 } });
  await assertRejectsWith(stream.setSnapshot(at(0)), { reason: "below_log_start" });
  await stream.setSnapshot(at(3));
  const written = batches.length;
  await assertRejectsWith(stream.setSnapshot(at(2)), { reason: "stale_snapshot", message: /at offset 3/ });
  await assertRejectsWith(stream.setSnapshot(at(6)), { reason: "past_end" });
  await assertRejectsWith(stream.setSnapshot(at(4, "x".repeat(2049))), { reason: "limit", message: /batch_max_bytes/ });
  assert.deepEqual([batches.length, await stateOf(stream)], [written, [3, "state"]]);
});

test("a retry writes nothing, and other content at the same offset replaces the value", async () => {
  const { stream } = await setUp();
  await stream.setSnapshot(at(2));
  const first = await stream.setSnapshot(at(4));
  assert.deepEqual(await stream.setSnapshot(at(4)), first);
  assert.equal((await stream.setSnapshot({ ...at(4), contentType: "" })).contentType, "");
  const { previousOffset } = await stream.setSnapshot(at(4, "repaired"));
  assert.deepEqual([first.previousOffset, previousOffset, await stateOf(stream)], [2, 2, [4, "repaired"]]);
});

test("a batch with an outdated offset has no effect", async () => {
  const { stream } = await setUp();
  await stream.trim(2);
  await stream.change(controlKinds.snapshot, at(2));
  assert.equal(stream.log.machine.facts.snapshot, undefined);
  await stream.setSnapshot(at(4));
  await stream.change(controlKinds.snapshot, at(3));
  assert.deepEqual(await stateOf(stream), [4, "state"]);
});

test("a trim keeps the record before the snapshot, unless it may drop the snapshot", async () => {
  const { stream } = await setUp();
  await stream.setSnapshot(at(3));
  await assertRejectsWith(stream.trim(4), { reason: "trim_past_snapshot" });
  assert.deepEqual([await stream.trim(2, { dropSnapshot: true }), await stateOf(stream)], [2, [3, "state"]]);
  await stream.setSnapshot(at(5, mebibyte));
  assert.deepEqual([await stream.trim(5), (await stream.readSnapshot())?.value.length], [4, 1 << 20]);
  assert.deepEqual([await stream.trim(5, { dropSnapshot: true }), await stateOf(stream)], [5, undefined]);
});

test("a trim is rejected if another leader has saved a snapshot during its disk read", async () => {
  const { stream, replica } = await setUp();
  replica.baseIndexFor = async () => {
    await replica.append({ kind: BatchKind.snapshot, payload: controlKinds.snapshot.encode(at(2)), recordCount: 0 });
    return 0;
  };
  await assert.rejects(stream.trim(4), { name: "RejectedError" });
  assert.deepEqual(await stateOf(stream), [2, "state"]);
});

test("a snapshot counts only once it is committed", async () => {
  const { stream, folder } = await setUp();
  await stream.setSnapshot(at(2));
  folder.hold = true;
  const saving = stream.setSnapshot(at(5));
  await until(() => stream.log.machine.latestFacts.snapshot?.offset === 5);
  assert.deepEqual(await stateOf(stream), [2, "state"]);
  const trimming = assertRejectsWith(stream.trim(4), { reason: "trim_past_snapshot" });
  folder.refuse = 1;
  folder.release();
  await Promise.all([assertRejectsWith(saving, { reason: "disk_full" }), trimming]);
});

test("the pointer survives a restart, also in a checkpoint, and retains no payload", async () => {
  const { stream, folder } = await setUp();
  await stream.setSnapshot(at(2));
  const saved = await stream.setSnapshot(at(4));
  const replayed = (await streamsOf(folder.reopen())).get("a");
  await stream.changes.seal();
  for (const each of [stream, replayed, (await streamsOf(folder.reopen())).get("a")]) {
    assert.deepEqual([await stateOf(each), each.snapshotPointer], [[4, "state"], saved]);
    assert.equal(each.snapshotPointer?.hash.buffer.byteLength, 32);
  }
});

test("a snapshot needs free space, like an append", async () => {
  const { stream, folder } = await setUp({ limits: { storedMaxBytes: 1 << 20 } });
  const saved = await stream.setSnapshot(at(2));
  await assertRejectsWith(stream.setSnapshot(at(3, mebibyte)), { reason: "limit", message: /stored_max_bytes/ });
  folder.isFull = true;
  await assertRejectsWith(stream.setSnapshot(at(3)), { reason: "disk_full" });
  assert.deepEqual(await stream.setSnapshot(at(2)), saved);
});

test("a snapshot is not saved unless the idle lifetime is renewed", async () => {
  const { stream } = await setUp({ defaults: { idleTtlS: 3600 } });
  stream.log.context.renewals.admit = (_, { fail }) => fail(notRenewed("a", undefined));
  await assertRejectsWith(stream.setSnapshot(at(2)), { reason: "not_ready" });
});

test("retention deletes a snapshot with its last record", async () => {
  const { stream } = await setUp({ defaults: { retentionAgeS: 60 } });
  await stream.setSnapshot(at(5));
  await stream.retain(1e9);
  assert.deepEqual(
    [stream.logStart, await stateOf(stream), stream.log.machine.facts.snapshot],
    [5, undefined, undefined],
  );
});

test("saves are rejected before they make retention delete their own record", async () => {
  const { stream } = await setUp({ defaults: { retentionBytes: 2 << 20 } });
  const rejection = { reason: "limit", message: /retention_bytes/ } as const;
  const save = (offset: number, version: number) => stream.setSnapshot(at(offset, `${version}`.padEnd(300_000)));
  await assertRejectsWith(stream.setSnapshot(at(5, "x".repeat(2_200_000))), rejection);
  for (let version = 0; version < 7; version++) await save(5, version);
  await assertRejectsWith(save(5, 7), rejection);
  for (let offset = 6; offset < 30; offset++) {
    await stream.retain(0);
    assert.equal(stream.snapshotPointer?.offset, offset - 1);
    await stream.append(payloadOf("f"));
    await save(offset, 0);
  }
  assert.ok((await stream.describe()).storedBytes < 4 << 20);
});

test("a read that a trim overtakes returns the later snapshot", async () => {
  const { stream, replica } = await setUp();
  const { index } = await stream.setSnapshot(at(5));
  const { readLog } = stream;
  stream.readLog = async (range) => {
    stream.readLog = readLog;
    await stream.changes.seal();
    await stream.append(payloadOf("f"));
    await stream.setSnapshot(at(6, "later"));
    await stream.trim(6);
    assert.ok(replica.storage.base.index > index);
    return await stream.readLog(range);
  };
  assert.deepEqual(await stateOf(stream), [6, "later"]);
});

test("a read doesn't return a snapshot whose record was trimmed meanwhile", async () => {
  const { stream } = await setUp();
  await stream.setSnapshot(at(3));
  const { readLog } = stream;
  stream.readLog = async (range) => {
    stream.readLog = readLog;
    const batches = await stream.readLog(range);
    await stream.setSnapshot(at(5, "later"));
    await stream.trim(5);
    return batches;
  };
  assert.deepEqual(await stateOf(stream), [5, "later"]);
});

test("a lost batch is reported, and saving the same state repairs it", async () => {
  const { stream, batches } = await setUp();
  const { index } = await stream.setSnapshot(at(5));
  Object.assign(batches[index] ?? {}, { kind: BatchKind.fence });
  await assertRejectsWith(stream.readSnapshot(), { reason: "damaged" });
  await stream.setSnapshot(at(5));
  assert.deepEqual(await stateOf(stream), [5, "state"]);
});
