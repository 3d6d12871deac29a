/** Checks when the segments of a real log roll, including after the limits change. */

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { openFolder, temporaryFolder } from "../../../test/support/data-folder.ts";
import { endSegments } from "../../../test/support/end-segments.ts";
import { type Clock, systemClock } from "../../host/clock.ts";
import { nodeDisk } from "../../host/node-disk.ts";
import { BatchKind } from "../../model/batch.ts";
import { batchBytes } from "../format/batch-reader.ts";
import { batchMaxBytes } from "../format/format.ts";
import { stateless } from "../state/log-state.ts";
import type { GroupLog, Proposal, SegmentLimits } from "../state/types.ts";

const { checkpoint, records, trim } = BatchKind;
const state = () => new Uint8Array(20);
const wide: SegmentLimits = { maxBytes: 1 << 20, maxAgeMicros: 1e16 };

async function kindsOf(log: GroupLog, from = 0): Promise<number[]> {
  const kinds: number[] = [];
  for await (const { kind } of log.headers(from)) kinds.push(kind);
  return kinds;
}

async function newLog(
  clock: Clock = systemClock,
): Promise<{ log: GroupLog; append(): Promise<unknown>; close(): Promise<void> }> {
  const folder = await openFolder(temporaryFolder(), nodeDisk(), clock);
  const { log } = folder.create({
    group: 1,
    checkpointState: state(),
    startOffset: 0,
    appendTimeMicros: 1,
    note: new Uint8Array(0),
  });
  endSegments(log, wide, state);
  const append = () => log.append({ kind: records, payload: new Uint8Array(100), recordCount: 1 });
  return { log, append, close: () => folder.close() };
}

describe("limits of segments", () => {
  test("don't roll a segment while the state is too large for a checkpoint", async () => {
    const { log, append, close } = await newLog();
    endSegments(log, { ...wide, maxBytes: 500 }, () => new Uint8Array(batchMaxBytes));
    for (let at = 0; at < 8; at++) await append();
    assert.deepEqual(await kindsOf(log), [checkpoint, ...Array.from({ length: 8 }, () => records)]);
    endSegments(log, { ...wide, maxBytes: 500 }, state);
    for (let at = 0; at < 4; at++) await append();
    assert.ok((await kindsOf(log, 8)).includes(checkpoint));
    await close();
  });

  test("apply from the next append on when they are changed", async () => {
    const { log, append, close } = await newLog();
    for (let at = 0; at < 3; at++) await append();
    assert.deepEqual(await kindsOf(log), [checkpoint, records, records, records]);
    endSegments(log, { ...wide, maxBytes: 500 }, state);
    for (let at = 0; at < 3; at++) await append();
    assert.deepEqual((await kindsOf(log)).slice(4), [checkpoint, records, records, checkpoint, records]);
    endSegments(log, wide, state);
    for (let at = 0; at < 3; at++) await append();
    assert.deepEqual((await kindsOf(log)).slice(-3), [records, records, records]);
    await close();
  });

  test("by age apply to the active segment, even if earlier segments were removed", async () => {
    let nowMicros = 10;
    const { log, append, close } = await newLog({ ...systemClock, nowMicros: () => nowMicros });
    endSegments(log, { ...wide, maxAgeMicros: 1000 }, state);
    await append();
    nowMicros += 1000;
    await append();
    assert.deepEqual(await kindsOf(log), [checkpoint, records, checkpoint, records]);
    log.setCommit(log.durableEnd.index);
    await log.truncatePrefix(2);
    nowMicros += 1000;
    await append();
    assert.deepEqual(await kindsOf(log), [checkpoint, records, checkpoint, records]);
    // The age of a truncated segment is forgotten.
    await log.truncateSuffix(4);
    nowMicros += 500;
    await append();
    assert.deepEqual(await kindsOf(log), [checkpoint, records, records]);
    await close();
  });
});

describe("a checkpoint that is due", () => {
  test("is not written for a rejected batch", async () => {
    const { log, append, close } = await newLog();
    for (let at = 0; at < 3; at++) await append();
    endSegments(log, { ...wide, maxBytes: 500 }, state);
    const asked: number[] = [];
    const rejected = new Set<Proposal>();
    log.attach({
      ...stateless,
      admit: (proposal, { index }) => {
        asked.push(index);
        return rejected.has(proposal) ? new Error("not the leader") : undefined;
      },
    });
    const batch = { kind: records, payload: new Uint8Array(100), recordCount: 1 };
    const large = { ...batch, payload: new Uint8Array(400_000) };
    for (const proposal of [batch, large]) {
      rejected.add(proposal);
      await assert.rejects(log.append(proposal), /not the leader/);
      assert.equal(log.end.index, 4);
    }
    await Promise.allSettled([log.append(large), log.append({ ...large })]);
    assert.deepEqual(await kindsOf(log), [checkpoint, records, records, records, checkpoint, records]);
    // The second large batch is checked at the checkpoint's position, and again at its own position after it.
    assert.deepEqual(asked, [4, 4, 4, 4, 4, 4, 5]);
    assert.deepEqual(log.end, log.durableEnd);
    await close();
  });

  for (const bytes of [100, 400_000]) {
    test(`follows later if the state machine rejects it, but accepts the batch of ${bytes} bytes`, async () => {
      const { log, append, close } = await newLog();
      for (let at = 0; at < 3; at++) await append();
      endSegments(log, { ...wide, maxBytes: 500 }, state);
      // Limited, so that a log that asks endlessly fails the test instead of blocking it.
      let rejections = 100;
      log.attach({
        ...stateless,
        admit: ({ kind }) => (kind === checkpoint && rejections-- > 0 ? new Error("not the leader") : undefined),
      });
      await log.append({ kind: trim, payload: new Uint8Array(bytes), recordCount: 0 });
      rejections = 0;
      await append();
      assert.deepEqual((await kindsOf(log)).slice(4), [trim, checkpoint, records]);
      await close();
    });
  }
});

describe("a batch that begins a segment", () => {
  const rolling = { kind: trim, payload: new Uint8Array(10), recordCount: 0, startsSegment: true };

  test("follows a new checkpoint, or an existing one", async () => {
    const { log, append, close } = await newLog();
    await log.append(rolling);
    await log.append(rolling);
    await append();
    await log.append(rolling);
    await append();
    const kinds = [checkpoint, trim, checkpoint, trim, records, checkpoint, trim, records];
    assert.deepEqual(await kindsOf(log), kinds);
    await close();
  });

  test("allows truncating the prefix before it, even if it is only in the journal", async () => {
    const { log, append, close } = await newLog();
    for (let at = 0; at < 3; at++) await append();
    assert.deepEqual(log.segmentSizes(), [{ firstIndex: 0, sizeBytes: log.storedBytes }]);
    const { index } = await log.append(rolling);
    log.setCommit(log.durableEnd.index);
    await log.truncatePrefix(index - 1);
    assert.equal(log.base.index, index - 1);
    assert.deepEqual(log.segmentSizes(), [{ firstIndex: index - 1, sizeBytes: log.storedBytes }]);
    await close();
  });

  test("is counted in the list of segments, which together are the whole log", async () => {
    const { log, append, close } = await newLog();
    endSegments(log, { ...wide, maxBytes: 500 }, state);
    for (let at = 0; at < 12; at++) await append();
    const { index } = await log.append(rolling);
    log.setCommit(log.durableEnd.index);
    const before = (await kindsOf(log)).flatMap((kind, at) => (kind === checkpoint ? [at] : []));
    const check = (starts: readonly number[]) => {
      const sizes = log.segmentSizes();
      assert.deepEqual(
        sizes.map(({ firstIndex }) => firstIndex),
        starts,
      );
      const together = sizes.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
      assert.equal(together, log.storedBytes);
    };
    assert.equal(before.at(-1), index - 1);
    check(before);
    await log.truncatePrefix(before[2] ?? 0);
    check(before.slice(2));
    for (let at = 0; at < 12; at++) await append();
    const after = (await kindsOf(log, before[2])).flatMap((kind, at) => (kind === checkpoint ? [at] : []));
    check(after.map((at) => at + (before[2] ?? 0)));
    await close();
  });
});

test("the bytes below an index are exact for batches of unequal size, in segments and in the journal", async () => {
  const { log, close } = await newLog();
  endSegments(log, { ...wide, maxBytes: 5000 }, state);
  const appendSome = async () => {
    for (const bytes of [1, 3000, 10, 10, 4000, 1, 2000]) {
      await log.append({ kind: records, payload: new Uint8Array(bytes), recordCount: 1 });
    }
  };
  await appendSome();
  await appendSome();
  log.setCommit(log.durableEnd.index);
  // This flushes the batches so far.
  await log.truncatePrefix(log.segmentSizes()[1]?.firstIndex ?? 0);
  await appendSome();
  let expected = 0;
  for await (const header of log.headers(0)) {
    assert.equal(await log.bytesBelow(header.index), expected, `below ${header.index}`);
    expected += batchBytes(header);
  }
  assert.deepEqual([await log.bytesBelow(0), await log.bytesBelow(log.durableEnd.index + 1)], [0, expected]);
  await close();
});
