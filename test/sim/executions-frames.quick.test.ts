/** Journal frames that are torn, forged or lost. */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { systemHash } from "../../src/host/hash.ts";
import { readId, writeId } from "../../src/log/format/folder-id.ts";
import { FrameKind, frameHeader } from "../../src/log/format/format.ts";
import { FrameBuilder } from "../../src/log/format/frame-writer.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { DataFolderError } from "../../src/model/disk-errors.ts";
import { sectorBytes } from "../../src/sim/storage/file-node.ts";
import {
  append,
  appendAll,
  dataFolder,
  execution,
  journal,
  kibibyte,
  labels,
  type Machine,
  nothingSurvives,
  syncedFrame,
  watch,
} from "./support/machine.ts";
import { flip } from "./support/planted.ts";
import { busy, bytesOf, groupLog } from "./support/ring-load.ts";
import { calls } from "./support/scripted-disk.ts";

/** With these settings, a journaled append may span two frame boundaries. */
const largerFiles = { journalUnitBytes: 128 * kibibyte, journalFileBytes: 128 * kibibyte };

describe("torn frames", () => {
  execution(
    "an ordinary power cut is not mistaken for corruption",
    async (machine, lost) => {
      const { folder, disk, log } = await machine.open();
      const logs = [log, ...[2, 3, 4, 5].map((group) => machine.logOf(folder, group))];
      for (const each of logs) await append(each, "a");
      const head = Math.max(...disk.calls.filter(calls("write", journal(0))).map(({ at }) => at)) + frameHeader.border;
      const hold = disk.hold(calls("sync", journal(0)));
      // Twenty-five records, in one frame of a dozen sectors.
      for (const each of logs) for (const label of ["b", "c", "d", "e", "f"]) watch(append(each, label, 100));
      await machine.until("they are written", () => hold.held.length > 0);
      const isLost = (sector: number) => sector === head / sectorBytes + lost;
      machine.powerCut({ ...nothingSurvives, sector: (path, sector) => path === journal(0) && !isLost(sector) });
      const again = await machine.open();
      for (const each of logs) assert.deepEqual(await labels(groupLog(again.folder, each.group)), ["a"]);
    },
    { variants: Array.from({ length: 12 }, (_, sector) => sector) },
  );

  execution("no batch is acknowledged, and no further frame written, before the sync returns", async (machine) => {
    const { folder, disk, log } = await machine.open();
    await append(log, "a");
    const other = machine.logOf(folder, 2);
    await append(other, "a");
    const hold = disk.hold(calls("sync", journal(0)));
    const first = watch(append(log, "b"));
    await machine.until("it is written", () => hold.held.length > 0);
    const writes = disk.calls.filter(calls("write", journal(0))).length;
    watch(append(other, "b"));
    await machine.pass(100);
    assert.equal(first.outcome, "waits");
    assert.equal(disk.calls.filter(calls("write", journal(0))).length, writes);
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a"]);
  });

  execution(
    "no part of a torn frame is accepted, whatever is written over it",
    async (machine, pattern) => {
      let { disk, log } = await machine.open();
      await append(log, "a");
      // Two frames are written at the same position. Half the sectors of the first survive, and the other half of the
      // second.
      for (const label of ["x", "y"]) {
        const hold = disk.hold(calls("sync", journal(0)));
        watch(append(log, label, 7000));
        await machine.until("it is written", () => hold.held.length > 0);
        const odd = label === "y" ? 1 : 0;
        const survives = (sector: number) =>
          (pattern < 2 ? sector % 2 : Math.floor(sector / 8) % 2) === (pattern + odd) % 2;
        machine.powerCut({ ...nothingSurvives, sector: (path, sector) => path === journal(0) && survives(sector) });
        ({ disk, log } = await machine.open());
        assert.deepEqual(await labels(log), ["a"]);
      }
    },
    { variants: [0, 1, 2, 3], settings: largerFiles },
  );

  execution(
    "a payload is never mistaken for a frame",
    async (machine) => {
      const { folder, disk, log } = await machine.open();
      await append(log, "a");
      // A client that knows the format and the disk id, but not the checksum key, hides a frame at a future frame
      // boundary.
      const fields = { kind: FrameKind.frame, files: 1, number: 1000, incarnation: 1, freed: 0 };
      const forged = new FrameBuilder(new Uint8Array(frameHeader.border));
      const frame = forged.finish({ ...fields, diskId: folder.diskId, crcKey: 0 }, systemHash);
      const payload = new Uint8Array(7500);
      const beforePayload = 208;
      payload.set(frame.subarray(0, 512), frameHeader.border - beforePayload);
      const hold = disk.hold(calls("sync", journal(0)));
      watch(log.append({ kind: BatchKind.records, payload, recordCount: 1 }));
      await machine.until("it is written", () => hold.held.length > 0);
      const { at = 0 } = disk.calls.findLast(calls("write", journal(0))) ?? {};
      const there = bytesOf(machine, journal(0), at + frameHeader.border + frameHeader.magicAt, 4);
      assert.equal(new TextDecoder().decode(there), "TRJF");
      // The enclosing frame is torn: its first sector is lost.
      const first = at / sectorBytes;
      machine.powerCut({ ...nothingSurvives, sector: (path, sector) => path === journal(0) && sector !== first });
      assert.deepEqual(await labels((await machine.open()).log), ["a"]);
    },
    { settings: largerFiles },
  );
});

describe("corruption of the journal", () => {
  const isStartupError = (words: RegExp) => (error: unknown) => {
    assert.ok(error instanceof DataFolderError, String(error));
    assert.match(error.message, words);
    assert.match(error.todo, /repair|Restore|backup/);
    return true;
  };

  execution("a corrupt synced frame fails the start with an explanation", async (machine) => {
    const { disk, log } = await machine.open();
    await appendAll(log, ["a", "b", "c"]);
    const [, second] = disk.calls.filter(calls("write", journal(0))).slice(-3);
    machine.kill();
    await flip(machine, journal(0), (second?.at ?? 0) + 100);
    await assert.rejects(
      machine.open(),
      isStartupError(/^The journal is corrupt: .*journal\/0, from byte \d+: .* is valid$/),
    );
  });

  execution("an emptied journal is not mistaken for a new node", async (machine) => {
    const { folder, log } = await machine.open();
    await append(log, "a");
    await folder.close();
    const process = machine.disk.attach();
    await process.remove(journal(0));
    await assert.rejects(machine.open(), isStartupError(/^The journal is corrupt: .*it holds no valid frame/));
  });

  execution("a missing journal file fails the start", async (machine) => {
    const { folder, disk } = await machine.open();
    // Slow flushes keep the first file in use, so the journal needs all three.
    const flushes = disk.hold(calls("sync", `${dataFolder}/groups/`));
    const { done } = busy(machine.logOf(folder, 2), 40);
    await machine.until("the third file is in use", () => disk.calls.some(calls("sync", journal(2))));
    flushes.release();
    await done;
    await folder.close();
    for (const slot of [0, 1, 2]) {
      const process = machine.disk.attach();
      await process.rename(journal(slot), "/moved");
      await assert.rejects(machine.open(), isStartupError(/^The journal is corrupt/));
      await process.rename("/moved", journal(slot));
      process.kill();
    }
    await machine.open();
  });

  execution(
    "a truncated journal file fails the start",
    async (machine, sizeBytes) => {
      await killWithFullJournal(machine);
      const process = machine.disk.attach();
      const newest = await process.open(journal(2), { create: false });
      await newest?.truncate(sizeBytes);
      process.kill();
      await assert.rejects(machine.open(), isStartupError(/^The journal is corrupt: .*\/2, .*is truncated/));
    },
    { variants: [0, 100, 4096, 4200, 8192, 32 * kibibyte] },
  );

  execution(
    "a journal whose end was zeroed after a clean stop fails the start",
    async (machine, fromBytes) => {
      const { folder, log } = await machine.open();
      // These frames fill the first file, and begin the second.
      await appendAll(log, [..."abcdefghijklmnopqrst"]);
      await folder.close();
      const process = machine.disk.attach();
      const newest = await process.open(journal(1), { create: false });
      await newest?.write([new Uint8Array(64 * kibibyte - fromBytes)], fromBytes);
      process.kill();
      await assert.rejects(machine.open(), isStartupError(/^The journal is corrupt: .*\/1, .*the last clean stop/));
    },
    { variants: [0, 4096, 8192] },
  );

  execution(
    "a journal whose end was zeroed after a kill fails the start",
    async (machine, lostFrames) => {
      const { disk, log } = await machine.open();
      // These frames fill the first file, and begin the second.
      await appendAll(log, [..."abcdefghijklmnopqrst"]);
      machine.kill();
      const frames = disk.calls.filter(({ name, bytes }) => name === "write" && bytes === frameHeader.border);
      for (const { path, at, bytes } of frames.slice(-lostFrames)) await zero(machine, path, at, bytes);
      await assert.rejects(machine.open(), isStartupError(/^The journal is corrupt: .*it was synced up to frame/));
    },
    { variants: [1, 2, 12] },
  );

  execution(
    "a journal whose end was zeroed after a power cut fails the start, if a second had passed",
    async (machine) => {
      const { disk, log } = await machine.open();
      for (const label of ["a", "b"]) {
        await append(log, label);
        await machine.pass(1100);
      }
      machine.powerCut(nothingSurvives);
      await zero(machine, journal(0), disk.calls.findLast(calls("write", journal(0)))?.at ?? 0, frameHeader.border);
      await assert.rejects(machine.open(), isStartupError(/^The journal is corrupt: .*it was synced up to frame/));
    },
  );

  execution("appends don't wait for a sync of the newest frame's number, and need no space for it", async (machine) => {
    const { disk, log } = await machine.open();
    const { held } = disk.hold(calls("sync", syncedFrame));
    await append(log, "a");
    await machine.pass(1100);
    await append(log, "b");
    disk.reject(calls("write", syncedFrame));
    await append(log, "c");
    assert.equal(held.length, 1);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a", "b", "c"]);
    assert.equal(again.folder.report.isEndChecked, false);
  });

  execution("a journal file whose size a kill left unsynced is not taken for a truncated one", async (machine) => {
    const { folder, disk } = await machine.open();
    const { held } = disk.hold(calls("sync", journal(1)));
    watch(busy(machine.logOf(folder, 2), 120).done);
    await machine.until("the second file is being allocated", () => held.length > 0);
    machine.kill();
    await append((await machine.open()).log, "a");
    machine.powerCut({ ...nothingSurvives, name: () => true });
    assert.deepEqual(await labels((await machine.open()).log), ["a"]);
  });

  execution("a journal file with a corrupt beginning fails the start", async (machine) => {
    await killWithFullJournal(machine);
    for (const slot of [0, 1, 2]) {
      await flip(machine, journal(slot), frameHeader.numberAt);
      await assert.rejects(machine.open(), isStartupError(/^The journal is corrupt: .* (missing|valid)$/));
      await flip(machine, journal(slot), frameHeader.numberAt);
    }
    await machine.open();
  });

  execution(
    "a journal file that has lost all its content fails the start",
    async (machine, slot) => {
      await killWithFullJournal(machine);
      const process = machine.disk.attach();
      const file = await process.open(journal(slot), { create: false });
      await file?.write([new Uint8Array(64 * kibibyte)], 0);
      process.kill();
      await assert.rejects(machine.open(), isStartupError(/^The journal is corrupt: .* (missing|valid)$/));
    },
    // The newest file is exempt: nothing shows that it ever held data.
    { variants: [0, 1] },
  );

  execution("a journal with another disk's id fails the start", async (machine) => {
    const { folder, log } = await machine.open();
    await append(log, "a");
    await folder.close();
    const id = readId(bytesOf(machine, `${dataFolder}/id`, 0, 128), "id", systemHash);
    const process = machine.disk.attach();
    const file = await process.open(`${dataFolder}/id`, { create: false });
    await file?.write([writeId({ ...id, diskId: new Uint8Array(16).fill(3) }, systemHash)], 0);
    process.kill();
    await assert.rejects(machine.open(), isStartupError(/^The journal is corrupt: .*it holds no valid frame/));
  });
});

/** Blocks all flushes, so that every journal file stays in use, and kills the process when the journal is full. */
async function killWithFullJournal(machine: Machine): Promise<void> {
  const { folder, disk } = await machine.open();
  disk.hold(calls("write", `${dataFolder}/groups/`));
  watch(busy(machine.logOf(folder, 2), 120).done);
  await machine.until("the journal is full", () => folder.metrics.ringWaits > 0);
  machine.kill();
}

async function zero(machine: Machine, path: string, at: number, bytes: number): Promise<void> {
  const process = machine.disk.attach();
  const file = await process.open(path, { create: false });
  await file?.write([new Uint8Array(bytes)], at);
  process.kill();
}
