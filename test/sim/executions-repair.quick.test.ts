/**
 * Repair of corrupt bytes. The log reports where the corruption is. It is repaired in place with another replica's
 * batches, if they fit the log's own digest chain.
 */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { BatchRejectedError } from "../../src/log/format/stored-batch.ts";
import type { GroupLog } from "../../src/log/state/types.ts";
import { BatchKind, type StoredBatch } from "../../src/model/batch.ts";
import { TailraceError } from "../../src/model/errors.ts";
import {
  append,
  appendAll,
  execution,
  labels,
  large,
  type Machine,
  nothingSurvives,
  readAll,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { flip, storedBytes } from "./support/planted.ts";
import { calls } from "./support/scripted-disk.ts";

/** A stopped log with several segments: its batches, and the position of each in its segment. */
interface Stopped {
  readonly batches: readonly StoredBatch[];
  readonly places: ReadonlyMap<number, { path: string; at: number }>;
}

async function stopped(machine: Machine): Promise<Stopped> {
  machine.segmentMaxBytes = 8000;
  const { folder, log } = await machine.open();
  await appendAll(log, ["a", "b", "c", "d", "e"], large);
  await appendAll(log, ["f", "g"]);
  await append(log, "h", large);
  await appendAll(log, ["i", "j"]);
  const batches = await readAll(log);
  await folder.close();
  const again = await machine.open();
  const { unflushedBatches } = again.folder.report;
  await again.folder.close();
  const places = new Map<number, { path: string; at: number }>();
  let [path, at] = ["", 0];
  for (const batch of batches.slice(0, -unflushedBatches)) {
    if (batch.kind === BatchKind.checkpoint) [path, at] = [segmentPath(batch.index), 0];
    places.set(batch.index, { path, at });
    at += storedBytes(batch).length;
  }
  return { batches, places };
}

function bytesOf(batches: readonly StoredBatch[]): Uint8Array {
  return Buffer.concat(batches.map(storedBytes));
}

async function corrupt(machine: Machine, { places }: Stopped, index: number, at: number): Promise<void> {
  const place = places.get(index);
  assert.ok(place);
  await flip(machine, place.path, place.at + at);
}

async function readOne(log: GroupLog, index: number): Promise<StoredBatch[]> {
  return await log.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 });
}

const isCorrupt = (error: unknown) => error instanceof TailraceError && error.reason === "damaged";

describe("a log with corrupt bytes", () => {
  execution("reports where they start, and is repaired whichever batch and field they are in", async (machine) => {
    const known = await stopped(machine);
    assert.ok([...known.places.values()].filter(({ at }) => at === 0).length >= 3);
    for (const [index] of known.places) {
      // Positions in the batch's magic number, index, digest and payload.
      for (const at of [5, 24, 100, 140]) {
        await corrupt(machine, known, index, at);
        const { folder, log } = await machine.open();
        assert.deepEqual(await log.selfCheck(), { index }, `batch ${index}, byte ${at}`);
        await assert.rejects(readOne(log, index), isCorrupt);
        assert.match(log.corruption ?? "", /corrupt/);
        assert.deepEqual(await log.repair(index, bytesOf(known.batches.slice(index))), { belowIndex: index + 1 });
        assert.deepEqual([log.corruption, await log.selfCheck()], [undefined, undefined]);
        assert.deepEqual((await readAll(log)).map(storedBytes), known.batches.map(storedBytes));
        await folder.close();
      }
    }
    const { log } = await machine.open();
    await append(log, "k");
    await append(log, "l", large);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.equal(await again.log.selfCheck(), undefined);
    assert.deepEqual((await labels(again.log)).join(""), "abcdefghijkl");
  });

  execution("repairs adjacent batches at once, across segments, and separate ones one by one", async (machine) => {
    const known = await stopped(machine);
    const checkpoint = [...known.places].find(([index, { at }]) => index > 0 && at === 0)?.[0] ?? 0;
    for (const index of [checkpoint - 1, checkpoint, checkpoint + 1, checkpoint + 3]) {
      await corrupt(machine, known, index, 30);
    }
    const { log } = await machine.open();
    assert.deepEqual(await log.selfCheck(), { index: checkpoint - 1 });
    const bytes = bytesOf(known.batches.slice(checkpoint - 1));
    assert.deepEqual(await log.repair(checkpoint - 1, bytes), { belowIndex: checkpoint + 2 });
    assert.deepEqual(await log.selfCheck(checkpoint), { index: checkpoint + 3 });
    const [fourth] = known.batches.slice(checkpoint + 3);
    assert.ok(fourth);
    await log.repair(checkpoint + 3, storedBytes(fourth));
    assert.equal(await log.selfCheck(), undefined);
  });

  execution(
    "continues if the corrupt batches are no longer needed, and is intact once they are trimmed",
    async (machine) => {
      const known = await stopped(machine);
      const base = [...known.places].find(([index, { at }]) => index > 0 && at === 0)?.[0] ?? 0;
      await corrupt(machine, known, 1, 200);
      const { folder, log } = await machine.open();
      const { index, offset } = log.durableEnd;
      log.setCommit(index);
      await assert.rejects(readOne(log, 1), isCorrupt);
      await assert.rejects(append(log, "k"), isCorrupt);
      log.ignoreCorruption();
      await append(log, "k");
      assert.equal(log.durableEnd.offset, offset + 1);
      // A read still hits the corruption, and blocks appends until it is trimmed.
      await assert.rejects(readOne(log, 1), isCorrupt);
      await assert.rejects(append(log, "l"), isCorrupt);
      await log.truncatePrefix(base);
      assert.equal(await log.selfCheck(), undefined);
      assert.equal(log.corruption, undefined);
      await append(log, "l");
      await folder.close();
      assert.equal(await (await machine.open()).log.selfCheck(), undefined);
    },
  );

  execution("rejects a repair with any other bytes", async (machine) => {
    const known = await stopped(machine);
    const index = 2;
    await corrupt(machine, known, index, 200);
    const { log, disk } = await machine.open();
    const [before, batch, next] = known.batches.slice(index - 1);
    assert.ok(before && batch && next);
    const other = storedBytes(batch);
    other[200] = (other[200] ?? 0) ^ 8;
    const cases: { what: string; from?: number; bytes: Uint8Array; why: RegExp }[] = [
      { what: "nothing", bytes: new Uint8Array(0), why: /the next stored batch does not follow it/ },
      { what: "another payload", bytes: other, why: /its payload does not match its checksum/ },
      { what: "the next batch", bytes: storedBytes(next), why: /batch 3 is where batch 2 should be/ },
      { what: "half of it", bytes: storedBytes(batch).subarray(0, 300), why: /its payload is incomplete/ },
      { what: "too few", from: index - 1, bytes: storedBytes(before), why: /the next stored batch does not follow it/ },
      {
        what: "an unflushed batch",
        from: known.batches.length - 1,
        bytes: bytesOf(known.batches.slice(-1)),
        why: /in no segment/,
      },
    ];
    for (const { what, from = index, bytes, why } of cases) {
      await assert.rejects(
        log.repair(from, bytes),
        (error) => error instanceof BatchRejectedError && error.index === from && why.test(error.why),
        what,
      );
    }
    assert.deepEqual(
      disk.calls.filter(({ name, path }) => name === "write" && path.endsWith(".log")),
      [],
    );
    assert.deepEqual(await log.selfCheck(), { index });
  });

  execution("is unchanged or repaired after a power cut at any sector", async (machine) => {
    const known = await stopped(machine);
    const index = 2;
    for (const at of [40, 700, 1500, 4000]) await corrupt(machine, known, index, at);
    const bytes = bytesOf(known.batches.slice(index, index + 1));
    for (let time = 0; time < 20; time++) {
      const { log, disk } = await machine.open();
      if ((await log.selfCheck()) === undefined) {
        machine.kill();
        break;
      }
      const sync = disk.hold(calls("sync", known.places.get(index)?.path ?? ""));
      watch(log.repair(index, bytes));
      await machine.until("it is about to be synced", () => sync.held.length > 0);
      // A random part of the repair reached the disk.
      machine.powerCut();
    }
    const { log } = await machine.open();
    if (await log.selfCheck()) await log.repair(index, bytes);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.equal(await again.log.selfCheck(), undefined);
    assert.deepEqual((await readAll(again.log)).map(storedBytes), known.batches.map(storedBytes));
  });

  execution("is repaired if a sealed segment has lost its end", async (machine) => {
    const known = await stopped(machine);
    const second = [...known.places].findLast(([, { at }]) => at === 0)?.[0] ?? 0;
    const lastBatch = known.places.get(second - 1);
    assert.ok(lastBatch && lastBatch.at > 0);
    const process = machine.disk.attach();
    const file = await process.open(lastBatch.path, { create: false });
    await file?.truncate(lastBatch.at + 77);
    await file?.sync();
    process.kill();
    const { log } = await machine.open();
    assert.deepEqual(await log.selfCheck(), { index: second - 1 });
    await log.repair(second - 1, bytesOf(known.batches.slice(second - 1)));
    assert.deepEqual((await readAll(log)).map(storedBytes), known.batches.map(storedBytes));
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.equal(await again.log.selfCheck(), undefined);
    assert.deepEqual((await readAll(again.log)).map(storedBytes), known.batches.map(storedBytes));
  });

  execution("is not repaired if a file is missing", async (machine) => {
    const known = await stopped(machine);
    const begins = [...known.places].filter(([, { at }]) => at === 0);
    const [index, { path }] = begins[1] ?? [0, { path: "" }];
    await machine.disk.attach().remove(path);
    const { log, disk } = await machine.open();
    assert.deepEqual(await log.selfCheck(), { index });
    await assert.rejects(log.repair(index, bytesOf(known.batches.slice(index))), /has no segment with batch/);
    const { calls } = disk;
    assert.deepEqual(
      calls.filter(({ name, path }) => name === "write" && path.endsWith(".log")),
      [],
    );
  });

  execution("is not repaired if the start found it too short", async (machine) => {
    const known = await stopped(machine);
    const last = [...known.places.values()].at(-1);
    assert.ok(last);
    machine.kill();
    const process = machine.disk.attach();
    const file = await process.open(last.path, { create: false });
    await file?.truncate(last.at + 100);
    await file?.sync();
    process.kill();
    const { log } = await machine.open();
    assert.match(log.corruption ?? "", /were synced/);
    const index = known.places.size - 1;
    await assert.rejects(log.repair(index, bytesOf(known.batches.slice(index))), isCorrupt);
  });
});
