/** A follower's log on a real disk. It accepts the leader's batches byte for byte, or rejects them. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { endSegments } from "../../test/support/end-segments.ts";
import { systemHash } from "../host/hash.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { BatchRejectedError, type VerifiedRun, verifyStored } from "./format/stored-batch.ts";
import type { DataFolder, GroupLog, LogPosition, SegmentLimits } from "./state/types.ts";

const group = 3;
const state = () => new Uint8Array(20);
const wide: SegmentLimits = { maxBytes: 1 << 20, maxAgeMicros: 1e16 };
const { checkpoint, records, voters } = BatchKind;

interface Replica {
  readonly data: string;
  readonly folder: DataFolder;
  readonly log: GroupLog;
}

/** A replica with batch 0, which is the same on all replicas. */
async function newReplica(data = temporaryFolder()): Promise<Replica> {
  const folder = await openFolder(data);
  const batch0 = { checkpointState: state(), startOffset: 5, appendTimeMicros: 1, note: new Uint8Array(2) };
  if (!folder.log(group)) await folder.create({ group, ...batch0 }).made;
  const log = folder.log(group);
  assert.ok(log);
  endSegments(log, wide, state);
  return { data, folder, log };
}

async function append(log: GroupLog, sizes: readonly number[]): Promise<void> {
  const appends = sizes.map((bytes, at) =>
    log.append({ kind: records, payload: new Uint8Array(bytes).fill(at), recordCount: 1 + (at % 3) }),
  );
  await Promise.all(appends);
}

function wholeOf({ header, payload }: StoredBatch): Uint8Array {
  return new Uint8Array([...header, ...payload]);
}

/** The batches of a log from an index on, as a leader sends them. */
async function bytesFrom(log: GroupLog, index: number): Promise<Uint8Array> {
  const batches = await log.read({ from: { index }, belowIndex: log.durableEnd.index, maxBytes: 1 << 30 });
  return Buffer.concat(batches.flatMap(({ header, payload }) => [header, payload]));
}

function verify(bytes: Uint8Array, after: LogPosition): VerifiedRun {
  return verifyStored(bytes, { after, group, hash: systemHash });
}

/** Replicates like a follower: reads the batches after its end, verifies and appends them. */
async function follow(log: GroupLog, leader: GroupLog): Promise<void> {
  const run = verify(await bytesFrom(leader, log.end.index), log.end);
  assert.equal(run.rejected, undefined);
  await Promise.all(run.batches.map((batch) => log.appendStored(batch)));
  assert.deepEqual(log.durableEnd, leader.durableEnd);
}

/** The segment files of a replica's log, by name. */
function storesOf({ data }: Replica): Map<string, Buffer> {
  const folder = path.join(data, "groups", `${group}`, "1");
  const names = fs.readdirSync(folder).filter((name) => name.endsWith(".log"));
  return new Map(names.sort().map((name) => [name, fs.readFileSync(path.join(folder, name))]));
}

async function kindsOf(log: GroupLog, from = 0): Promise<number[]> {
  const kinds: number[] = [];
  for await (const { kind } of log.headers(from)) kinds.push(kind);
  return kinds;
}

describe("a log with replicated batches", () => {
  test("has the leader's digests and bytes, whether journaled or not", async () => {
    const [leader, follower] = [await newReplica(), await newReplica()];
    endSegments(leader.log, { ...wide, maxBytes: 300_000 }, state);
    for (const sizes of [[40, 50, 60], [200_000, 90_000], [10], [900_000], [5, 5], [300_000, 300_000, 20]]) {
      await append(leader.log, sizes);
      await follow(follower.log, leader.log);
    }
    const theirs = await bytesFrom(leader.log, 0);
    assert.deepEqual(await bytesFrom(follower.log, 0), theirs);
    assert.ok((await kindsOf(follower.log)).filter((kind) => kind === checkpoint).length > 3);
    const sealed = [...storesOf(leader)].slice(0, -1);
    assert.ok(sealed.length > 1);
    const ours = storesOf(follower);
    for (const [name, bytes] of sealed) assert.deepEqual(ours.get(name), bytes, name);
    await leader.folder.close();
    await follower.folder.close();
    const again = await newReplica(follower.data);
    assert.deepEqual(await bytesFrom(again.log, 0), theirs);
    await again.folder.close();
  });

  test("adds no checkpoints, and continues the leader's segments when its replica is elected", async () => {
    const [one, other] = [await newReplica(), await newReplica()];
    const limits = { ...wide, maxBytes: 1000 };
    // The leader's limits are higher than the follower's, which don't apply to replicated batches.
    endSegments(other.log, limits, state);
    await append(
      one.log,
      Array.from({ length: 12 }, () => 100),
    );
    await follow(other.log, one.log);
    assert.deepEqual(
      (await kindsOf(other.log, 1)).filter((kind) => kind === checkpoint),
      [],
    );
    // Once the follower leads, the batches that it has replicated count towards its own limits.
    await append(other.log, [100]);
    assert.deepEqual(await kindsOf(other.log, 13), [checkpoint, records]);
    await follow(one.log, other.log);
    // Then the replicas swap their roles again.
    for (let term = 1; term <= 4; term++) {
      const [leader, follower] = term % 2 === 0 ? [one.log, other.log] : [other.log, one.log];
      endSegments(leader, limits, state);
      const votedFor = { diskId: new Uint8Array(16).fill(term), generation: 0 };
      const change = { kind: BatchKind.leaderChange, payload: new Uint8Array(4), recordCount: 0 };
      await leader.append({ ...change, begins: { term, votedFor } });
      for (let round = 0; round < 5; round++) {
        await append(leader, [300, 300]);
        await follow(follower, leader);
      }
      assert.equal(follower.durableEnd.term, term);
    }
    const kinds = await kindsOf(other.log);
    const starts = kinds.flatMap((kind, index) => (kind === checkpoint ? [index] : []));
    // Whichever node led, no segment exceeds its limit by more than one batch.
    const sizes = other.log
      .segmentSizes()
      .slice(1, -1)
      .map(({ sizeBytes }) => sizeBytes);
    assert.deepEqual(
      other.log.segmentSizes().map(({ firstIndex }) => firstIndex),
      starts,
    );
    assert.ok(sizes.length > 8 && sizes.every((bytes) => bytes >= 1000 && bytes < 1000 + 428), `${sizes}`);
    assert.deepEqual(await bytesFrom(one.log, 0), await bytesFrom(other.log, 0));
    await one.folder.close();
    await other.folder.close();
  });

  test("saves a note in the same frame as its batch", async () => {
    const [leader, follower] = [await newReplica(), await newReplica()];
    await leader.log.append({ kind: voters, payload: new Uint8Array(8), recordCount: 0, note: new Uint8Array([1, 2]) });
    const run = verify(await bytesFrom(leader.log, 1), follower.log.end);
    const { frames } = follower.folder.metrics;
    const [batch] = run.batches;
    assert.ok(batch);
    await follower.log.appendStored(batch, { note: new Uint8Array([1, 2]) });
    assert.deepEqual(follower.log.note, new Uint8Array([1, 2]));
    assert.equal(follower.folder.metrics.frames - frames, 1);
    await follower.folder.close();
    const again = await newReplica(follower.data);
    assert.deepEqual(again.log.note, new Uint8Array([1, 2]));
    await leader.folder.close();
    await again.folder.close();
  });
});

describe("a replicated batch for another position", () => {
  test("is rejected together with the batches queued after it, and later ones that fit are accepted", async () => {
    const [leader, follower] = [await newReplica(), await newReplica()];
    await append(leader.log, [10, 20, 30, 40]);
    const [first, second, third, fourth] = verify(await bytesFrom(leader.log, 1), follower.log.end).batches;
    assert.ok(first && second && third && fourth);
    await assert.rejects(follower.log.appendStored(second), (error) => {
      assert.ok(error instanceof BatchRejectedError);
      assert.deepEqual([error.index, error.why], [2, "the log ends at 1"]);
      return true;
    });
    await follower.log.appendStored(first);
    await assert.rejects(follower.log.appendStored(first), BatchRejectedError);
    // A new batch comes first, and takes the position that the replicated ones expect.
    const own = append(follower.log, [7]);
    const stored = [second, third, fourth].map((batch) => follower.log.appendStored(batch));
    const after = append(follower.log, [8]);
    for (const [at, outcome] of (await Promise.allSettled(stored)).entries()) {
      assert.ok(outcome.status === "rejected" && outcome.reason instanceof BatchRejectedError);
      assert.equal(outcome.reason.index, 2 + at);
    }
    await own;
    await after;
    assert.deepEqual(follower.log.end, follower.log.durableEnd);
    assert.equal(follower.log.durableEnd.index, 4);
    await follower.log.truncateSuffix(2);
    await follow(follower.log, leader.log);
    await leader.folder.close();
    await follower.folder.close();
  });

  test("is rejected if it waited for a truncation that ends the log elsewhere", async () => {
    const [leader, follower] = [await newReplica(), await newReplica()];
    await append(leader.log, [10, 20]);
    await follow(follower.log, leader.log);
    await append(leader.log, [30]);
    const [next] = verify(await bytesFrom(leader.log, 3), follower.log.end).batches;
    assert.ok(next);
    let rollbacks = 0;
    follower.log.onRolledBack(() => {
      rollbacks += 1;
    });
    const truncation = follower.log.truncateSuffix(2);
    await Promise.resolve();
    const waiting = follower.log.appendStored(next);
    await assert.rejects(waiting, /the log ends at 2/);
    await truncation;
    assert.equal(rollbacks, 1);
    assert.deepEqual(follower.log.end, follower.log.durableEnd);
    await follow(follower.log, leader.log);
    await leader.folder.close();
    await follower.folder.close();
  });
});

describe("verifyStored()", () => {
  const before: LogPosition = {
    index: 0,
    offset: 5,
    appendTimeMicros: 0,
    term: 0,
    digest: new Uint8Array(32),
  };

  async function someBatches(): Promise<StoredBatch[]> {
    const { folder, log } = await newReplica();
    endSegments(log, { ...wide, maxBytes: 200 }, state);
    await append(log, [10, 20, 30]);
    const batches = await log.read({ from: { index: 0 }, belowIndex: 99, maxBytes: 1 << 20 });
    await folder.close();
    assert.deepEqual(
      batches.map(({ kind }) => kind),
      [checkpoint, records, checkpoint, records, checkpoint, records],
    );
    return batches;
  }

  test("accepts contiguous batches, and returns their end", async () => {
    const batches = await someBatches();
    const bytes = Buffer.concat(batches.map(wholeOf));
    const run = verify(bytes, before);
    assert.equal(run.rejected, undefined);
    assert.equal(run.bytes, bytes.length);
    assert.deepEqual(
      run.batches.map(({ batch }) => wholeOf(batch)),
      batches.map(wholeOf),
    );
    const last = batches.at(-1);
    assert.ok(last);
    assert.deepEqual(run.end, {
      index: 6,
      offset: last.baseOffset + last.recordCount,
      appendTimeMicros: last.appendTimeMicros,
      term: 0,
      digest: new Uint8Array(last.digest),
    });
  });

  test("accepts the complete batches of truncated bytes", async () => {
    const batches = await someBatches();
    const bytes = Buffer.concat(batches.map(wholeOf));
    const ends = batches.map((_, at) => Buffer.concat(batches.slice(0, at + 1).map(wholeOf)).length);
    for (let length = 0; length < bytes.length; length++) {
      const run = verify(bytes.subarray(0, length), before);
      const whole = ends.filter((end) => end <= length);
      assert.equal(run.batches.length, whole.length);
      assert.equal(run.bytes, whole.at(-1) ?? 0);
      const why = `its ${length - run.bytes < 128 ? "header" : "payload"} is incomplete`;
      assert.deepEqual(run.rejected, length === run.bytes ? undefined : { index: whole.length, why });
    }
  });

  test("rejects a batch with any flipped bit, and all later ones", async () => {
    const batches = await someBatches();
    const parts = batches.map(wholeOf);
    const third = parts.slice(0, 2).reduce((sum, { length }) => sum + length, 0);
    const bytes = Buffer.concat(parts);
    for (let bit = 0; bit < 8 * (parts[2]?.length ?? 0); bit++) {
      const at = third + (bit >> 3);
      bytes[at] = (bytes[at] ?? 0) ^ (1 << (bit & 7));
      const run = verify(bytes, before);
      assert.deepEqual([run.batches.length, run.rejected?.index, run.bytes], [2, 2, third], `bit ${bit}`);
      bytes[at] = (bytes[at] ?? 0) ^ (1 << (bit & 7));
    }
    assert.equal(verify(bytes, before).rejected, undefined);
  });

  const elsewhere: { name: string; after: Partial<LogPosition>; why: RegExp }[] = [
    { name: "another index", after: { index: 2 }, why: /batch 1 is where batch 2 should be/ },
    { name: "another offset", after: { offset: 6 }, why: /starts at offset 5, not at 6/ },
    { name: "a higher term", after: { term: 1 }, why: /has term 0/ },
    { name: "a later time", after: { appendTimeMicros: 2 ** 52 }, why: /has an earlier time/ },
    { name: "another digest", after: { digest: new Uint8Array(32) }, why: /has a digest that doesn't match/ },
  ];
  for (const { name, after, why } of elsewhere)
    test(`rejects a batch after ${name}`, async () => {
      const [first, second] = await someBatches();
      assert.ok(first && second);
      const { end } = verify(wholeOf(first), before);
      assert.equal(verify(wholeOf(second), end).rejected, undefined);
      assert.match(verify(wholeOf(second), { ...end, ...after }).rejected?.why ?? "", why);
    });

  test("rejects a batch of another group, or of a newer version", async () => {
    const [first] = await someBatches();
    assert.ok(first);
    const other = verifyStored(wholeOf(first), { after: before, group: 4, hash: systemHash });
    assert.deepEqual(other.rejected, { index: 0, why: "this is a batch of stream 3" });
    const newer = wholeOf(first);
    newer[6] = 2;
    new DataView(newer.buffer).setUint32(0, systemHash.crc32(newer.subarray(4, 128)), true);
    assert.match(verify(newer, before).rejected?.why ?? "", /version 2 was written by a newer version/);
  });
});
