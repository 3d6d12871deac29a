/** A data folder on a real disk: what it rejects and repairs, and what it keeps across stops and crashes. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { endSegments } from "../../test/support/end-segments.ts";
import { runsOf } from "../../test/support/long.ts";
import { systemClock } from "../host/clock.ts";
import type { Disk } from "../host/disk.ts";
import { systemHash } from "../host/hash.ts";
import { nodeDisk } from "../host/node-disk.ts";
import { systemRandom } from "../host/random.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import { DataFolderError, NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import { openDataFolder } from "./data-folder.ts";
import type { LogOptions } from "./state/settings.ts";
import type { DataFolder, GroupLog } from "./state/types.ts";

const root = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-log-"));
after(() => fs.rmSync(root, { recursive: true, force: true }));

const group = 7;
let folders = 0;

function newPath(): string {
  folders += 1;
  return path.join(root, `${folders}`);
}

function open(data: string, settings: LogOptions = {}, disk: Disk = nodeDisk()): Promise<DataFolder> {
  return openDataFolder({
    path: data,
    disk,
    clock: systemClock,
    hash: systemHash,
    random: systemRandom,
    settings: { journalFileBytes: 1 << 20, journalFiles: 2, arenaBytes: 1 << 20, ...settings },
  });
}

/** Flushes each batch to its segment at once. */
const flushedAtOnce: LogOptions = { unflushedMaxBytes: 1 };

function make(folder: DataFolder, segmentMaxBytes = 1 << 20): GroupLog {
  const { log } = folder.create({
    group,
    checkpointState: new Uint8Array(5),
    startOffset: 0,
    appendTimeMicros: 1,
    note: new Uint8Array(0),
  });
  endSegments(log, { maxBytes: segmentMaxBytes, maxAgeMicros: 1e16 }, () => new Uint8Array(20));
  return log;
}

async function append(log: GroupLog, count: number, bytes = 40): Promise<void> {
  for (let i = 0; i < count; i++) {
    const payload = new Uint8Array(bytes).fill(log.durableEnd.index);
    await log.append({ kind: BatchKind.records, payload, recordCount: 2 });
  }
}

function logIn(folder: DataFolder): GroupLog {
  const log = folder.log(group);
  assert.ok(log);
  return log;
}

async function all(log: GroupLog): Promise<StoredBatch[]> {
  log.setCommit(log.durableEnd.index);
  return await log.read({ from: { index: 0 }, belowIndex: log.durableEnd.index, maxBytes: 1 << 30 });
}

/** The files of the group's log. */
function filesIn(data: string): string[] {
  return fs.readdirSync(path.join(data, "groups", `${group}`, "1")).sort();
}

function fileIn(data: string, name: string): string {
  return path.join(data, "groups", `${group}`, "1", name);
}

function activeSegment(data: string): string {
  return fileIn(data, filesIn(data).findLast((name) => name.endsWith(".log")) ?? "");
}

/** Copies an open folder, to simulate a crash that loses no write. No write may be in progress. */
function killed(data: string): string {
  const copy = newPath();
  fs.cpSync(data, copy, { recursive: true });
  return copy;
}

/** Waits until all batches are in segments, and the journal says so. */
async function flushRecorded(folder: DataFolder): Promise<void> {
  await until(() => folder.metrics.unflushedBytes === 0);
  // Any frame includes the flushed positions that are waiting.
  const log = logIn(folder);
  await log.save({ vote: log.vote });
}

async function until(holds: () => boolean): Promise<void> {
  while (!holds()) await new Promise((resolve) => setTimeout(resolve, 2));
}

/** A cleanly stopped folder with a few segments, and the contents of its log. */
async function stopped(): Promise<{ data: string; batches: StoredBatch[] }> {
  const data = newPath();
  const folder = await open(data, flushedAtOnce);
  const log = make(folder, 1000);
  await append(log, 30);
  const batches = await all(log);
  await folder.close();
  return { data, batches };
}

async function openError(data: string): Promise<DataFolderError> {
  const error = await open(data).then(
    async (folder) => {
      await folder.close();
      return undefined;
    },
    (reason: unknown) => reason,
  );
  assert.ok(error instanceof DataFolderError, `expected a DataFolderError, got ${error}`);
  return error;
}

test("a vote that is being saved while its log is rebuilt survives a crash", async () => {
  const data = newPath();
  const folder = await open(data);
  const log = make(folder);
  await append(log, 1);
  const batch0 = { checkpointState: new Uint8Array(5), startOffset: 0, appendTimeMicros: 1, note: new Uint8Array(0) };
  // While the journal writes this group, the vote and the rebuilt log wait for the same frame.
  const { made } = folder.create({ ...batch0, group: log.group + 1 });
  await Promise.resolve();

  await Promise.all([made, log.save({ vote: { term: 5 } }), folder.rebuild({ ...batch0, group: log.group })]);

  const again = await open(killed(data));
  assert.deepEqual(again.log(log.group)?.vote, { term: 5 });
  await again.close();
  await folder.close();
});

describe("a data folder", () => {
  test("keeps everything across a clean stop, and starts without reading logs", async () => {
    const data = newPath();
    const folder = await open(data);
    assert.equal(folder.report.kind, "created");
    const log = make(folder);
    await append(log, 20);
    await append(log, 2, 100_000);
    const batches = await all(log);
    await folder.close();

    const again = await open(data);
    assert.deepEqual(
      { ...again.report, durationMs: 0 },
      {
        kind: "clean",
        isIndexed: true,
        isEndChecked: true,
        groups: 1,
        unflushedBatches: 0,
        keptBytes: 0,
        truncatedBytes: 0,
        droppedBatches: 0,
        durationMs: 0,
      },
    );
    assert.equal(again.nodeId, folder.nodeId);
    assert.deepEqual(await all(logIn(again)), batches);
    await append(logIn(again), 1);
    assert.equal(logIn(again).durableEnd.index, batches.length + 1);
    await again.close();
  });

  test("keeps everything across a crash, also right after its creation (C026)", async () => {
    for (const count of [1, 2, 30]) {
      const data = newPath();
      const folder = await open(data);
      const log = make(folder);
      await append(log, count);
      const batches = await all(log);
      const again = await open(killed(data));
      assert.equal(again.report.kind, "recovered");
      assert.equal(again.report.unflushedBatches, count + 1);
      assert.deepEqual(await all(logIn(again)), batches);
      const [first] = await logIn(again).read({ from: { offset: 0 }, belowIndex: 2, maxBytes: 1 });
      assert.equal(first?.baseOffset, 0);
      await again.close();
      await folder.close();
    }
  });

  test("is used by one node at a time", async () => {
    const data = newPath();
    const folder = await open(data);
    const error = await openError(data);
    assert.match(error.message, new RegExp(`^The data folder ${data} is in use by another node$`));
    assert.match(error.todo, /--data/);
    await folder.close();
    await (await open(data)).close();
  });

  test("keeps the node id of its first start, counts its starts, and rejects another id", async () => {
    const data = newPath();
    const surroundings = { disk: nodeDisk(), clock: systemClock, hash: systemHash, random: systemRandom };
    const settings = { journalFileBytes: 1 << 20, journalFiles: 2, arenaBytes: 1 << 20 };
    for (const incarnation of [1, 2, 3]) {
      const folder = await openDataFolder({ path: data, ...surroundings, settings, nodeId: "one" });
      assert.deepEqual([folder.nodeId, folder.incarnation], ["one", incarnation]);
      await folder.close();
    }
    await assert.rejects(openDataFolder({ path: data, ...surroundings, settings, nodeId: "two" }), {
      name: "DataFolderError",
      message: `The data folder ${data} belongs to node "one", not to "two"`,
    });
    const unnamed = await open(data);
    assert.equal(unnamed.nodeId, "one");
    await unnamed.close();
  });

  test("rejects appends once it is closing, and can be closed twice", async () => {
    const folder = await open(newPath());
    const log = make(folder);
    const last = append(log, 1);
    const closing = [folder.close(), folder.close()];
    await last;
    await assert.rejects(append(log, 1), (error) => error instanceof TailraceError && error.reason === "not_ready");
    await Promise.all(closing);
  });

  test("rejects a batch that must be journaled and doesn't fit into a frame", async () => {
    const folder = await open(newPath());
    const { made } = folder.create({
      group,
      checkpointState: new Uint8Array(300_000),
      startOffset: 0,
      appendTimeMicros: 1,
      note: new Uint8Array(0),
    });
    await assert.rejects(
      made,
      (error) => error instanceof TailraceError && /journaled_batch_max_bytes/.test(error.message),
    );
    assert.equal(folder.log(group), undefined);
    await folder.close();
  });

  test("answers reads of a new log when its creation is durable", async () => {
    const folder = await open(newPath());
    const log = make(folder);
    const asked = Promise.all([
      log.lastCheckpoint(),
      log.termStarts(),
      log.termAt(0),
      log.segmentBelow(0),
      log.findTime(0, 1),
      log.headers(0)[Symbol.asyncIterator]().next(),
      log.selfCheck(),
    ]);
    assert.equal(log.durableEnd.index, 0);
    const [checkpoint, termStarts, term, segment, first, header, unfit] = await asked;
    assert.deepEqual([checkpoint.kind, checkpoint.index], [BatchKind.checkpoint, 0]);
    assert.deepEqual([termStarts, term, segment, unfit], [[{ term: 0, index: 0 }], 0, 0, undefined]);
    assert.deepEqual(first, { index: 0, offset: 0 });
    assert.equal(header.value?.index, 0);
    await folder.close();
  });

  test("is not created in a folder with other files", async () => {
    for (const stranger of ["notes.txt", "journal/1", "groups/5"]) {
      const data = newPath();
      fs.mkdirSync(path.dirname(path.join(data, stranger)), { recursive: true });
      fs.writeFileSync(path.join(data, stranger), "mine");
      const error = await openError(data);
      assert.match(error.message, new RegExp(`^${data} is not a tailrace data folder: it contains ${stranger}`));
      assert.equal(fs.readFileSync(path.join(data, stranger), "utf8"), "mine");
    }
  });
});

describe("a data folder with missing or corrupt files (C008)", () => {
  const cases = [
    {
      name: "a missing id file",
      spoil: (data: string) => fs.rmSync(path.join(data, "id")),
      says: /not a tailrace data folder/,
    },
    {
      name: "an empty id file",
      spoil: (data: string) => fs.truncateSync(path.join(data, "id")),
      says: /\/id is corrupt/,
    },
    {
      name: "a flipped bit in the id file",
      spoil: (data: string) => flip(path.join(data, "id"), 20),
      says: /\/id is corrupt/,
    },
    {
      name: "a missing journal",
      spoil: (data: string) => fs.rmSync(path.join(data, "journal"), { recursive: true }),
      says: /The journal is corrupt: .*holds no valid frame/,
    },
    {
      name: "an empty journal file",
      spoil: (data: string) => fs.truncateSync(path.join(data, "journal", "0")),
      says: /The journal is corrupt: .*holds no valid frame/,
    },
    {
      name: "a flipped bit in an early journal frame, and no journal index",
      spoil: (data: string) => {
        flip(path.join(data, "journal", "0"), 4096 + 200);
        fs.rmSync(path.join(data, "journal", "unflushed.index"));
      },
      says: /The journal is corrupt: .*\/journal\/0, from byte 4096: .* is valid/,
    },
    {
      name: "the journal of another folder",
      spoil: async (data: string) => {
        const other = await stopped();
        fs.cpSync(path.join(other.data, "journal"), path.join(data, "journal"), { recursive: true });
      },
      says: /The journal is corrupt: .*holds no valid frame/,
    },
  ];
  for (const { name, spoil, says } of cases) {
    test(`${name}: the start fails, names the cause and the remedy, and changes nothing`, async () => {
      const { data } = await stopped();
      await spoil(data);
      const before = contentsOf(data);
      const error = await openError(data);
      assert.match(error.message, says);
      assert.ok(error.todo.length > 20);
      assert.deepEqual(contentsOf(data), before);
    });
  }

  test("a missing id file, while only the journal has data: the data is kept", async () => {
    const data = newPath();
    const folder = await open(data);
    await append(make(folder), 3);
    await folder.close();
    fs.rmSync(path.join(data, "id"));
    const before = contentsOf(data);
    assert.match((await openError(data)).message, /not a tailrace data folder: it contains a journal, and no id file/);
    assert.deepEqual(contentsOf(data), before);
  });
});

describe("reads are right whatever an index file contains, because it is only a cache (C006, C019)", () => {
  const spoilings = [
    { name: "missing", spoil: (file: string) => fs.rmSync(file) },
    { name: "empty", spoil: (file: string) => fs.truncateSync(file) },
    { name: "short", spoil: (file: string) => fs.truncateSync(file, fs.statSync(file).size - 5) },
    { name: "wrong in 8 bytes", spoil: (file: string) => fs.writeFileSync(file, "whatever", { flag: "r+" }) },
    { name: "with 12 trailing zeros", spoil: (file: string) => fs.appendFileSync(file, new Uint8Array(12)) },
    { name: "with 4096 trailing zeros", spoil: (file: string) => fs.appendFileSync(file, new Uint8Array(4096)) },
  ];
  for (const { name, spoil } of spoilings) {
    test(name, async () => {
      const { data, batches } = await stopped();
      const indexes = filesIn(data).filter((file) => file.endsWith(".index"));
      assert.ok(indexes.length > 3);
      for (const index of indexes) spoil(fileIn(data, index));
      const folder = await open(data);
      await findsEach(logIn(folder), batches);
      await folder.close();
      const again = await open(data);
      await findsEach(logIn(again), batches);
      await again.close();
    });
  }

  test("that belongs to another segment", async () => {
    const { data, batches } = await stopped();
    const [first = "", second = ""] = filesIn(data).filter((file) => file.endsWith(".index"));
    fs.copyFileSync(fileIn(data, first), fileIn(data, second));
    const folder = await open(data);
    await findsEach(logIn(folder), batches);
    await folder.close();
  });
});

test("unknown files in a stream's folder are kept, and an index without a segment is removed (C024)", async () => {
  const { data, batches } = await stopped();
  const orphan = fileIn(data, "00000000000000000099.index");
  fs.writeFileSync(orphan, "of no segment");
  const strays = ["7.log", "00000000000000000000.log~", "#x#", "tmp.1234"];
  for (const stray of strays) fs.writeFileSync(fileIn(data, stray), "mine");
  fs.mkdirSync(fileIn(data, "lost+found"));
  fs.mkdirSync(path.join(data, "groups", "lost+found"));
  fs.rmSync(fileIn(data, "00000000000000000000.index"));
  for (const start of ["clean", "clean"]) {
    const folder = await open(data);
    assert.equal(folder.report.kind, start);
    await findsEach(logIn(folder), batches);
    await folder.close();
  }
  assert.ok(!fs.existsSync(orphan));
  for (const stray of [...strays, "lost+found"]) assert.ok(fs.existsSync(fileIn(data, stray)), stray);
  assert.ok(fs.existsSync(path.join(data, "groups", "lost+found")));
});

describe("bytes after the end of a log after a crash", () => {
  for (const { name, spoil } of [
    { name: "a zero byte", spoil: (file: string) => fs.appendFileSync(file, new Uint8Array(1)) },
    { name: "4096 zero bytes", spoil: (file: string) => fs.appendFileSync(file, new Uint8Array(4096)) },
    { name: "1 MiB of zeros", spoil: (file: string) => fs.appendFileSync(file, new Uint8Array(1 << 20)) },
    { name: "a hole of 1 MiB", spoil: (file: string) => fs.truncateSync(file, fs.statSync(file).size + (1 << 20)) },
    { name: "other bytes", spoil: (file: string) => fs.appendFileSync(file, systemRandom.bytes(5000)) },
  ]) {
    test(`${name}: removed and counted, and appends continue (C010)`, async () => {
      const data = newPath();
      const folder = await open(data, flushedAtOnce);
      const log = make(folder);
      await append(log, 5);
      await until(() => folder.metrics.unflushedBytes === 0);
      const batches = await all(log);
      const copy = killed(data);
      await folder.close();
      const size = fs.statSync(activeSegment(copy)).size;
      spoil(activeSegment(copy));
      const spoiledBytes = fs.statSync(activeSegment(copy)).size - size;

      const again = await open(copy);
      assert.equal(again.report.truncatedBytes, spoiledBytes);
      assert.equal(fs.statSync(activeSegment(copy)).size, size);
      assert.deepEqual(await all(logIn(again)), batches);
      await append(logIn(again), 2);
      const more = await all(logIn(again));
      await again.close();
      const last = await open(copy);
      assert.deepEqual(await all(logIn(last)), more);
      await last.close();
    });
  }
});

test("the folder's listeners learn the size of a log whose prefix was truncated", async () => {
  const folder = await open(newPath(), flushedAtOnce);
  const log = make(folder, 1000);
  await append(log, 30);
  log.setCommit(log.durableEnd.index);
  await until(() => folder.metrics.unflushedBytes === 0 && log.commit.index === log.durableEnd.index);
  let bytes = log.storedBytes;
  folder.onCommit(() => {
    bytes = log.storedBytes;
  });
  await log.truncatePrefix(await log.segmentBelow(log.durableEnd.offset));
  assert.deepEqual(
    [bytes],
    log.segmentSizes().map(({ sizeBytes }) => sizeBytes),
  );
  await folder.close();
});

test("a start after a crash removes the remaining files of trimmed segments, including orphaned indexes", async () => {
  const data = newPath();
  const folder = await open(data, flushedAtOnce);
  const log = make(folder, 1000);
  await append(log, 30);
  await until(() => folder.metrics.unflushedBytes === 0);
  log.setCommit(log.durableEnd.index);
  const before = killed(data);
  await log.truncatePrefix(await log.segmentBelow(log.durableEnd.offset));
  const after = killed(data);
  await folder.close();
  const left = filesIn(after);
  const dropped = filesIn(before).filter((name) => !left.includes(name));
  assert.ok(dropped.length > 4);
  // One segment is complete, one lacks its index, and of the others only the index is left.
  const [first = "", second = ""] = dropped.filter((name) => name.endsWith(".log"));
  for (const name of dropped) {
    if (name.endsWith(".index") ? name.startsWith(second.slice(0, 20)) : name !== first && name !== second) continue;
    fs.copyFileSync(fileIn(before, name), fileIn(after, name));
  }
  assert.ok(filesIn(after).length > left.length);

  const again = await open(after);
  assert.deepEqual(filesIn(after), left);
  await again.close();
});

test("a start with a full journal and a full disk completes after its flush was rolled back", async () => {
  const real = nodeDisk();
  const full: Disk = {
    ...real,
    async open(file, options) {
      const opened = await real.open(file, options);
      if (opened && file.endsWith(".log")) opened.write = () => Promise.reject(new NoSpaceError("full", "ENOSPC"));
      return opened;
    },
    async remove(file) {
      // The folder may disappear before a file in it is removed.
      if (file.endsWith(".log")) await new Promise((resolve) => setTimeout(resolve, 20));
      await real.remove(file);
    },
  };
  const data = newPath();
  const folder = await open(data, {}, full);
  const log = make(folder);
  await assert.rejects(append(log, 1000, 10_000), NoSpaceError);
  const batches = await all(log);
  const copy = killed(data);
  await folder.close();

  const again = await open(copy, {}, full);
  const failed = await Promise.race([again.failed, new Promise((resolve) => setTimeout(resolve, 100))]);
  assert.equal(failed, undefined);
  assert.deepEqual(await all(logIn(again)), batches);
  await again.close();
});

describe("a torn write", () => {
  test("is kept up to its last complete batch, wherever it ends, and whichever sector is missing (C013)", {
    timeout: 60_000,
  }, async () => {
    const data = newPath();
    const folder = await open(data, flushedAtOnce);
    const log = make(folder);
    await append(log, 3);
    await flushRecorded(folder);
    const journal = killed(data);
    const from = fs.statSync(activeSegment(data)).size;
    await append(log, 3, 400);
    await until(() => folder.metrics.unflushedBytes === 0);
    const written = fs.readFileSync(activeSegment(data));
    const batches = await all(log);
    await folder.close();

    const ends = batches.map((_, i) =>
      batches.slice(0, i + 1).reduce((sum, { payload }) => sum + 128 + payload.length, 0),
    );
    const check = async (segment: Uint8Array, wholeBytes: number, name: string) => {
      const copy = killed(journal);
      fs.writeFileSync(activeSegment(copy), segment);
      const again = await open(copy);
      const kept = ends.filter((end) => end <= wholeBytes).length;
      assert.deepEqual(await all(logIn(again)), batches.slice(0, kept), name);
      assert.equal(logIn(again).corruption, undefined, name);
      await again.close();
      fs.rmSync(copy, { recursive: true });
    };
    for (let cut = from; cut <= written.length; cut += cut < from + 600 ? 13 : 41) {
      await check(written.subarray(0, cut), cut, `cut at ${cut}`);
    }
    for (const border of ends.filter((end) => end > from)) {
      for (const cut of [border - 1, border, border + 1]) await check(written.subarray(0, cut), cut, `cut at ${cut}`);
    }
    for (let sector = Math.floor(from / 512); sector * 512 < written.length; sector++) {
      const lost = Math.max(sector * 512, from);
      const torn = Uint8Array.from(written).fill(0, lost, (sector + 1) * 512);
      await check(torn, lost, `without sector ${sector}`);
    }
  });
});

describe("a log that ends below its flushed position", () => {
  for (const { name, spoil } of [
    { name: "its file is short", spoil: (file: string) => fs.truncateSync(file, fs.statSync(file).size - 1) },
    { name: "its file is gone", spoil: (file: string) => fs.rmSync(file) },
  ]) {
    test(`is corrupt: ${name}. It rejects appends, and other logs continue`, async () => {
      const data = newPath();
      const folder = await open(data, flushedAtOnce);
      await append(make(folder), 5);
      const other = folder.create({
        group: 8,
        checkpointState: new Uint8Array(0),
        startOffset: 0,
        appendTimeMicros: 1,
        note: new Uint8Array(0),
      });
      await other.made;
      await flushRecorded(folder);
      const copy = killed(data);
      await folder.close();
      spoil(activeSegment(copy));

      const again = await open(copy);
      const log = logIn(again);
      assert.match(log.corruption ?? "", new RegExp(`^${activeSegment(data).slice(data.length + 1)} `));
      const isCorruption = (error: unknown) => error instanceof TailraceError && error.reason === "damaged";
      await assert.rejects(append(log, 1), isCorruption);
      const healthy = again.log(8);
      assert.ok(healthy);
      await append(healthy, 1);
      await again.close();
    });
  }
});

/** A second group, besides the one that most tests use. */
function makeOther(folder: DataFolder, other: number): GroupLog {
  const batch0 = { checkpointState: new Uint8Array(0), startOffset: 0, appendTimeMicros: 1, note: new Uint8Array(0) };
  const { log } = folder.create({ group: other, ...batch0 });
  endSegments(log, { maxBytes: 1 << 20, maxAgeMicros: 1e16 }, () => new Uint8Array(20));
  return log;
}

describe("unflushed batches of a corrupt log", () => {
  for (const { name, batches, bytes } of [
    { name: "small", batches: 3, bytes: 40 },
    { name: "larger than a frame", batches: 30, bytes: 20_000 },
  ]) {
    test(`are relocated forever (${name}), and other logs continue`, async () => {
      const data = newPath();
      const settings = { journalFiles: 4, unflushedMaxBytes: 1 };
      const folder = await open(data, settings);
      const log = make(folder);
      await append(log, 5);
      await flushRecorded(folder);
      await folder.close();
      const again = await open(data, { journalFiles: 4 });
      const firstUnflushed = logIn(again).durableEnd.index;
      await append(logIn(again), batches, bytes);
      assert.ok(again.metrics.unflushedBytes > 0);
      await again.close();
      fs.rmSync(activeSegment(data));

      const end = firstUnflushed + batches;
      // With different sizes, the relocated batches fit into one journal file, or continue in the next.
      for (const [start, otherBytes] of [15_000, 11_000, 20_000, 9000, 17_000].slice(0, runsOf(5)).entries()) {
        const corrupt = await open(data, { journalFiles: 4 });
        assert.match(logIn(corrupt).corruption ?? "", /is missing/);
        assert.equal(logIn(corrupt).durableEnd.index, end);
        const other = corrupt.log(8) ?? makeOther(corrupt, 8);
        // All journal files are reused twice.
        while (corrupt.metrics.frameBytes < 5 << 20) await append(other, 1, otherBytes);
        const request = { from: { index: firstUnflushed }, belowIndex: end, maxBytes: 1 << 30 };
        const unflushed = await logIn(corrupt).read(request);
        assert.deepEqual(
          unflushed.map(({ index, payload }) => [index, payload.length, payload[0]]),
          Array.from({ length: batches }, (_, i) => [firstUnflushed + i, bytes, firstUnflushed + i]),
        );
        if (start === 0) fs.cpSync(data, `${data}-killed`, { recursive: true });
        await corrupt.close();
      }
      const afterKill = await open(`${data}-killed`, { journalFiles: 4 });
      const [first] = await logIn(afterKill).read({ from: { index: firstUnflushed }, belowIndex: end, maxBytes: 1 });
      assert.equal(first?.index, firstUnflushed);
      assert.equal(logIn(afterKill).durableEnd.index, end);
      await afterKill.close();
    });
  }
});

describe("an invalid batch above the flushed position", () => {
  for (const { name, batches, corrupt } of [
    { name: "ends the log if no batch follows more than two flushes further on", batches: 3, corrupt: false },
    { name: "is corruption if a valid batch follows more than two flushes further on", batches: 6, corrupt: true },
  ]) {
    test(name, async () => {
      const data = newPath();
      const folder = await open(data, { flushedPositionDelayMs: 1e6, journalFileBytes: 4 << 20 });
      const log = make(folder, 1 << 30);
      await append(log, batches, 4 << 20);
      const copy = killed(data);
      await folder.close();
      flip(activeSegment(copy), 1000);
      const again = await open(copy, { journalFileBytes: 4 << 20 });
      assert.equal(logIn(again).corruption !== undefined, corrupt);
      assert.equal(again.report.truncatedBytes > 0, !corrupt);
      await again.close();
    });
  }
});

test("a log without its first segment is corrupt", async () => {
  const { data } = await stopped();
  const copy = newPath();
  fs.cpSync(data, copy, { recursive: true });
  fs.rmSync(fileIn(copy, filesIn(copy).find((name) => name.endsWith(".log")) ?? ""));
  const again = await open(copy);
  assert.match(logIn(again).corruption ?? "", /is missing/);
  await again.close();
});

async function findsEach(log: GroupLog, batches: readonly StoredBatch[]): Promise<void> {
  assert.deepEqual(await all(log), batches);
  const belowIndex = batches.length;
  for (const batch of batches) {
    const [byIndex] = await log.read({ from: { index: batch.index }, belowIndex, maxBytes: 1 });
    assert.deepEqual(byIndex, batch);
    if (batch.recordCount === 0) continue;
    const [byOffset] = await log.read({ from: { offset: batch.baseOffset + 1 }, belowIndex, maxBytes: 1 });
    assert.deepEqual(byOffset, batch);
    const first = batches.find(({ appendTimeMicros }) => appendTimeMicros >= batch.appendTimeMicros);
    const { index } = await log.findTime(batch.appendTimeMicros, belowIndex);
    assert.equal(index, first?.index);
  }
}

function flip(file: string, at: number): void {
  const bytes = fs.readFileSync(file);
  bytes[at] = (bytes[at] ?? 0) ^ 1;
  fs.writeFileSync(file, bytes);
}

/** All files below a folder with their contents, except the lock. */
function contentsOf(folder: string): Map<string, string> {
  const names = fs.readdirSync(folder, { recursive: true, encoding: "utf8" }).sort();
  const files = names.filter((name) => name !== "lock" && fs.statSync(path.join(folder, name)).isFile());
  return new Map(files.map((name) => [name, fs.readFileSync(path.join(folder, name)).toString("base64")]));
}

describe("the hard state of a replica", () => {
  const votedFor = { diskId: new Uint8Array(16).fill(3), generation: 2 };
  const note = new Uint8Array(100).fill(9);

  test("is kept across a crash, and in the snapshot of a new journal file", async () => {
    const data = newPath();
    const first = await open(data);
    const log = make(first);
    await append(log, 1);
    await log.save({ vote: { term: 5, votedFor }, floor: { term: 4, index: 17 } });
    await log.save({ note });
    const copies = [killed(data)];
    while (first.metrics.frameBytes <= 1 << 20) await append(log, 1, 30_000);
    copies.push(killed(data));
    await first.close();
    for (const copy of copies) {
      const again = await open(copy);
      const { vote, floor, note: kept } = logIn(again);
      assert.deepEqual(
        { vote, floor, note: kept },
        { vote: { term: 5, votedFor }, floor: { term: 4, index: 17 }, note },
      );
      await again.close();
    }
  });

  test("is kept when the group's log is replaced", async () => {
    const data = newPath();
    const folder = await open(data);
    const log = make(folder);
    await append(log, 3);
    log.setCommit(log.durableEnd.index);
    const [checkpoint] = await log.read({ from: { index: 0 }, belowIndex: 1, maxBytes: 1 });
    assert.ok(checkpoint);
    const stored = new Uint8Array([...checkpoint.header, ...checkpoint.payload]);
    await Promise.all([
      log.install(stored),
      log.save({ vote: { term: 7 } }),
      log.save({ vote: { term: 8, votedFor } }),
    ]);
    const copy = killed(data);
    await folder.close();
    const again = await open(copy);
    assert.deepEqual(logIn(again).vote, { term: 8, votedFor });
    await again.close();
  });

  test("never returns to an earlier term, nor votes twice in one", async () => {
    const folder = await open(newPath());
    const log = make(folder);
    await append(log, 1);
    await log.save({ vote: { term: 5, votedFor } });
    await log.save({ vote: { term: 5, votedFor } });
    await assert.rejects(log.save({ vote: { term: 4 } }), /term 4/);
    const other = { diskId: new Uint8Array(16).fill(4), generation: 0 };
    await assert.rejects(log.save({ vote: { term: 5, votedFor: other } }), /votes twice in term 5/);
    await folder.close();
  });

  test("has a note that is written in one frame with its batch", async () => {
    const data = newPath();
    const folder = await open(data);
    const log = make(folder);
    await append(log, 1);
    const { frames } = folder.metrics;
    await log.append({ kind: BatchKind.voters, payload: new Uint8Array(8), recordCount: 0, note });
    assert.equal(folder.metrics.frames, frames + 1);
    assert.deepEqual(log.note, note);
    const copy = killed(data);
    await folder.close();
    const again = await open(copy);
    assert.deepEqual(logIn(again).note, note);
    await again.close();
  });
});

describe("the commit index", () => {
  /** The commit index that a node finds if it is killed now. */
  async function afterCrash(data: string): Promise<number> {
    const folder = await open(killed(data));
    const { knownCommit } = logIn(folder);
    await folder.close();
    return knownCommit;
  }

  test("survives a crash once it is saved, without a flush, and is saved only once", async () => {
    const data = newPath();
    const folder = await open(data, { flushedPositionDelayMs: 0 });
    const log = make(folder);
    await append(log, 3);
    log.setCommit(3);
    assert.equal(await afterCrash(data), 0);

    const { frames } = folder.metrics;
    log.saveCommit();
    await until(() => folder.metrics.frames > frames);
    assert.equal(await afterCrash(data), 3);

    log.saveCommit();
    await new Promise((resolve) => setTimeout(resolve, 20));
    assert.deepEqual([folder.metrics.frames, folder.metrics.flushes], [frames + 1, 0]);
    await folder.close();
  });

  test("survives journal reclamation and clean stops", async () => {
    const data = newPath();
    const folder = await open(data);
    const log = make(folder);
    await append(log, 3);
    log.setCommit(3);
    const empty = new Uint8Array(0);
    const busy = folder.create({ group: 8, checkpointState: empty, startOffset: 0, appendTimeMicros: 1, note: empty });
    await append(busy.log, 100, 30_000);
    assert.equal(await afterCrash(data), 3);

    log.setCommit(4);
    await folder.close();
    await (await open(data)).close();
    assert.equal(await afterCrash(data), 4);
  });
});

test("logs beyond the limit of active logs keep their batches, their segment limits and their share of the metrics", async () => {
  const folder = await open(newPath(), { activeLogsMax: 2 });
  const empty = new Uint8Array(0);
  const logs: GroupLog[] = [];
  for (let group = 1; group <= 10; group++) {
    const { log } = folder.create({ group, checkpointState: empty, startOffset: 0, appendTimeMicros: 1, note: empty });
    endSegments(log, { maxBytes: 600, maxAgeMicros: 1e16 }, () => empty);
    await append(log, 1);
    logs.push(log);
  }
  for (let round = 0; round < 3; round++) for (const log of logs) await append(log, 1);
  await folder.remove(1);
  const kept = logs.slice(1);
  assert.equal(
    folder.metrics.unflushedBytes,
    kept.reduce((sum, log) => sum + log.storedBytes, 0),
  );
  for (const log of kept) assert.deepEqual([(await all(log)).length, log.segmentSizes().length], [6, 2]);
  await folder.close();
});
