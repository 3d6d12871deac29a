import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { Disk, DiskFile } from "../../host/disk.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { FileHandles } from "./file-handles.ts";

/** A disk that records which files are opened and closed. */
function recordingDisk(paths: readonly string[]): { disk: Disk; log: string[]; isFull: boolean } {
  const there = new Set(paths);
  const recorded = { log: [] as string[], isFull: false, disk: {} as Disk };
  const { log } = recorded;
  const unused = () => Promise.reject(new Error("not used here"));
  recorded.disk = {
    list: unused,
    makeFolder: unused,
    rename: unused,
    remove: unused,
    syncFolder: unused,
    space: unused,
    lock: unused,
    async open(path, { create }) {
      await undefined;
      if (recorded.isFull) throw new NoSpaceError("full");
      if (create) there.add(path);
      if (!there.has(path)) return undefined;
      log.push(`open ${path}`);
      const close = async () => void log.push(`close ${path}`);
      const file: DiskFile = {
        size: unused,
        read: unused,
        readRecent: unused,
        write: unused,
        sync: unused,
        truncate: unused,
        close,
      };
      return file;
    },
  };
  return recorded;
}

const nothing = async () => {};

/** Uses a file until `end` is called. */
function held(): { work: () => Promise<void>; end: () => void } {
  let end = () => {};
  const ended = new Promise<void>((resolve) => {
    end = resolve;
  });
  return { work: () => ended, end };
}

describe("file handles", () => {
  test("are reused, and closed when too many other files were used since", async () => {
    const { disk, log } = recordingDisk(["/a", "/b", "/c"]);
    const handles = new FileHandles(disk, 2);
    for (const path of ["/a", "/b", "/a", "/c", "/a"]) await handles.use(path, false, nothing);
    assert.deepEqual(log, ["open /a", "open /b", "open /c", "close /b"]);
  });

  test("are never closed while in use, however many there are", async () => {
    const { disk, log } = recordingDisk(["/a", "/b", "/c"]);
    const handles = new FileHandles(disk, 1);
    const [a, b] = [held(), held()];
    const uses = [handles.use("/a", false, a.work), handles.use("/b", false, b.work)];
    await handles.use("/c", false, nothing);
    assert.deepEqual(log, ["open /a", "open /b", "open /c", "close /c"]);
    a.end();
    b.end();
    await Promise.all(uses);
    assert.deepEqual(log.slice(4), ["close /a"]);
  });

  test("are not kept for missing files, so a file that is created later is found", async () => {
    const { disk, log } = recordingDisk([]);
    const handles = new FileHandles(disk, 5);
    assert.equal(await handles.use("/a", false, async (file) => file === undefined), true);
    assert.equal(await handles.use("/a", true, async (file) => file !== undefined), true);
    assert.equal(await handles.use("/a", false, async (file) => file !== undefined), true);
    assert.deepEqual(log, ["open /a"]);
  });

  test("are created even if another call has just found the file missing", async () => {
    const { disk } = recordingDisk([]);
    const handles = new FileHandles(disk, 5);
    const opens = handles.use("/a", false, async (file) => file !== undefined);
    const creates = handles.use("/a", true, async (file) => file !== undefined);
    assert.deepEqual(await Promise.all([opens, creates]), [false, true]);
  });

  test("are opened again after an error", async () => {
    const recorded = recordingDisk(["/a"]);
    const handles = new FileHandles(recorded.disk, 5);
    recorded.isFull = true;
    await assert.rejects(handles.use("/a", false, nothing), NoSpaceError);
    recorded.isFull = false;
    assert.equal(await handles.use("/a", false, async (file) => file !== undefined), true);
  });

  test("are not kept if the file was opened during its removal", async () => {
    const { disk, log } = recordingDisk(["/a"]);
    const handles = new FileHandles(disk, 5);
    disk.remove = () => handles.use("/a", false, nothing);
    await handles.remove("/a");
    await handles.use("/a", true, nothing);
    assert.deepEqual(log, ["open /a", "close /a", "open /a"]);
  });

  test("of one folder are closed when they are no longer in use", async () => {
    const { disk, log } = recordingDisk(["/g/1/a", "/g/1/b", "/g/10/a"]);
    const handles = new FileHandles(disk, 5);
    const reading = held();
    for (const path of ["/g/1/b", "/g/10/a"]) await handles.use(path, false, nothing);
    const use = handles.use("/g/1/a", false, reading.work);
    const closed = handles.closeBelow("/g/1");
    await new Promise((resolve) => setTimeout(resolve, 5));
    assert.deepEqual(log.slice(3), ["close /g/1/b"]);
    reading.end();
    await Promise.all([use, closed]);
    assert.deepEqual(log.slice(3), ["close /g/1/b", "close /g/1/a"]);
  });
});
