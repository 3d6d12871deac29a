/**
 * The journal's index: after a clean stop, startup skips the replay. Batches are then verified when they are read or
 * flushed.
 */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { batchHeader, frameHeader, journalIndexFile } from "../../src/log/format/format.ts";
import { DiskError } from "../../src/model/disk-errors.ts";
import { FileNode } from "../../src/sim/storage/file-node.ts";
import {
  allSurvives,
  append,
  appendAll,
  dataFolder,
  execution,
  journal,
  kibibyte,
  labels,
  large,
  type Machine,
  nothingSurvives,
  watch,
} from "./support/machine.ts";
import { flip } from "./support/planted.ts";
import { busy, bytesOf, groupLog } from "./support/ring-load.ts";
import { calls } from "./support/scripted-disk.ts";

const indexPath = `${dataFolder}/journal/${journalIndexFile.name}`;

/** Appends the batches a, b and c to group 1, and closes the folder. The batches are only in the journal. */
async function stopped(machine: Machine): Promise<void> {
  const { folder, log } = await machine.open();
  await appendAll(log, ["a", "b", "c"]);
  await folder.close();
}

function contentOf(machine: Machine, path: string): Uint8Array {
  const file = machine.disk.find(path);
  assert.ok(file instanceof FileNode, `${path} is missing`);
  return file.content().slice();
}

/** Writes to a file as another program would, and syncs it. */
async function overwrite(machine: Machine, path: string, bytes: Uint8Array, at = 0): Promise<void> {
  const process = machine.disk.attach();
  const file = await process.open(path, { create: true });
  await file?.write([bytes], at);
  await file?.sync();
  process.kill();
}

/** Position of the header of batch b in the first journal file. */
function headerOfB(machine: Machine): number {
  return Buffer.from(contentOf(machine, journal(0))).indexOf("b.bbbb") - batchHeader.bytes;
}

describe("after a clean stop", () => {
  execution(
    "a start reads one frame, and finds every batch",
    async (machine) => {
      machine.segmentMaxBytes = 40_000;
      const before = await machine.open();
      await appendAll(before.log, ["a", "b", "c"]);
      const { acknowledged, done } = busy(machine.logOf(before.folder, 2), 330);
      await done;
      await before.folder.close();

      const { folder, disk, log } = await machine.open();
      const reads = disk.calls.filter(({ name, path }) => name === "read" && /journal\/\d+$/.test(path));
      const readBytes = reads.reduce((sum, { bytes }) => sum + bytes, 0);
      assert.ok(readBytes < journalIndexFile.behindBytes + frameHeader.border, `${readBytes} bytes were read`);
      assert.deepEqual([folder.report.kind, folder.report.isIndexed], ["clean", true]);
      assert.deepEqual(await labels(log), ["a", "b", "c"]);
      assert.deepEqual(await labels(groupLog(folder, 2)), acknowledged);
      // The journal wraps around again, relying on the index's description of its files.
      const more = busy(machine.logOf(folder, 3), 250);
      await more.done;
      machine.powerCut(nothingSurvives);
      const after = await machine.open();
      assert.deepEqual(await labels(after.log), ["a", "b", "c"]);
      assert.deepEqual(await labels(groupLog(after.folder, 2)), acknowledged);
      assert.deepEqual(await labels(groupLog(after.folder, 3)), more.acknowledged);
    },
    { settings: { journalUnitBytes: 256 * kibibyte, journalFileBytes: 256 * kibibyte } },
  );

  execution("a flipped bit anywhere in the index causes a replay, but no data loss", async (machine) => {
    await stopped(machine);
    for (let at = 0; at < contentOf(machine, indexPath).length; at += 5) {
      await flip(machine, indexPath, at);
      const { folder, log } = await machine.open();
      assert.deepEqual([folder.report.kind, folder.report.isIndexed], ["clean", false]);
      assert.deepEqual(await labels(log), ["a", "b", "c"]);
      await folder.close();
    }
  });

  execution("a start with larger journal files replays the journal", async (machine) => {
    const before = await machine.open();
    const { acknowledged, done } = busy(before.log, 20);
    await done;
    await before.folder.close();
    machine.settings = { ...machine.settings, journalFileBytes: 128 * kibibyte };
    const { folder, log } = await machine.open();
    assert.equal(folder.report.isIndexed, false);
    assert.deepEqual(await labels(log), acknowledged);
  });

  execution(
    "a power cut at any call of the stop or of the next start loses nothing",
    async (machine, survives) => {
      const appended: string[] = [];
      for (let count = 1, isOver = false; !isOver; count++) {
        const { folder, disk, log } = await machine.open();
        assert.deepEqual(await labels(log), appended);
        await append(log, `${count}`);
        appended.push(`${count}`);
        let left = count;
        const cut = disk.hold(() => --left <= 0);
        const closing = watch(folder.close());
        await machine.until("it stops", () => cut.held.length > 0 || closing.outcome === "done");
        if (closing.outcome === "done") {
          const next = machine.begin();
          const cutStart = next.disk.hold(() => --left <= 0);
          const opening = watch(next.opened);
          await machine.until("it starts", () => cutStart.held.length > 0 || opening.outcome === "done");
          isOver = opening.outcome === "done";
        }
        machine.powerCut(survives);
      }
      assert.ok(appended.length > 20);
      assert.deepEqual(await labels((await machine.open()).log), appended);
    },
    { variants: [nothingSurvives, allSurvives, undefined] },
  );

  execution(
    "an index left behind by another version is ignored",
    async (machine, frames) => {
      const before = await machine.open();
      const early = busy(before.log, frames);
      await early.done;
      await before.folder.close();
      const index = contentOf(machine, indexPath);
      await append((await machine.open()).log, "later");
      machine.kill();
      await overwrite(machine, indexPath, index);
      assert.deepEqual(await labels((await machine.open()).log), [...early.acknowledged, "later"]);
    },
    // The next frame either follows the clean-stop frame, or goes into another file.
    { variants: Array.from({ length: 16 }, (_, frames) => frames + 1) },
  );

  execution(
    "the index can't hide frames after lost ones",
    async (machine) => {
      await stopped(machine);
      await overwrite(machine, indexPath, contentOf(machine, indexPath));
      await machine.disk.attach().syncFolder(`${dataFolder}/journal`);
      const before = contentOf(machine, journal(0));
      const { disk, log } = await machine.open();
      // Skip the first write, which only rewrites the clean-stop frame.
      const at = disk.calls.filter(calls("write", journal(0)))[1]?.at ?? 0;
      await busy(log, 30).done;
      machine.powerCut(nothingSurvives);
      await overwrite(machine, journal(0), before.subarray(at, at + journalIndexFile.behindBytes), at);
      await assert.rejects(machine.open(), /The journal is corrupt/);
    },
    { settings: { journalUnitBytes: 256 * kibibyte, journalFileBytes: 256 * kibibyte } },
  );
});

describe("a flipped bit in an unflushed batch, after a clean stop", () => {
  execution(
    "a read finds it, and the next start replays the journal",
    async (machine, at) => {
      await stopped(machine);
      await flip(machine, journal(0), headerOfB(machine) + at);
      const { folder, log } = await machine.open();
      const read = (index: number) => log.read({ from: { index }, belowIndex: index + 1, maxBytes: 1 });
      assert.equal((await read(1)).length, 1);
      await assert.rejects(read(2), /journal\/0 is corrupt at byte \d+/);
      await assert.rejects(append(log, "d"), /journal\/0 is corrupt/);
      await folder.close();
      await assert.rejects(machine.open(), /The journal is corrupt/);
    },
    { variants: [0, batchHeader.payloadBytesAt, batchHeader.appendTimeAt, batchHeader.digestAt, 130, 327] },
  );

  execution("a flush fails on a corrupt header, and writes nothing", async (machine) => {
    await stopped(machine);
    await flip(machine, journal(0), headerOfB(machine) + batchHeader.appendTimeAt);
    const { disk, log } = await machine.open();
    await assert.rejects(append(log, "d", large), DiskError);
    assert.deepEqual(disk.calls.filter(calls("write", `${dataFolder}/groups/`)), []);
    machine.kill();
    await assert.rejects(machine.open(), /The journal is corrupt/);
  });

  execution("a corrupt payload is found in the segment after a flush", async (machine) => {
    await stopped(machine);
    const at = headerOfB(machine) + batchHeader.bytes + 50;
    await flip(machine, journal(0), at);
    assert.notEqual(bytesOf(machine, journal(0), at, 1)[0], "b".charCodeAt(0));
    const { log } = await machine.open();
    await append(log, "d", large);
    await assert.rejects(log.read({ from: { index: 2 }, belowIndex: 3, maxBytes: 1 }), /\.log is corrupt at byte/);
  });
});
