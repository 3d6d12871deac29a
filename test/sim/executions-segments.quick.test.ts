/** Segments: torn writes, corruption, and segment boundaries. */

import assert from "node:assert/strict";
import { describe } from "node:test";
import { BatchKind } from "../../src/model/batch.ts";
import { TailraceError } from "../../src/model/errors.ts";
import { sectorBytes } from "../../src/sim/storage/file-node.ts";
import { endSegments } from "../support/end-segments.ts";
import {
  allSurvives,
  append,
  appendAll,
  dataFolder,
  execution,
  labels,
  large,
  type Machine,
  mebibyte,
  nothingSurvives,
  readAll,
  type Survival,
  segmentPath,
  watch,
} from "./support/machine.ts";
import { flip, stillClock, storedBytes } from "./support/planted.ts";
import { calls } from "./support/scripted-disk.ts";
import { holdFlush, sizeOf } from "./support/segment-file.ts";

/** Size of an append that gets a flush of its own. */
const almostLargest = 8 * mebibyte - 1000;

/** All unsynced data survives, except one sector of a file. */
function allBut(path: string, lost: number): Survival {
  return { ...allSurvives, sector: (of, sector) => of !== path || sector !== lost };
}

describe("torn writes and corruption", () => {
  /** Three batches in one write: the first begins at `position`. */
  async function tornWrite(machine: Machine): Promise<{ position: number }> {
    const opened = await machine.open();
    stillClock(opened);
    await append(opened.log, "z", large);
    const position = sizeOf(machine, segmentPath());
    for (const label of ["x", "y", "w"]) watch(append(opened.log, label, 3000));
    await holdFlush(machine, opened);
    return { position };
  }

  execution("a write that is torn in the middle is not corruption", async (machine) => {
    const { position } = await tornWrite(machine);
    machine.powerCut(allBut(segmentPath(), Math.ceil(position / sectorBytes)));
    const again = await machine.open();
    assert.equal(again.log.corruption, undefined);
    assert.deepEqual(await labels(again.log), ["z"]);
  });

  execution(
    "batches that recovery truncated do not reappear when the same bytes are written again",
    async (machine) => {
      const { position } = await tornWrite(machine);
      machine.powerCut(allBut(segmentPath(), Math.ceil(position / sectorBytes)));
      machine.settings = { ...machine.settings, unflushedMaxBytes: 1 };
      const again = await machine.open();
      stillClock(again);
      // The bytes are identical, as when a follower fetches the batch again. So the truncated batches after it would
      // fit the digest chain.
      await append(again.log, "x", 3000);
      await machine.until("it is in the segment", () => again.folder.metrics.unflushedBytes === 0);
      machine.powerCut(nothingSurvives);
      assert.deepEqual(await labels((await machine.open()).log), ["z", "x"]);
    },
  );

  execution("a valid batch more than two flushes after a bad one means corruption", async (machine) => {
    const { log } = await machine.open();
    const positions: number[] = [];
    for (const label of ["a", "b", "c", "d", "e"]) {
      await append(log, label, 7 * mebibyte);
      positions.push(sizeOf(machine, segmentPath()));
    }
    machine.kill();
    await flip(machine, segmentPath(), (positions[0] ?? 0) + 20);
    const again = await machine.open();
    assert.match(again.log.corruption ?? "", /is corrupt at byte \d+, and a valid batch follows at byte \d+$/);
    await assert.rejects(
      append(again.log, "f"),
      (error) => error instanceof TailraceError && error.reason === "damaged",
    );
  });

  execution("a bad batch in a sealed segment means corruption", async (machine) => {
    machine.segmentMaxBytes = 8000;
    const opened = await machine.open();
    stillClock(opened);
    for (const label of ["a", "b", "c", "d", "e"]) await append(opened.log, label, large);
    const segmentNames = await machine.segmentNames();
    assert.ok(segmentNames.length >= 2);
    machine.kill();
    await flip(machine, segmentPath(), sizeOf(machine, segmentPath()) - 20);
    const again = await machine.open();
    assert.match(
      again.log.corruption ?? "",
      /is corrupt at byte \d+, and the next segment begins with batch \d+, not \d+$/,
    );
    assert.deepEqual(await machine.segmentNames(), segmentNames);
  });

  execution("a log that ends below its flushed position is corrupt", async (machine) => {
    const { log, folder } = await machine.open();
    await append(log, "a", large);
    await append(machine.logOf(folder, 2), "journals the position");
    machine.kill();
    const process = machine.disk.attach();
    const file = await process.open(segmentPath(), { create: false });
    await file?.truncate(3000);
    await file?.sync();
    process.kill();
    assert.match((await machine.open()).log.corruption ?? "", /has 3000 bytes, but \d+ were synced$/);
  });

  execution("acknowledged bytes survive when their sector is rewritten", async (machine) => {
    const opened = await machine.open();
    await append(opened.log, "z", large);
    const shared = Math.floor(sizeOf(machine, segmentPath()) / sectorBytes);
    watch(append(opened.log, "a", large));
    await holdFlush(machine, opened);
    machine.powerCut({ ...nothingSurvives, sector: (path, sector) => path === segmentPath() && sector === shared });
    assert.deepEqual(await labels((await machine.open()).log), ["z"]);
  });

  execution("a payload that contains stored batches is never mistaken for batches of the log", async (machine) => {
    // Batches of another replica of the group, which has a longer log.
    const theirs = await machine.open();
    await appendAll(theirs.log, ["p", "q", "r", "s", "t", "u"]);
    const whole = await readAll(theirs.log);
    await theirs.folder.close();
    await machine.disk.attach().remove(dataFolder);

    const opened = await machine.open();
    await append(opened.log, "z", large);
    const position = sizeOf(machine, segmentPath());
    watch(append(opened.log, "a", almostLargest));
    await holdFlush(machine, opened);
    const payload = new Uint8Array(almostLargest);
    for (const [i, batch] of whole.entries()) payload.set(storedBytes(batch), 7 * mebibyte + 600 * i);
    watch(opened.log.append({ kind: 0, payload, recordCount: 1 }));
    await machine.until("both are written", () => sizeOf(machine, segmentPath()) > 15 * mebibyte);
    machine.powerCut(allBut(segmentPath(), Math.ceil(position / sectorBytes)));
    const again = await machine.open();
    assert.equal(again.log.corruption, undefined);
    assert.deepEqual(await labels(again.log), ["z"]);
  });
});

describe("sealing", () => {
  execution("nothing is written to the next segment before the previous one is sealed", async (machine) => {
    machine.segmentMaxBytes = 8000;
    const opened = await machine.open();
    const { disk, log } = opened;
    await append(log, "a", large);
    const appended = [watch(append(log, "b", large))];
    const hold = await holdFlush(machine, opened);
    appended.push(watch(append(log, "c", large)));
    await machine.pass(50);
    assert.deepEqual(await machine.segmentNames(), [segmentPath().split("/").at(-1)]);
    hold.release();
    await machine.until("all appends are acknowledged", () => appended.every(({ outcome }) => outcome === "done"));
    const ofFirst = disk.calls.filter(({ path }) => path === segmentPath()).map(({ name }) => name);
    const sealed = ofFirst.slice(ofFirst.indexOf("truncate"));
    assert.deepEqual(sealed.slice(0, 2), ["truncate", "sync"]);
    const [truncated, begun] = [calls("truncate", segmentPath()), calls("write", segmentPath(3))].map((match) =>
      disk.calls.findIndex(match),
    );
    const synced = disk.calls.findIndex((call, i) => i > (truncated ?? 0) && calls("sync", segmentPath())(call));
    assert.ok(
      synced > 0 && synced < (begun ?? 0),
      "the segment is truncated and synced before the next one is written",
    );
    machine.powerCut(nothingSurvives);
    assert.deepEqual(await labels((await machine.open()).log), ["a", "b", "c"]);
  });

  execution("a flush ends at a checkpoint", async (machine) => {
    machine.segmentMaxBytes = 600;
    const { log } = await machine.open();
    await appendAll(log, ["a", "b", "c", "d", "e", "f"]);
    await append(log, "g", large);
    const begins = (await readAll(log)).filter(({ kind }) => kind === BatchKind.checkpoint).map(({ index }) => index);
    assert.ok(begins.length > 2);
    machine.powerCut(nothingSurvives);
    const again = await machine.open();
    assert.deepEqual(await labels(again.log), ["a", "b", "c", "d", "e", "f", "g"]);
    assert.deepEqual(
      (await machine.segmentNames()).map((name) => Number.parseInt(name, 10)),
      begins,
    );
  });

  execution(
    "a segment that reaches its maximum age between two clock reads is not sealed during a flush",
    async (machine, maxAgeMicros) => {
      const opened = await machine.open();
      const { log, clock } = opened;
      stillClock(opened);
      await append(log, "a", large);
      let clockReads = 0;
      clock.nowMicros = () => ++clockReads;
      endSegments(log, { maxBytes: 1 << 30, maxAgeMicros }, () => new Uint8Array(100));
      const appended = [watch(append(log, "b", large))];
      const hold = await holdFlush(machine, opened);
      appended.push(watch(append(log, "c", large)));
      await machine.pass(10);
      hold.release();
      await machine.until("both appends are acknowledged", () => appended.every(({ outcome }) => outcome === "done"));
      assert.deepEqual(await labels(log), ["a", "b", "c"]);
      machine.kill();
      assert.deepEqual(await labels((await machine.open()).log), ["a", "b", "c"]);
    },
    { variants: Array.from({ length: 20 }, (_, at) => at + 1) },
  );

  execution("a sealed segment ends exactly with its last batch", async (machine) => {
    machine.segmentMaxBytes = 8000;
    const { log } = await machine.open();
    await appendAll(log, ["a", "b", "c", "d", "e"], large);
    const batches = await readAll(log);
    const segmentNames = await machine.segmentNames();
    assert.ok(segmentNames.length >= 3);
    for (const [i, name] of segmentNames.entries()) {
      const [first, next] = [name, segmentNames[i + 1] ?? "9"].map((text) => Number.parseInt(text, 10));
      const own = batches.filter(({ index }) => index >= (first ?? 0) && (next === 9 || index < (next ?? 0)));
      const bytes = own.reduce((sum, batch) => sum + storedBytes(batch).length, 0);
      assert.equal(sizeOf(machine, segmentPath(first)), bytes);
    }
  });
});
