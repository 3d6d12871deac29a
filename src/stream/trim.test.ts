import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import fc from "../../test/support/properties.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { BatchKind } from "../model/batch.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { checkpointPrefixBytes, decodeCheckpoint } from "../wire/checkpoint.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { LocalStream } from "./local-stream.ts";
import type { Stream } from "./types.ts";

async function streamOf(folder: MemoryFolder): Promise<Stream> {
  return (await (await streamsOf(folder)).create("a", {})).stream;
}

async function appendMany(stream: Stream, count: number): Promise<void> {
  for (let record = 0; record < count; record++) await stream.append(payloadOf(String(record)));
}

/** The log start in each checkpoint, and the one that the trims before it determine. */
function checkpoints(folder: MemoryFolder, group: number): { stored: number; replayed: number }[] {
  let replayed = 0;
  return (folder.log(group)?.batches ?? []).flatMap(({ kind, payload }) => {
    if (kind === BatchKind.trim) replayed = controlKinds.trim.decode(payload).logStart;
    if (kind !== BatchKind.checkpoint) return [];
    return [{ stored: decodeCheckpoint(payload.subarray(checkpointPrefixBytes)).logStart, replayed }];
  });
}

describe("trim()", () => {
  test("moves log start forward, at most to the high watermark", async () => {
    const stream = await streamOf(new MemoryFolder());
    await appendMany(stream, 5);
    assert.equal(await stream.trim(0), 0);
    assert.equal(await stream.trim(3), 3);
    assert.equal(await stream.trim(2), 3);
    await assertRejectsWith(stream.trim(6), { reason: "past_end", facts: { logStart: 3, nextOffset: 5, stream: "a" } });
    assert.equal(await stream.trim(5), 5);
    assert.deepEqual([stream.logStart, stream.highWatermark], [5, 5]);
    const { firstAppendTimeMicros, lastAppendTimeMicros } = await stream.describe();
    assert.deepEqual([firstAppendTimeMicros, lastAppendTimeMicros], [undefined, undefined]);
  });

  test("reads below log start are rejected, and other kinds of start begin at log start", async () => {
    const stream = await streamOf(new MemoryFolder());
    await appendMany(stream, 5);
    await stream.trim(3);
    const read = { maxBytes: 1000, controlBatches: false };
    await assertRejectsWith(stream.read({ startOffset: 2, ...read }), {
      reason: "below_log_start",
      facts: { logStart: 3 },
    });
    assert.equal((await stream.read({ startOffset: 3, ...read })).nextOffset, 5);
    await assertRejectsWith(stream.resolve({ at: "offset", offset: 2 }), { reason: "below_log_start" });
    assert.equal(await stream.resolve({ at: "earliest" }), 3);
    assert.equal(await stream.resolve({ at: "time", micros: 0 }), 3);
    assert.equal(await stream.resolve({ at: "before_end", count: 100 }), 3);
  });

  test("is rejected if its segment was truncated meanwhile", async () => {
    const folder = new MemoryFolder();
    folder.rollAfterBatches = 3;
    const stream = await streamOf(folder);
    assert.ok(stream instanceof LocalStream);
    await appendMany(stream, 9);
    const { replica } = stream.log;
    assert.ok(replica);
    const { baseIndexFor } = replica;
    // No segment begins there.
    replica.baseIndexFor = async () => 2;
    const written = folder.log(stream.id)?.batches.length;
    await assert.rejects(stream.trim(5), { name: "RejectedError", message: "no segment begins at index 2 any more" });
    assert.equal(folder.log(stream.id)?.batches.length, written);
    replica.baseIndexFor = baseIndexFor;
    assert.equal(await stream.trim(5), 5);
  });

  test("a trim that changes nothing writes nothing", async () => {
    const folder = new MemoryFolder();
    const stream = await streamOf(folder);
    await appendMany(stream, 2);
    await stream.trim(1);
    const frames = folder.frames.length;
    await stream.trim(1);
    await stream.trim(0);
    assert.equal(folder.frames.length, frames);
  });

  test("the first trim after a restart knows log start", async () => {
    const folder = new MemoryFolder();
    const stream = await streamOf(folder);
    await appendMany(stream, 5);
    await stream.trim(4);
    const again = (await streamsOf(folder.reopen())).get("a");
    assert.equal(await again.trim(1), 4);
  });

  test("a trim that a full disk rejected changes nothing, not even in later checkpoints", async () => {
    const folder = new MemoryFolder();
    folder.rollAfterBatches = 2;
    const stream = await streamOf(folder);
    await appendMany(stream, 5);
    folder.refuse = 1;
    await assertRejectsWith(stream.trim(4), { reason: "disk_full", facts: { stream: "a", fate: "nothing_written" } });
    assert.equal(stream.logStart, 0);
    await appendMany(stream, 5);
    assert.ok(checkpoints(folder, stream.id).every(({ stored }) => stored === 0));
  });

  test("works on a disk that is too full for appends", async () => {
    const folder = new MemoryFolder();
    const stream = await streamOf(folder);
    await appendMany(stream, 3);
    folder.isFull = true;
    await assertRejectsWith(stream.append(payloadOf("x")), { reason: "disk_full" });
    assert.equal(await stream.trim(2), 2);
  });

  test("removes older segments first if the disk has no space to flush the new base", async () => {
    const folder = new MemoryFolder();
    folder.rollAfterBatches = 3;
    const stream = await streamOf(folder);
    await appendMany(stream, 20);
    const log = folder.log(stream.id) ?? assert.fail();
    const [flushed, wanted] = [await log.segmentBelow(4), await log.segmentBelow(19)];
    const truncatePrefix = log.truncatePrefix.bind(log);
    log.truncatePrefix = async (index) => {
      if (index > flushed && log.base.index === 0) throw new NoSpaceError("the disk is full");
      await truncatePrefix(index);
    };
    await stream.trim(19);
    assert.equal(log.base.index, wanted);
  });

  test("of all records also removes the active segment, even on a full disk", async () => {
    const folder = new MemoryFolder();
    const stream = await streamOf(folder);
    for (let record = 0; record < 2; record++) await stream.append(payloadOf("x".repeat(600_000)));
    folder.isFull = true;
    assert.equal(await stream.trim(1), 1);
    assert.equal(folder.log(stream.id)?.base.index, 0);
    assert.equal(await stream.trim(2), 2);
    const { logStart, highWatermark, storedBytes } = await stream.describe();
    assert.deepEqual([logStart, highWatermark], [2, 2]);
    assert.ok(storedBytes < 1000, `${storedBytes} bytes`);
    const frames = folder.frames.length;
    assert.equal(await stream.trim(2), 2);
    assert.equal(folder.frames.length, frames, "an empty stream gets no writes");
  });

  test("of all records removes the segments before the one that gets a record meanwhile", async () => {
    const folder = new MemoryFolder();
    folder.rollAfterBatches = 3;
    const stream = await streamOf(folder);
    for (let record = 0; record < 4; record++) await stream.append(payloadOf("x".repeat(600_000)));
    const log = folder.log(stream.id);
    assert.ok(log);
    const [, active] = log.segmentSizes();
    const lastCheckpoint = log.lastCheckpoint.bind(log);
    log.lastCheckpoint = async () => {
      await stream.append(payloadOf("meanwhile"));
      return lastCheckpoint();
    };
    assert.equal(await stream.trim(4), 4);
    assert.deepEqual([stream.highWatermark, log.base.index], [5, active?.firstIndex]);
  });

  test("of all records begins no segment for a few bytes", async () => {
    const folder = new MemoryFolder();
    const stream = await streamOf(folder);
    for (let record = 1; record < 10; record++) {
      await stream.append(payloadOf("x"));
      assert.equal(await stream.trim(record), record);
    }
    assert.equal(checkpoints(folder, stream.id).length, 1);
  });

  test("of all records is completed by the next trim if the disk rejected a part of it", async () => {
    const folder = new MemoryFolder();
    const stream = await streamOf(folder);
    for (let record = 0; record < 2; record++) await stream.append(payloadOf("x".repeat(600_000)));
    const trimmed = stream.trim(2);
    while (stream.logStart === 0) await new Promise((resolve) => setImmediate(resolve));
    folder.refuse = 1;
    await assertRejectsWith(trimmed, { reason: "disk_full" });
    assert.equal(await stream.trim(2), 2);
    assert.ok((await stream.describe()).storedBytes < 1000);
  });

  test("rejects _meta and deleted streams", async () => {
    const streams = await streamsOf(new MemoryFolder());
    const { stream } = await streams.create("a", {});
    await assertRejectsWith(streams.get("_meta").trim(1), { reason: "invalid_field", facts: { field: "name" } });
    await streams.delete("a");
    await assertRejectsWith(stream.trim(0), { reason: "stream_not_found" });
  });

  test("log start follows from the trims, at every checkpoint and after every restart", async () => {
    const step = fc.oneof(
      fc.record({ kind: fc.constant("append" as const), count: fc.integer({ min: 1, max: 4 }) }),
      fc.record({ kind: fc.constant("trim" as const), offset: fc.integer({ min: 0, max: 20 }) }),
      fc.record({ kind: fc.constant("both" as const), offset: fc.integer({ min: 0, max: 20 }) }),
      fc.record({ kind: fc.constant("start" as const) }),
    );
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 30 }), async (steps) => {
        let folder = new MemoryFolder();
        folder.rollAfterBatches = 3;
        let stream = await streamOf(folder);
        let [logStart, next] = [0, 0];
        for (const step of steps) {
          const offset = "offset" in step ? Math.min(step.offset, next) : 0;
          switch (step.kind) {
            case "append":
              await appendMany(stream, step.count);
              next += step.count;
              break;
            case "trim":
              await stream.trim(offset);
              break;
            case "both":
              await Promise.all([stream.append(payloadOf("x")), stream.trim(offset), stream.append(payloadOf("y"))]);
              next += 2;
              break;
            case "start":
              folder = folder.reopen();
              stream = (await streamsOf(folder)).get("a");
              await stream.describe();
              break;
          }
          logStart = Math.max(logStart, offset);
          assert.deepEqual([stream.logStart, stream.highWatermark], [logStart, next]);
        }
        assert.ok(checkpoints(folder, stream.id).every(({ stored, replayed }) => stored === replayed));
      }),
      { numRuns: 100 },
    );
  });
});
