/** Closing a stream, its writer sequence and its content type, on the real disk. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { python, readByPage } from "../../test/format/both-readers.ts";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { until } from "../../test/support/until.ts";
import { present } from "../base/assert.ts";
import { BatchKind, isFinal } from "../model/batch.ts";
import { closeReasons } from "../model/close-reason.ts";
import { defaultLimits } from "../model/limits.ts";
import { encodeHeader, RecordsWriter } from "../model/records-writer.ts";
import type { LocalStream } from "./local-stream.ts";
import { RecordsProposal } from "./records-proposal.ts";

const root = temporaryFolder();
const nothing = new Uint8Array(0);
const close = { close: "failed" } as const;
const bytes = (text: string) => new TextEncoder().encode(text);
const producer = (sequence: number) => ({ id: new Uint8Array(16).fill(1), epoch: 0, sequence });
const inMemory = async (settings = {}) => (await (await streamsOf(new MemoryFolder())).create("s", settings)).stream;
let folders = 0;

/** Runs each step on stream "s" in a new process of the same folder. Returns the folder. */
async function acrossRestarts(...steps: ((stream: LocalStream) => Promise<unknown>)[]): Promise<string> {
  const data = path.join(root, String(folders++));
  for (const step of steps) {
    const folder = await openFolder(data);
    const streams = await streamsOf(folder);
    try {
      await step(await streams.getForAppend("s"));
    } finally {
      streams.stop();
      await folder.close();
    }
  }
  return data;
}

async function assertClosedAt(stream: LocalStream, nextOffset: number): Promise<void> {
  const { closeReason, highWatermark } = await stream.describe();
  assert.deepEqual({ closeReason, highWatermark }, { closeReason: "failed", highWatermark: nextOffset });
  const facts = { stream: "s", nextOffset, closeReason, fate: "nothing_written" };
  await assert.rejects(stream.append(payloadOf("late")), { reason: "stream_closed", facts });
}

/** Trims all records, so that only a checkpoint is left. A smaller segment would be kept. */
async function trimAll(stream: LocalStream): Promise<void> {
  await stream.ready();
  await stream.trim(stream.highWatermark);
  assert.ok((await stream.extent()).baseIndex > 0);
}

const large = payloadOf("x".repeat(600_000), "x".repeat(600_000));

test("the last records and the close are one batch", async () => {
  const stream = await inMemory();
  const { index, closeReason } = await stream.append(payloadOf("a", "b"), close);
  const [last, ...later] = await stream.readLog({ startIndex: index, endIndex: index + 9, maxBytes: 1 << 20 });
  assert.deepEqual([closeReason, last?.recordCount, last && isFinal(last), later], ["failed", 2, true, []]);
});

test("a reason adds only flags to a close, and done adds none", () => {
  const flags = [];
  for (const reason of closeReasons) {
    for (const payload of [nothing, payloadOf("a")]) {
      const options = { close: reason };
      flags.push(
        new RecordsProposal(payload, payload === nothing ? 0 : 1, { options, number: 0, limits: defaultLimits }).flags,
      );
    }
  }
  assert.deepEqual(flags, [undefined, 256, 2, 258, 4, 260, 6, 262]);
});

test("nothing follows a close, even in the same write", async () => {
  const stream = await inMemory();
  const outcomes = await Promise.allSettled([stream.append(payloadOf("a"), close), stream.append(payloadOf("b"))]);
  assert.deepEqual(
    outcomes.map(({ status }) => status),
    ["fulfilled", "rejected"],
  );
  await assertClosedAt(stream, 1);
});

test("readers learn of a close only when it is committed", async () => {
  const folder = new MemoryFolder();
  const { stream } = await (await streamsOf(folder)).create("s", {});
  await stream.append(payloadOf("a"));
  folder.hold = true;
  const closing = stream.append(payloadOf("b"), close);
  await until(() => stream.log.machine.closedAt !== undefined);
  assert.equal(stream.closed, false);
  folder.release();
  await closing;
  assert.equal(stream.closed, true);
});

test("a close that is truncated leaves the stream open, also when later batches are committed", async () => {
  const stream = await inMemory();
  const { index = 0 } = await stream.append(payloadOf("a"));
  const { machine } = stream.log;
  const [last] = await stream.readLog({ startIndex: index, endIndex: index + 1, maxBytes: 1 });
  machine.apply({ ...present(last, "the batch exists"), kind: BatchKind.final, index: index + 1 }, nothing);
  machine.truncate(index + 2);
  assert.equal(machine.closedAt, index + 1, "a truncation after the close keeps it");
  machine.truncate(index + 1);
  const { nextOffset } = await stream.append(payloadOf("b"));
  assert.deepEqual([nextOffset, stream.closed], [2, false]);
});

test("a second close without records succeeds, and stores nothing", async () => {
  const stream = await inMemory();
  await stream.append(payloadOf("a"));
  const first = await stream.append(nothing, close);
  assert.deepEqual(await stream.append(nothing, close), { ...first, duplicate: true });
  await assert.rejects(stream.append(nothing, { ...close, expectedOffset: 0 }), { reason: "stream_closed" });
  const kinds = (await stream.readLog({ startIndex: 2, endIndex: 9, maxBytes: 1 << 20 })).map(({ kind }) => kind);
  assert.deepEqual(kinds, [BatchKind.records, BatchKind.final]);
});

test("a close obeys the fence and the expected offset", async () => {
  const stream = await inMemory();
  await stream.fence(bytes("w"));
  await assert.rejects(stream.append(nothing, close), { reason: "fenced" });
  await assert.rejects(stream.append(nothing, { ...close, fence: bytes("w"), expectedOffset: 1 }), {
    reason: "offset_taken",
  });
  assert.equal(stream.closed, false);
});

test("a retry is a duplicate, although the stream is closed and its sequence is stale", async () => {
  const stream = await inMemory();
  const first = { producer: producer(0), writerSequence: bytes("1") };
  const last = { producer: producer(1), writerSequence: bytes("2"), ...close };
  const receipts = [await stream.append(payloadOf("a"), first), await stream.append(payloadOf("b"), last)];
  const retries = [await stream.append(payloadOf("a"), first), await stream.append(payloadOf("b"), last)];
  assert.deepEqual(
    retries,
    receipts.map((receipt) => ({ ...receipt, duplicate: true, closeReason: "failed" })),
  );
});

test("a close survives a restart, also behind later control batches", async () => {
  for (const payload of [payloadOf("b"), nothing]) {
    await acrossRestarts(
      async (stream) => {
        await stream.append(payload.length > 0 ? payloadOf("a") : payloadOf("a", "b"));
        await stream.append(payload, close);
      },
      async (stream) => {
        await assertClosedAt(stream, 2);
        await stream.update({ retentionAgeS: 3600 });
      },
      (stream) => assertClosedAt(stream, 2),
    );
  }
});

test("a close survives the trim of its batch", async () => {
  await acrossRestarts(
    (stream) => stream.append(large, close),
    trimAll,
    (stream) => assertClosedAt(stream, 2),
  );
});

test("a writer sequence must increase bytewise, across restarts and checkpoints", async () => {
  const append = (stream: LocalStream, sequence: string, payload = payloadOf("a")) =>
    stream.append(payload, { writerSequence: bytes(sequence) });
  const rejects = (stream: LocalStream, sequence: string, last: string) =>
    assert.rejects(append(stream, sequence), {
      reason: "stale_writer_sequence",
      facts: { stream: "s", writerSequence: bytes(last), fate: "nothing_written" },
    });
  await acrossRestarts(
    async (stream) => {
      await append(stream, "9");
      for (const sequence of ["9", "10", "8"]) await rejects(stream, sequence, "9");
      await append(stream, "90", large);
      await stream.append(payloadOf("no sequence"));
    },
    (stream) => rejects(stream, "9", "90"),
    trimAll,
    async (stream) => {
      await rejects(stream, "90", "90");
      await append(stream, "91");
    },
  );
});

test("a header with the name of the writer sequence doesn't count without the request", async () => {
  const stream = await inMemory();
  const writer = new RecordsWriter();
  writer.add(bytes("v"), 0, 1, encodeHeader("tailrace-sequence", bytes("z")));
  const forged = writer.take();
  await stream.append(forged);
  await stream.append(forged, { writerSequence: bytes("1") });
  assert.equal((await stream.append(payloadOf("a"), { writerSequence: bytes("2") })).nextOffset, 3);
});

test("a stream of JSON rejects a whole batch for one invalid value, and names the cause", async () => {
  const stream = await inMemory({ contentType: "Application/LD+JSON; charset=utf-8" });
  const causes: [Uint8Array, RegExp][] = [
    [bytes('{"a":1'), /record 1 lacks a comma or \} at line 1, column 7/],
    [bytes("1 2"), /lacks the end of the text/],
    [bytes(""), /is empty/],
    [bytes("\uFEFF{}"), /byte order mark/],
    [Uint8Array.of(0x22, 0xe9, 0x22), /not UTF-8/],
  ];
  for (const [value, message] of causes) {
    const writer = new RecordsWriter();
    for (const each of [bytes("{}"), value]) writer.add(each);
    await assert.rejects(stream.append(writer.take()), { reason: "invalid_field", message });
  }
  const valid = payloadOf("{}\r", "null", '"😀"', "18446744073709551617", "[".repeat(1000) + "]".repeat(1000));
  assert.equal((await stream.append(valid)).nextOffset, 5);
  await assert.rejects(stream.update({ contentType: "text/plain" }), { message: /can't change/ });
});

test("the Python reader follows closes and writer sequences through checkpoints", python, async () => {
  const data = await acrossRestarts(async (stream) => {
    await stream.update({ segmentMaxBytes: 1 << 20 });
    await stream.append(large, { writerSequence: bytes("1") });
    await stream.append(large, { writerSequence: bytes("2"), ...close });
    await stream.update({ retentionAgeS: 3600 });
  });
  const { status, errors, summary, batches } = readByPage(data);
  const checkpoints = batches.filter(({ group, kind }) => group > 0 && kind === BatchKind.checkpoint).length;
  assert.deepEqual([status, errors, summary.closed, checkpoints], [0, [], 1, 3]);
});
