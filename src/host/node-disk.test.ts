import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { unless } from "../../test/support/skip.ts";
import { present } from "../base/assert.ts";
import { DiskError, NoSpaceError } from "../model/disk-errors.ts";
import type { DiskFile } from "./disk.ts";
import { nodeDisk } from "./node-disk.ts";
import { syncWriteMaxBytes } from "./node-file.ts";

const disk = nodeDisk();
let folder = "";

before(() => {
  folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-disk-"));
});
after(() => fs.rmSync(folder, { recursive: true, force: true }));

async function openFile(file: string): Promise<DiskFile> {
  return present(await disk.open(file, { create: true }), `${file} is there`);
}

/** Bytes whose values identify their position. */
function pattern(length: number, seed = 0): Uint8Array {
  return Uint8Array.from({ length }, (_, at) => (at * 7 + (at >> 8) + seed) & 0xff);
}

describe("write() and read()", () => {
  const cases = [
    { name: "nothing", lengths: [] },
    { name: "an empty part", lengths: [0] },
    { name: "one byte", lengths: [1] },
    { name: "parts with empty ones between", lengths: [0, 3, 0, 5, 0] },
    { name: "the largest write that runs on the main thread", lengths: [100, syncWriteMaxBytes - 100] },
    { name: "the smallest write that runs on another thread", lengths: [100, syncWriteMaxBytes - 99] },
    { name: "more small parts than the system takes at once", lengths: Array(2500).fill(7) },
    { name: "more large parts than the system takes at once", lengths: Array(2500).fill(300) },
    { name: "8 MiB in one part", lengths: [8 << 20] },
  ];
  for (const [number, { name, lengths }] of cases.entries()) {
    test(name, async () => {
      const file = await openFile(path.join(folder, `write-${number}`));
      const parts = lengths.map((length, at) => pattern(length, at));
      await file.write(parts, 11);
      const total = lengths.reduce((sum, length) => sum + length, 0);
      const into = new Uint8Array(total + 100).fill(0xee);
      assert.equal(await file.read(into, 11), total);
      assert.ok(Buffer.from(into.subarray(0, total)).equals(Buffer.concat(parts)));
      assert.ok(into.subarray(total).every((byte) => byte === 0xee));
      const recent = new Uint8Array(total + 100).fill(0xee);
      assert.equal(await file.readRecent(recent, 11), total);
      assert.deepEqual(recent, into);
      assert.equal(await file.size(), total === 0 ? 0 : total + 11);
      await file.close();
    });
  }

  test("an overwrite replaces only its own range", async () => {
    const file = await openFile(path.join(folder, "over"));
    await file.write([pattern(1000)], 0);
    await file.write([new Uint8Array(10)], 500);
    const expected = pattern(1000);
    expected.fill(0, 500, 510);
    const into = new Uint8Array(1000);
    await file.read(into, 0);
    assert.deepEqual(into, expected);
    await file.truncate(505);
    assert.equal(await file.size(), 505);
    assert.equal(await file.read(into, 500), 5);
    assert.equal(await file.read(into, 505), 0);
    await file.close();
  });

  test("close() waits for operations in progress, and allows no later ones", async () => {
    const place = path.join(folder, "closing");
    const file = await openFile(place);
    const writing = file.write([pattern(4 << 20)], 0);
    await file.close();
    await writing;
    assert.equal(fs.statSync(place).size, 4 << 20);
    await assert.rejects(file.write([pattern(1)], 0), /used after close/);
    await assert.rejects(file.sync(), /used after close/);
    await assert.rejects(file.readRecent(new Uint8Array(1), 0), /used after close/);
    await assert.rejects(file.close(), /closed twice/);
  });

  test("descriptors are released", async () => {
    const place = path.join(folder, "many");
    const round = async () => {
      const file = await openFile(place);
      await file.write([pattern(10)], 0);
      await file.sync();
      await file.close();
      await disk.syncFolder(folder);
      assert.equal(await disk.open(path.join(folder, "missing"), { create: false }), undefined);
      await assert.rejects(disk.open(folder, { create: true }), DiskError);
    };
    await round();
    const before = openDescriptors();
    for (let count = 0; count < 50; count++) await round();
    assert.equal(openDescriptors(), before);
  });
});

function openDescriptors(): number {
  return fs.readdirSync(process.platform === "linux" ? "/proc/self/fd" : "/dev/fd").length;
}

describe("folders", () => {
  test("are created with their parents, listed, renamed and removed", async () => {
    const root = path.join(folder, "folders");
    await disk.makeFolder(path.join(root, "a/b"));
    await disk.makeFolder(path.join(root, "a/b"));
    await (await openFile(path.join(root, "a/b/one"))).close();
    await (await openFile(path.join(root, "two"))).close();
    assert.deepEqual((await disk.list(root))?.sort(), ["a", "two"]);
    assert.equal(await disk.list(path.join(root, "missing")), undefined);
    await disk.rename(path.join(root, "two"), path.join(root, "a/b/one"));
    await disk.rename(path.join(root, "a/b"), path.join(root, "c"));
    assert.deepEqual(await disk.list(path.join(root, "c")), ["one"]);
    await disk.syncFolder(root);
    await disk.remove(path.join(root, "c"));
    await disk.remove(path.join(root, "c"));
    assert.deepEqual(await disk.list(root), ["a"]);
  });

  test("space() describes the volume", async () => {
    const { freeBytes, totalBytes } = await disk.space(folder);
    assert.ok(freeBytes > 0 && freeBytes <= totalBytes);
  });
});

describe("failures name the operation, the path and the system's error code", () => {
  const missing = "/missing-folder/file";
  const cases = [
    {
      name: "no parent",
      run: () => disk.open(missing, { create: true }),
      message: "Cannot open /missing-folder/file: no such file or directory (ENOENT)",
    },
    {
      name: "no source of a rename",
      run: () => disk.rename(missing, "/missing-folder/other"),
      message: "Cannot rename /missing-folder/file to /missing-folder/other: no such file or directory (ENOENT)",
    },
    {
      name: "no folder to lock",
      run: () => disk.lock("/missing-folder"),
      message: "Cannot lock the folder /missing-folder: no such file or directory (ENOENT)",
    },
    {
      name: "no folder to sync",
      run: () => disk.syncFolder("/missing-folder"),
      message: "Cannot open the folder /missing-folder: no such file or directory (ENOENT)",
    },
  ];
  for (const { name, run, message } of cases) {
    test(name, () => assert.rejects(run(), new DiskError(message, "ENOENT")));
  }

  test("a file where a folder should be", async () => {
    const place = path.join(folder, "plain");
    await (await openFile(place)).close();
    await assert.rejects(disk.makeFolder(path.join(place, "inside")), { name: "DiskError", code: "ENOTDIR" });
    await assert.rejects(disk.list(place), { name: "DiskError", code: "ENOTDIR" });
  });

  const full = "/dev/full";
  const hasFull = unless(fs.existsSync(full), "the system has no /dev/full");
  for (const bytes of [10, syncWriteMaxBytes + 1]) {
    test(`no space for ${bytes} bytes`, hasFull, async () => {
      const file = present(await disk.open(full, { create: false }), "it is there");
      await assert.rejects(file.write([pattern(bytes)], 0), { name: "NoSpaceError", code: "ENOSPC" });
      await assert.rejects(file.sync(), { name: "DiskError", code: "EINVAL" });
      await file.close();
    });
  }
});

test("lack of space and fatal failures have different classes", () => {
  assert.ok(!(new NoSpaceError("") instanceof DiskError));
});
