import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import fc from "../../test/support/properties.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import type { StreamSettings } from "../model/stream-settings.ts";
import { LocalStream } from "./local-stream.ts";
import { firstKept } from "./retention.ts";

const second = 1e6;

/** A stream in a memory folder: three batches in each segment, each 1 ms after the one before. */
async function openStream(folder: MemoryFolder, settings?: Partial<StreamSettings>): Promise<LocalStream> {
  folder.rollAfterBatches = 3;
  const streams = await streamsOf(folder, { clock: new ManualClock(folder.nowMicros) });
  const stream = settings === undefined ? streams.get("a") : (await streams.create("a", settings)).stream;
  assert.ok(stream instanceof LocalStream);
  await stream.ready();
  return stream;
}

async function append(stream: LocalStream, count: number): Promise<void> {
  for (let record = 0; record < count; record++) await stream.append(payloadOf("x"));
}

/** Runs a check if it is due. Returns whether it was. */
async function check(stream: LocalStream, nowMicros: number): Promise<boolean> {
  if (!stream.isRetentionDue(nowMicros)) return false;
  await stream.retain(nowMicros);
  return true;
}

/** First indexes of the segments of the stream's log. */
function segments(folder: MemoryFolder, stream: LocalStream): number[] {
  return (folder.log(stream.id)?.segmentSizes() ?? []).map(({ firstIndex }) => firstIndex);
}

describe("firstKept()", () => {
  const sizes = [100, 50, 200, 10].map((sizeBytes, at) => ({ firstIndex: at * 10, sizeBytes }));
  for (const [keepBytes, at] of [
    [1, 3],
    [10, 3],
    [11, 2],
    [210, 2],
    [211, 1],
    [260, 1],
    [261, 0],
    [360, 0],
    [1000, 0],
  ] as const) {
    test(`of 100, 50, 200 and 10 bytes keeps ${keepBytes} from segment ${at} on`, () => {
      assert.equal(firstKept(sizes, keepBytes), at);
    });
  }
});

describe("a stream without retention", () => {
  test("loses a small segment of trimmed records after an hour, and then rests", async () => {
    const folder = new MemoryFolder();
    const stream = await openStream(folder, {});
    folder.rollAfterBatches = 100;
    await append(stream, 2);
    const laterMicros = folder.nowMicros + 3_601 * second;
    await stream.trim(1);
    assert.equal(await check(stream, laterMicros), false);
    await stream.trim(2);
    await check(stream, folder.nowMicros);
    assert.deepEqual([folder.log(stream.id)?.base.offset, await check(stream, folder.nowMicros)], [0, false]);
    await check(stream, laterMicros);
    assert.deepEqual([folder.log(stream.id)?.base.offset, await check(stream, 2 * laterMicros)], [2, false]);
  });
});

describe("retention of a stream whose log is being created", () => {
  test("waits for the first batch and drops nothing", async () => {
    const folder = await openFolder(temporaryFolder());
    const streams = await streamsOf(folder, { defaults: { retentionAgeS: 1 } });
    const stream = await streams.getForAppend("a");
    assert.ok(stream instanceof LocalStream);
    const appended = stream.append(payloadOf("x"));
    assert.equal(folder.log(stream.id)?.durableEnd.index, 0);
    assert.equal(await check(stream, 0), true);
    assert.deepEqual([(await appended).startOffset, stream.logStart, stream.highWatermark], [0, 0, 1]);
    streams.stop();
    await folder.close();
  });
});

test("the catalogue keeps only its last two segments, and loses no stream across creations and deletions", async () => {
  const folder = new MemoryFolder();
  folder.rollAfterBatches = 3;
  const streams = await streamsOf(folder);
  const meta = streams.get("_meta");
  assert.ok(meta instanceof LocalStream);
  await streams.create("kept", {});
  for (let i = 0; i < 20; i++) {
    await streams.create(`a${i}`, {});
    await streams.delete(`a${i}`);
  }
  const before = segments(folder, meta);
  assert.equal(await check(meta, 0), true);
  assert.deepEqual(segments(folder, meta)[0], before.at(-2));
  await check(meta, 0);
  assert.equal(segments(folder, meta).length, 2);
  assert.equal(await check(meta, 0), false);
  const first = await meta.resolve({ at: "earliest" });
  assert.ok(first > 0);
  const { nextOffset } = await meta.read({ startOffset: first, maxBytes: 1 << 20, controlBatches: false });
  assert.equal(nextOffset, meta.highWatermark);

  const again = await streamsOf(folder.reopen());
  assert.deepEqual([...again.catalogue.streams()], [...streams.catalogue.streams()]);
  const { stream, created } = await again.create("new", {});
  assert.deepEqual([created, stream.id > streams.get("kept").id], [true, true]);
});

describe("retention by bytes", () => {
  test("drops whole segments, the oldest first, while the rest is large enough", async () => {
    const folder = new MemoryFolder();
    const stream = await openStream(folder, { retentionBytes: 1 << 20 });
    const half = payloadOf("x".repeat(600_000));
    for (let record = 0; record < 6; record++) await stream.append(half);
    const before = segments(folder, stream);
    assert.equal(await check(stream, folder.nowMicros), true);
    assert.deepEqual(segments(folder, stream), before.slice(-2));
    const { storedBytes, logStart } = await stream.describe();
    assert.ok(storedBytes >= 1 << 20, `${storedBytes} bytes`);
    assert.equal(logStart, 2);
    const below = stream.read({ startOffset: 1, maxBytes: 1, controlBatches: false });
    await assertRejectsWith(below, { reason: "below_log_start", facts: { logStart: 2, nextOffset: 6 } });
    await check(stream, folder.nowMicros);
    assert.equal(await check(stream, folder.nowMicros), false, "nothing can be removed");
  });

  test("drops a segment as soon as the others are large enough, even if no new one begins", async () => {
    const folder = new MemoryFolder();
    const stream = await openStream(folder, { retentionBytes: 1 << 20 });
    const half = payloadOf("x".repeat(600_000));
    while (segments(folder, stream).length < 2) await stream.append(half);
    const before = segments(folder, stream);
    await check(stream, folder.nowMicros);
    assert.equal(await check(stream, folder.nowMicros), false, "the others are too small");
    assert.deepEqual(segments(folder, stream), before);
    await stream.append(half);
    assert.deepEqual(segments(folder, stream), before);
    assert.equal(await check(stream, folder.nowMicros), true);
    assert.deepEqual(segments(folder, stream), before.slice(1));
  });

  test("is due again when a segment begins or the setting changes", async () => {
    const folder = new MemoryFolder();
    const stream = await openStream(folder, {});
    await append(stream, 9);
    assert.equal(await check(stream, folder.nowMicros), false);
    await stream.update({ retentionBytes: 1 << 20 });
    assert.equal(await check(stream, folder.nowMicros), true);
    assert.equal(await check(stream, folder.nowMicros), false);
    await append(stream, 3);
    assert.equal(await check(stream, folder.nowMicros), true);
    assert.equal(stream.logStart, 0);
  });
});

describe("retention by age", () => {
  test("drops a segment when its newest record is too old", async () => {
    const folder = new MemoryFolder();
    const stream = await openStream(folder, { retentionAgeS: 10 });
    await append(stream, 2);
    const newest = folder.nowMicros;
    folder.nowMicros += 5 * second;
    await append(stream, 3);
    const [, later] = segments(folder, stream);
    await check(stream, newest + 10 * second);
    assert.equal(stream.logStart, 0);
    assert.equal(await check(stream, newest + 10 * second - 1), false, "not due before that");
    await check(stream, newest + 10 * second + 1);
    assert.equal(stream.logStart, 2);
    assert.equal(segments(folder, stream)[0], later);
    assert.equal(await check(stream, newest + 12 * second), true);
    assert.equal(await check(stream, newest + 12 * second), false, "the other records are younger");
  });

  test("counts records with times ahead of the clock from when they were first seen", async () => {
    const folder = new MemoryFolder();
    const stream = await openStream(folder, { retentionAgeS: 10 });
    const nowMicros = folder.nowMicros;
    folder.nowMicros += 365 * 86_400 * second;
    await append(stream, 5);
    folder.nowMicros = nowMicros;
    await check(stream, nowMicros);
    await check(stream, nowMicros + 9 * second);
    assert.equal(stream.logStart, 0);
    await append(stream, 3);
    await check(stream, nowMicros + 9 * second);
    await check(stream, nowMicros + 11 * second);
    assert.ok(stream.logStart >= 2 && stream.logStart <= 5, `records seen 11 s ago are removed: ${stream.logStart}`);
    await check(stream, nowMicros + 18 * second);
    assert.ok(stream.logStart <= 5, "later records stay");
    await check(stream, nowMicros + 30 * second);
    await check(stream, nowMicros + 41 * second);
    assert.equal(stream.logStart, 8);
  });

  test("skips a segment that was truncated during the check, and is due again", async () => {
    for (const settings of [{ retentionAgeS: 10 }, { retentionBytes: 1 << 20 }]) {
      const folder = new MemoryFolder();
      const stream = await openStream(folder, settings);
      for (let record = 0; record < 6; record++) await stream.append(payloadOf("x".repeat(600_000)));
      const log = folder.log(stream.id);
      assert.ok(log);
      // Another node leads now, and has truncated the log.
      const read = log.read.bind(log);
      const before = segments(folder, stream);
      log.read = async (request) => {
        const isGone = "index" in request.from && before.indexOf(request.from.index) > 0;
        return isGone ? [] : await read(request);
      };
      const nowMicros = folder.nowMicros + 11 * second;
      assert.equal(await check(stream, nowMicros), true);
      assert.deepEqual([stream.logStart, segments(folder, stream)], [0, before]);
      log.read = read;
      assert.equal(await check(stream, nowMicros), true);
      assert.ok(stream.logStart > 0);
    }
  });

  test("empties an idle stream, active segment included, and keeps its offsets", async () => {
    let folder = new MemoryFolder();
    let stream = await openStream(folder, { retentionAgeS: 10 });
    await append(stream, 5);
    await check(stream, folder.nowMicros + 11 * second);
    const assertEmpty = async () => {
      const { logStart, highWatermark, firstAppendTimeMicros, storedBytes } = await stream.describe();
      assert.deepEqual([logStart, highWatermark, firstAppendTimeMicros], [5, 5, undefined]);
      assert.ok(storedBytes < 1000, `${storedBytes} bytes`);
      assert.equal(segments(folder, stream).length, 1);
    };
    await assertEmpty();
    const { frames } = folder;
    const written = frames.length;
    assert.equal(await check(stream, folder.nowMicros + 1e12), false);
    assert.equal(frames.length, written, "an empty stream gets no writes");
    folder = folder.reopen();
    stream = await openStream(folder);
    await assertEmpty();
    await check(stream, folder.nowMicros + 1e12);
    assert.deepEqual(folder.frames, []);
    assert.equal((await stream.append(payloadOf("y"))).startOffset, 5);
    const below = stream.read({ startOffset: 4, maxBytes: 1, controlBatches: false });
    await assertRejectsWith(below, { reason: "below_log_start", facts: { logStart: 5, nextOffset: 6 } });
  });

  test("keeps a record that is appended while the stream is emptied", async () => {
    const folder = new MemoryFolder();
    const stream = await openStream(folder, { retentionAgeS: 10 });
    await append(stream, 5);
    folder.nowMicros += 11 * second;
    const emptied = check(stream, folder.nowMicros);
    const appended = await stream.append(payloadOf("young"));
    await emptied;
    assert.equal(stream.logStart, 5);
    const { batches } = await stream.read({ startOffset: 5, maxBytes: 1, controlBatches: false });
    assert.deepEqual(batches[0]?.batch.digest, appended.digest);
    for (let more = 0; more < 3; more++) await check(stream, folder.nowMicros);
    assert.equal(stream.logStart, 5);
  });

  test("keeps a record that is committed between the check and the trim", async () => {
    const folder = new MemoryFolder();
    const stream = await openStream(folder, { retentionAgeS: 10 });
    await append(stream, 5);
    folder.nowMicros += 11 * second;
    const log = folder.log(stream.id);
    assert.ok(log);
    const lastCheckpoint = log.lastCheckpoint.bind(log);
    log.lastCheckpoint = async () => {
      log.lastCheckpoint = lastCheckpoint;
      await append(stream, 1);
      return lastCheckpoint();
    };
    await check(stream, folder.nowMicros);
    assert.deepEqual([stream.logStart, stream.highWatermark], [5, 6]);
  });

  test("completes the emptying of a stream after a crash or a full disk", async () => {
    for (const step of [1, 2]) {
      let folder = new MemoryFolder();
      let stream = await openStream(folder, { retentionAgeS: 10 });
      await append(stream, 5);
      const later = folder.nowMicros + 11 * second;
      if (step === 1) folder.refuse = 1;
      const first = stream.retain(later);
      if (step === 2) {
        while (stream.logStart === 0) await new Promise((resolve) => setImmediate(resolve));
        folder.refuse = 1;
      }
      await assertRejectsWith(first, { reason: "disk_full" });
      assert.equal(stream.logStart, step === 1 ? 0 : 5);
      folder = folder.reopen();
      stream = await openStream(folder);
      assert.equal(await check(stream, later), true);
      assert.equal(stream.logStart, 5);
      assert.equal(segments(folder, stream).length, 1);
      assert.equal(await check(stream, later), false);
    }
  });

  test("runs on a timer, without an append", async () => {
    const folder = new MemoryFolder();
    const clock = new ManualClock();
    const streams = await streamsOf(folder, { clock, retentionIntervalMs: 1000 });
    const { stream } = await streams.create("a", { retentionAgeS: 10 });
    await stream.append(payloadOf("x"));
    await clock.pass(9_000);
    assert.equal(stream.logStart, 0);
    await clock.pass(4_000);
    assert.equal(stream.logStart, 1);
    streams.stop();
  });

  test("calls the watchers of the stream", async () => {
    const folder = new MemoryFolder();
    const stream = await openStream(folder, { retentionAgeS: 10 });
    await append(stream, 5);
    let seen = 0;
    stream.watch(() => {
      seen = stream.logStart;
    });
    await check(stream, folder.nowMicros + 11 * second);
    assert.equal(seen, 5);
  });
});

test("retention keeps all unexpired records and drops all expired segments, for any sequence of events", async () => {
  const ageS = 20;
  const step = fc.oneof(
    fc.record({ kind: fc.constant("append" as const), count: fc.integer({ min: 1, max: 4 }) }),
    fc.record({ kind: fc.constant("pass" as const), seconds: fc.integer({ min: 1, max: 25 }) }),
    fc.record({ kind: fc.constant("check" as const) }),
    fc.record({ kind: fc.constant("both" as const) }),
    fc.record({ kind: fc.constant("trim" as const), offset: fc.integer({ min: 0, max: 30 }) }),
    fc.record({ kind: fc.constant("refuse" as const) }),
    fc.record({ kind: fc.constant("start" as const) }),
  );
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), async (steps) => {
      let folder = new MemoryFolder();
      let stream = await openStream(folder, { retentionAgeS: ageS });
      const times: number[] = [];
      const add = async () => void times.push((await stream.append(payloadOf("x"))).appendTimeMicros);
      let trimmed = 0;
      for (const step of steps) {
        switch (step.kind) {
          case "append":
            for (let at = 0; at < step.count; at++) await add();
            break;
          case "pass":
            folder.nowMicros += step.seconds * second;
            break;
          case "check":
            await check(stream, folder.nowMicros);
            break;
          case "both":
            await Promise.all([add(), check(stream, folder.nowMicros), add()]);
            break;
          case "trim":
            trimmed = Math.max(trimmed, Math.min(step.offset, times.length));
            await stream.trim(Math.min(step.offset, times.length));
            break;
          case "refuse":
            folder.refuse = 1;
            await check(stream, folder.nowMicros).catch(() => {});
            folder.refuse = 0;
            break;
          case "start": {
            const { nowMicros } = folder;
            folder = folder.reopen();
            folder.nowMicros = nowMicros;
            stream = await openStream(folder);
            break;
          }
        }
        const cutoff = folder.nowMicros - ageS * second;
        const young = times.findIndex((micros) => micros >= cutoff);
        const most = Math.max(trimmed, young < 0 ? times.length : young);
        assert.ok(stream.logStart <= most, `${stream.logStart} is beyond ${most}`);
      }
      for (let more = 0; more < 3; more++) await check(stream, folder.nowMicros);
      const cutoff = folder.nowMicros - ageS * second;
      const starts = segments(folder, stream).map((index) => folder.log(stream.id)?.batches[index]?.baseOffset ?? 0);
      const end = starts[1] ?? times.length;
      const newest = times[end - 1] ?? 0;
      // The time before a start may have been an outage.
      const lostMicros = stream.log.context.outages.lostMicrosSince(newest, []);
      const isYoung = end > stream.logStart && newest + lostMicros >= cutoff;
      assert.ok(isYoung || (starts.length === 1 && stream.logStart === times.length), "the oldest segment is outdated");
      const { nextOffset } = await stream.read({
        startOffset: stream.logStart,
        maxBytes: 1 << 30,
        controlBatches: false,
      });
      assert.equal(nextOffset, times.length);
    }),
    { numRuns: 200 },
  );
});
