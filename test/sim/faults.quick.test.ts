/**
 * Rare failures that random runs found, each reduced to a few steps. A power cut keeps or loses unsynced data at
 * random, so each test runs with many seeds.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { GroupLog } from "../../src/log/state/types.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { DiskError, NoSpaceError } from "../../src/model/disk-errors.ts";
import { passTime } from "../../src/sim/common/timeline.ts";
import { runsOf } from "../support/long.ts";
import { ampleBytes, kibibyte, Machine, readAll } from "./support/machine.ts";

const seeds = runsOf(30);
/** A journal of two files. Batches are flushed to segments almost immediately. */
const settings = { journalFiles: 2, unflushedMaxBytes: 1, flushedPositionDelayMs: 100 };

function append(log: GroupLog, bytes = 500): Promise<unknown> {
  return log.append({ kind: BatchKind.records, payload: new Uint8Array(bytes), recordCount: 1 });
}

/** Counts the record batches of a log. The read verifies each batch, and checks that none is missing. */
async function records(log: GroupLog): Promise<number> {
  return (await readAll(log)).filter(({ kind }) => kind === BatchKind.records).length;
}

/** Runs a scenario with many seeds. */
function scenario(name: string, steps: (machine: Machine) => Promise<void>, times = seeds): void {
  test(name, { timeout: 60_000 }, async () => {
    for (let seed = 1; seed <= times; seed++) {
      const machine = new Machine(seed, settings);
      machine.segmentMaxBytes = 3 * kibibyte;
      await passTime(machine.timeline, steps(machine)).catch((error: Error) => {
        throw new Error(`seed ${seed}: ${error.message}`, { cause: error });
      });
    }
  });
}

describe("after a power cut", () => {
  scenario("a newly created folder survives with its acknowledged batches", async (machine) => {
    const { log } = await machine.open();
    await append(log);
    machine.powerCut();
    assert.equal(await records((await machine.open()).log), 1);
  });

  scenario(
    "a folder whose first start was killed at its end survives with its acknowledged batches",
    async (machine) => {
      const opening = machine.open();
      opening.catch(() => {});
      while (!machine.disk.find("/where/data/id")) await machine.pass(0.01);
      machine.kill();
      const { log } = await machine.open();
      await append(log);
      machine.powerCut();
      assert.equal(await records((await machine.open()).log), 1);
    },
  );

  scenario("a torn new segment that the next start removed does not reappear", async (machine) => {
    const { folder, log } = await machine.open();
    await append(log);
    await append(log);
    await folder.close();
    // A crash during the first write to a segment leaves a file without a valid batch.
    const name = `/where/data/groups/1/1/${String(log.durableEnd.index + 1).padStart(20, "0")}.log`;
    const disk = machine.disk.attach();
    const torn = await disk.open(name, { create: true });
    await torn?.write([new Uint8Array(700)], 0);
    await torn?.sync();
    await disk.syncFolder("/where/data/groups/1/1");
    disk.kill();

    const killed = await machine.open();
    await append(killed.log);
    machine.kill();
    // Startup removes the torn segment, and nothing else touches that folder until the stop.
    await (await machine.open()).folder.close();
    machine.powerCut();
    const again = await machine.open();
    assert.equal(again.folder.report.kind, "clean");
    assert.equal(machine.disk.find(name), undefined);
    for (let i = 0; i < 12; i++) await append(again.log);
    await again.folder.close();
    assert.equal(await records((await machine.open()).log), 15);
  });
});

describe("after a failed sync", () => {
  scenario("a stop does not count as clean, so the next start scans the segments", async (machine) => {
    const { log, folder } = await machine.open();
    await append(log);
    let acknowledged = 1;
    let appending = append(log);
    machine.disk.faults = { syncFails: 0.2, writeBackFails: 0, copyOnWrite: false };
    for (;;) {
      try {
        await appending;
      } catch (error) {
        assert.ok(error instanceof DiskError);
        break;
      }
      acknowledged += 1;
      appending = append(log, acknowledged % 3 === 0 ? 9000 : 200);
    }
    await folder.failed;
    machine.disk.faults = { syncFails: 0, writeBackFails: 0, copyOnWrite: false };
    await folder.close();
    machine.powerCut();
    const again = await machine.open();
    assert.equal(again.log.corruption, undefined);
    assert.ok((await records(again.log)) >= acknowledged);
  });
});

describe("a write that found no space", () => {
  scenario("does not reappear after a power cut, and the log continues once there is space (C017)", async (machine) => {
    const { log } = await machine.open();
    let acknowledged = 0;
    for (let round = 0; round < 3; round++) {
      // Exactly fill a segment, so that the next append starts another.
      for (let i = 0; i < 5; i++, acknowledged++) await append(log);
      await machine.pass(20);
      const before = await machine.segmentNames();
      machine.fill(8192);
      const outcomes = await Promise.allSettled([append(log, 9000), append(log, 12_000), append(log, 300)]);
      for (const outcome of outcomes) {
        assert.equal(outcome.status, "rejected");
        assert.ok(outcome.status === "rejected" && outcome.reason instanceof NoSpaceError);
      }
      assert.deepEqual(await machine.segmentNames(), before);
      machine.disk.totalBytes = ampleBytes;
      await machine.pass(600);
    }
    machine.fill();
    await assert.rejects(append(log, 15_000), NoSpaceError);
    machine.powerCut();
    machine.disk.totalBytes = ampleBytes;
    const again = await machine.open();
    assert.equal(await records(again.log), acknowledged);
    await append(again.log, 9000);
    assert.equal(await records(again.log), acknowledged + 1);
  });

  scenario(
    "does not reappear even if its first batches were written completely",
    async (machine) => {
      machine.segmentMaxBytes = 1 << 30;
      const { log } = await machine.open();
      await append(log);
      await append(log);
      await machine.pass(200);
      machine.fill();
      // One group commit, part of which fits into the rest of a block.
      const results = await Promise.allSettled(Array.from({ length: 40 }, () => append(log, 4)));
      assert.ok(results.every(({ status }) => status === "rejected"));
      machine.powerCut();
      machine.disk.totalBytes = ampleBytes;
      assert.equal(await records((await machine.open()).log), 2);
    },
    20 * seeds,
  );

  scenario("does not reappear in the journal after a kill, if overwriting needs space too", async (machine) => {
    const { log, folder } = await machine.open();
    await append(log);
    await machine.pass(200);
    machine.disk.faults = { syncFails: 0, writeBackFails: 0, copyOnWrite: true };
    machine.fill();
    const failed = folder.failed.then(() => "failed");
    const appended = append(log).then(
      () => "accepted",
      (error: unknown) => (error instanceof NoSpaceError ? "rejected" : "failed"),
    );
    const outcome = await Promise.race([appended, failed]);
    machine.kill();
    machine.disk.totalBytes = ampleBytes;
    const again = await machine.open();
    const found = await records(again.log);
    assert.notEqual(outcome, "accepted");
    assert.ok(found === 1 || outcome === "failed", `${found} records, and the second was ${outcome}`);
  });
});
