/** Errors of the real disk that take a limit, strace or a small volume to cause. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { syncWriteMaxBytes } from "../../src/host/node-file.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { runtimeCommand } from "../support/runtime.ts";
import { unless } from "../support/skip.ts";

const disk = nodeDisk();
const child = runtimeCommand("../../src/host/testdata/disk-child", import.meta.url);
const folder = temporaryFolder();

function can(command: string, ...args: string[]): boolean {
  try {
    execFileSync(command, args, { stdio: "ignore" });
    return true;
  } catch {
    return false;
  }
}

describe("failures name the operation, the path and the system's error code", () => {
  const hasUlimit = unless(can("sh", "-c", "ulimit -f 100"), "the shell has no ulimit -f");
  test("a file size limit", hasUlimit, () => {
    // Bun and Node ignore the signal that accompanies the error. For Deno, the parent process must ignore it.
    const ignore = "Deno" in globalThis ? "trap '' XFSZ && " : "";
    const script = `${ignore}ulimit -f 100 && exec "$0" "$@"`;
    for (const bytes of [40_000, 60_000, 200_000]) {
      const place = path.join(folder, `limited-${bytes}`);
      const output = execFileSync("sh", ["-c", script, ...child, "write", place, String(bytes)], { encoding: "utf8" });
      assert.equal(output, `${JSON.stringify(bytes > 51_200 ? "NoSpaceError EFBIG" : "written")}\n`);
    }
  });

  const strace = unless(can("strace", "-o", "/dev/null", "true"), "strace is missing or may not attach");
  for (const error of ["EIO", "ENOSPC"]) {
    test(`a sync that fails with ${error} is fatal`, strace, () => {
      const place = path.join(folder, `sync-${error}`);
      fs.writeFileSync(place, "");
      const inject = ["-e", "trace=fdatasync", "-e", `inject=fdatasync:error=${error}`];
      const args = ["-f", "-qq", "-o", "/dev/null", "-P", place, ...inject, ...child, "sync", place, "10"];
      assert.equal(execFileSync("strace", args, { encoding: "utf8" }), `"DiskError ${error}"\n`);
    });
  }
});

describe("a small volume", () => {
  const volume = path.join(os.tmpdir(), `tailrace-volume-${process.pid}`);
  fs.mkdirSync(volume, { recursive: true });
  const mounted = can("mount", "-t", "tmpfs", "-o", "size=1m", "tailrace-test", volume);
  const mounts = unless(mounted, "mounting a small volume is not allowed");
  after(() => {
    if (mounted) execFileSync("umount", [volume]);
    fs.rmdirSync(volume);
  });

  for (const bytes of [syncWriteMaxBytes, 600_000]) {
    test(`fills up in writes of ${bytes} bytes, and accepts more when there is space again`, mounts, async () => {
      const place = path.join(volume, `fill-${bytes}`);
      const file = present(await disk.open(place, { create: true }), "it was created");
      let size = 0;
      const fill = async () => {
        for (; size <= 2 << 20; size += bytes)
          await file.write([new Uint8Array(100), new Uint8Array(bytes - 100)], size);
      };
      await assert.rejects(fill(), { name: "NoSpaceError", code: "ENOSPC" });
      await file.truncate(size - bytes);
      await file.write([new Uint8Array(bytes)], size - bytes);
      await file.sync();
      assert.equal(await file.size(), size);
      await file.close();
      await disk.remove(place);
    });
  }

  test("reports that it is read-only", mounts, async () => {
    execFileSync("mount", ["-o", "remount,ro", volume]);
    const error = { name: "DiskError", code: "EROFS" };
    await assert.rejects(disk.open(path.join(volume, "new"), { create: true }), error);
    await assert.rejects(disk.makeFolder(path.join(volume, "new")), error);
    await assert.rejects(disk.lock(volume), error);
    execFileSync("mount", ["-o", "remount,rw", volume]);
  });
});
