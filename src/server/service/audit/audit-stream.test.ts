import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import { pino } from "pino";
import { ManualClock } from "../../../../test/support/manual-clock.ts";
import { limitExceeded, TailraceError } from "../../../model/errors.ts";
import { defaultLimits, type Limits } from "../../../model/limits.ts";
import { checkRecords } from "../../../model/records.ts";
import { RecordsSchema } from "../../../wire/gen/tailrace/v1/record_pb.ts";
import { type AuditAppend, AuditStream, queueMaxLength } from "./audit-stream.ts";

/** Lets pending work run until it blocks again. */
const nextIteration = () => new Promise((resolve) => setImmediate(resolve));

const words = { what: "Cannot append", why: "a test", todo: "" };

function streamOf(append: AuditAppend) {
  const clock = new ManualClock();
  let producers = 0;
  const producerId = () => new Uint8Array(16).fill(++producers);
  return { clock, stream: new AuditStream({ clock, logger: pino({ level: "silent" }), append, producerId }) };
}

function entriesIn(payload: Uint8Array): string[] {
  return fromBinary(RecordsSchema, payload).records.map(({ value }) => Buffer.from(value).toString());
}

/** A stream that checks appends as a node does. @param losesAnswers How many of the first responses are lost. */
function limitedStream(given: Limits, { losesAnswers } = { losesAnswers: 0 }) {
  const limits: { -readonly [name in keyof Limits]: Limits[name] } = { ...given };
  const stored: string[] = [];
  const next = new Map<number | undefined, number>();
  const { clock, stream } = streamOf(async (payload, { id, sequence }) => {
    checkRecords(payload, limits, "batch");
    const expected = next.get(id[0]) ?? 0;
    assert.ok(sequence <= expected, `sequence ${sequence} leaves a gap after ${expected}`);
    if (sequence < expected) return;
    next.set(id[0], expected + 1);
    stored.push(...entriesIn(payload));
    if (losesAnswers-- > 0) throw new TailraceError("fate_unknown", words);
  });
  return { clock, stream, stored, limits };
}

describe("the audit stream", () => {
  test("gets each entry once and in order, although appends fail", async () => {
    const stored: string[] = [];
    const sent: string[] = [];
    let fails: TailraceError[] = [];
    const { clock, stream } = streamOf(async (payload, { id, sequence }) => {
      const entries = entriesIn(payload);
      sent.push(`${id[0]}/${sequence}: ${entries}`);
      const error = fails.shift();
      if (error !== undefined) throw error;
      stored.push(...entries);
    });
    fails = [new TailraceError("fate_unknown", words), new TailraceError("unknown_producer", words)];
    for (const entry of ["a", "b", "c"]) stream.add(entry);
    await nextIteration();
    await clock.pass(10_000);
    stream.add("d");
    await clock.pass(1_000);
    assert.deepEqual(stored, ["a", "b", "c", "d"]);
    // The first append took the queued entry. Its retry is identical.
    assert.deepEqual(sent, ["1/0: a", "1/0: a", "2/0: a", "2/1: b,c", "2/2: d"]);
    assert.equal(stream.dropped, 0);
  });

  test("gets a lone entry at once, and frequent entries once a second", async () => {
    const batches: number[] = [];
    const { clock, stream } = streamOf(async (payload) => void batches.push(entriesIn(payload).length));
    stream.add("lone");
    assert.deepEqual(batches, [1]);
    for (let ms = 0; ms < 6_000; ms += 25) {
      await nextIteration();
      await clock.pass(25);
      stream.add("frequent");
    }
    assert.deepEqual(batches.slice(-3), [40, 40, 40]);
  });

  test("gets a full batch at once, and the collected entries when the node stops", async () => {
    const { stream, stored } = limitedStream(defaultLimits);
    stream.add("first");
    await nextIteration();
    for (let count = 0; count < 100; count++) stream.add("burst");
    await nextIteration();
    assert.equal(stored.length, 101);
    stream.add("last but one");
    await nextIteration();
    stream.add("last");
    await stream.close(10_000);
    assert.equal(stored.length, 103);
  });

  test("continues after a recovery has lost its last batches, even while it closes", async () => {
    const stored: string[] = [];
    const { stream } = streamOf(async (payload, { sequence }) => {
      if (sequence > 0) throw new TailraceError("sequence_gap", words);
      stored.push(...entriesIn(payload));
    });
    for (const entry of ["a", "b"]) stream.add(entry);
    await stream.close(10_000);
    assert.deepEqual(stored, ["a", "b"]);
  });

  test("holds a limited number of entries while it can't be written, and counts the others", async () => {
    let isBroken = true;
    let stored = 0;
    const { clock, stream } = streamOf(async (payload) => {
      if (isBroken) throw new TailraceError("disk_full", words);
      stored += fromBinary(RecordsSchema, payload).records.length;
    });
    const entry = "e".repeat(1 << 10);
    const fitting = queueMaxLength / entry.length;
    for (let count = 0; count < fitting + 10; count++) stream.add(entry);
    assert.equal(stream.dropped, 10);
    await nextIteration();
    isBroken = false;
    await clock.pass(10_000);
    assert.equal(stored, fitting);
  });

  const entries = Array.from({ length: 300 }, (_, at) => `entry ${at}`);
  const tooLarge = "e".repeat(1_000);
  const cases: readonly { name: string; limits: Partial<Limits>; added: readonly string[] }[] = [
    { name: "few records in a batch", limits: { batchMaxRecords: 50 }, added: entries },
    { name: "one record in a batch", limits: { batchMaxRecords: 1 }, added: entries },
    { name: "small batches", limits: { batchMaxBytes: 500 }, added: entries.toSpliced(120, 0, tooLarge) },
    { name: "small records", limits: { recordMaxBytes: 500 }, added: [tooLarge, ...entries, tooLarge] },
  ];
  for (const { name, limits, added } of cases) {
    test(`gets all entries that fit if it accepts only ${name}`, async () => {
      const { clock, stream, stored } = limitedStream({ ...defaultLimits, ...limits });
      for (const entry of added) stream.add(entry);
      await nextIteration();
      await clock.pass(10_000);
      assert.deepEqual(stored, entries);
      assert.equal(stream.dropped, added.length - entries.length);
    });
  }

  test("gets the entries after one that is too large, although an earlier attempt may have stored it", async () => {
    const { clock, stream, stored, limits } = limitedStream(defaultLimits, { losesAnswers: 1 });
    stream.add(tooLarge);
    await nextIteration();
    limits.recordMaxBytes = 500;
    for (const entry of entries) stream.add(entry);
    await nextIteration();
    await clock.pass(10_000);
    assert.deepEqual(stored, [tooLarge, ...entries]);
  });

  test("loses no entry while the node is at its storage limit", async () => {
    let isFull = true;
    const stored: string[] = [];
    const { clock, stream } = streamOf(async (payload) => {
      if (isFull) throw limitExceeded("Cannot append", { name: "stored_max_bytes", value: 1 }, "");
      stored.push(...entriesIn(payload));
    });
    for (const entry of entries) stream.add(entry);
    await nextIteration();
    await clock.pass(10_000);
    isFull = false;
    await clock.pass(10_000);
    assert.deepEqual([stored, stream.dropped], [entries, 0]);
  });

  test("is abandoned after a timeout when the node stops", async () => {
    const { clock, stream } = streamOf(() => new Promise(() => {}));
    stream.add("a");
    const closed = stream.close(500);
    await clock.pass(500);
    await closed;
  });
});
