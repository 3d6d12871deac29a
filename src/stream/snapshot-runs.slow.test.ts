/** Everything that walks a log must pass long runs of large snapshots, without fetching them. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { isLong } from "../../test/support/long.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { present } from "../base/assert.ts";
import type { Disk } from "../host/disk.ts";
import { nodeDisk } from "../host/node-disk.ts";
import { BatchKind } from "../model/batch.ts";
import { closeTimeMicros } from "../push/closes.ts";
import { loadGroup } from "../replica/load-group.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { LocalStream } from "./local-stream.ts";

const options = { timeout: 300_000 };
const mebibyte = 1 << 20;
const runLength = isLong ? 300 : 20;
const hourMicros = 3_600e6;

/** Opens the stream "a" on a disk that counts the bytes that are read after the start. */
async function open(data: string) {
  const disk: Disk = nodeDisk();
  const openFile = disk.open.bind(disk);
  let readBytes = 0;
  const openedFiles = new Set<string>();
  disk.open = async (name, how) => {
    openedFiles.add(name);
    const file = await openFile(name, how);
    if (file === undefined) return undefined;
    for (const method of ["read", "readRecent"] as const) {
      const read = file[method].bind(file);
      file[method] = (into, at) => {
        readBytes += into.length;
        return read(into, at);
      };
    }
    return file;
  };
  const folder = await openFolder(data, disk);
  const streams = await streamsOf(folder);
  const stream = await streams.getForAppend("a");
  assert.ok(stream instanceof LocalStream);
  return {
    stream,
    log: () => present(folder.log(stream.id), "the log exists"),
    openedFiles,
    /** Fails if `work` reads more than this many snapshots, and a little. */
    async fetching<T>(snapshots: number, work: () => Promise<T>): Promise<T> {
      readBytes = 0;
      const result = await work();
      assert.ok(readBytes < (snapshots + 0.25) * mebibyte, `${work} has read ${readBytes} bytes`);
      return result;
    },
    async [Symbol.asyncDispose]() {
      streams.stop();
      await folder.close();
    },
  };
}

async function save(stream: LocalStream, count: number, bytes = mebibyte): Promise<void> {
  for (let i = 0; i < count; i++) {
    await stream.setSnapshot({
      offset: stream.highWatermark,
      contentType: "",
      value: Buffer.alloc(bytes, `secret ${i}`),
    });
  }
}

test("reads, lookups and loads pass runs of snapshots between records and at the end", options, async () => {
  const data = temporaryFolder();
  const times: number[] = [];
  {
    await using node = await open(data);
    for (const value of ["a", "b"]) {
      times.push((await node.stream.append(payloadOf(value))).appendTimeMicros);
      await save(node.stream, runLength);
    }
  }
  await using node = await open(data);
  const { stream, fetching } = node;
  const offsets = async (startOffset: number, maxBytes: number, startIndex?: number) => {
    const { batches } = await fetching(0, () =>
      stream.read({ startOffset, startIndex, maxBytes, controlBatches: false }),
    );
    return batches.map(({ batch }) => batch.baseOffset);
  };

  await fetching(1, () => stream.ready());
  const { firstAppendTimeMicros, lastAppendTimeMicros, nextIndex } = await fetching(0, () => stream.describe());
  assert.deepEqual([firstAppendTimeMicros, lastAppendTimeMicros], times);
  assert.deepEqual(await offsets(0, mebibyte), [0, 1]);
  assert.deepEqual(
    [await offsets(0, 1), await offsets(1, 1), await offsets(1, 1, 4), await offsets(2, 1)],
    [[0], [1], [1], []],
  );
  for (const [offset, micros] of times.entries()) {
    assert.equal(await fetching(1, () => stream.resolve({ at: "time", micros: micros + 1 })), offset + 1);
  }

  const kinds: BatchKind[] = [];
  while (kinds.length < nextIndex) {
    const page = await fetching(3, () =>
      stream.readLog({ startIndex: kinds.length, endIndex: nextIndex, maxBytes: mebibyte }),
    );
    assert.equal(page[0]?.index, kinds.length);
    kinds.push(...page.map(({ kind }) => kind));
  }
  assert.equal(kinds.filter((kind) => kind === BatchKind.snapshot).length, 2 * runLength);

  // The first append after a start loads the producers.
  const closed = await fetching(0, () => stream.append(payloadOf(), { close: "done" }));
  assert.equal(await closeTimeMicros(stream, { reason: "done", endOffset: 2 }, 0), closed.appendTimeMicros);
});

test("a wake visits few segments, but finds every term and an unfinished trim", options, async () => {
  const data = temporaryFolder();
  for (let term = 1; term <= 2; term++) {
    await using node = await open(data);
    await node.stream.append(payloadOf("a"));
    await save(node.stream, 8);
  }
  await using node = await open(data);
  const log = node.log();
  const load = (commit = log.durableEnd.index) => loadGroup(log, "a/00/0", commit);

  node.openedFiles.clear();
  const { terms, voterSets } = (await node.fetching(0, load)).opened.log;
  assert.ok([...node.openedFiles].filter((name) => name.endsWith(".index")).length < log.segmentSizes().length / 2);
  const walked = (await load(1)).opened.log;
  assert.deepEqual([terms.length, terms, voterSets], [3, walked.terms, walked.voterSets.slice(-1)]);

  const baseIndex = present(log.segmentSizes()[1], "the log has several segments").firstIndex;
  await node.stream.change(controlKinds.trim, { logStart: 1, baseIndex });
  await save(node.stream, 2);
  assert.deepEqual(
    (await load()).trims.map((trim) => trim.baseIndex),
    [baseIndex],
  );
});

const endings: Record<string, (stream: LocalStream) => Promise<unknown>> = {
  "is still valid": async () => {},
  "was dropped by a trim": (stream) => stream.trim(1, { dropSnapshot: true }),
};
for (const [ending, end] of Object.entries(endings)) {
  test(`a snapshot that ${ending} leaves the disk when the last record expires`, options, async () => {
    const data = temporaryFolder();
    {
      await using node = await open(data);
      const { stream } = node;
      await stream.update({ retentionAgeS: 3_600 });
      const { appendTimeMicros } = await stream.append(payloadOf("a"));
      await save(stream, 3);
      await save(stream, 1, 500_000);
      await end(stream);
      await stream.retain(appendTimeMicros + hourMicros + 1);
      const { logStart, snapshot, storedBytes } = await stream.describe();
      assert.deepEqual([logStart, snapshot, storedBytes < 2_000], [1, undefined, true]);
    }
    const files = fs.readdirSync(path.join(data, "groups"), { recursive: true, withFileTypes: true });
    assert.ok(
      !files.some((file) => file.isFile() && fs.readFileSync(path.join(file.parentPath, file.name)).includes("secret")),
    );
  });
}

test("snapshots count toward retention_bytes", options, async () => {
  await using node = await open(temporaryFolder());
  const { stream } = node;
  await stream.update({ retentionBytes: 3 * mebibyte });
  for (let round = 0; round < 6; round++) {
    await stream.append(payloadOf("a"));
    await save(stream, 1);
  }
  await stream.retain(undefined);
  const { logStart, snapshot, storedBytes } = await stream.describe();
  assert.deepEqual([logStart, snapshot?.offset, Math.floor(storedBytes / mebibyte)], [4, 6, 3]);
});
