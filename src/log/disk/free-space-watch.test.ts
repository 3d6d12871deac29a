import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { Clock } from "../../host/clock.ts";
import type { Disk, DiskSpace } from "../../host/disk.ts";
import { DiskError, NoSpaceError } from "../../model/disk-errors.ts";
import { FreeSpaceWatch } from "./free-space-watch.ts";

const mebibyte = 1 << 20;
const gibibyte = 1 << 30;

function watched(space: DiskSpace, reserve = 0.01) {
  const world = { space, nowMs: 0, checks: 0, fails: false, failures: [] as Error[] };
  const unused = () => Promise.reject(new Error("not used here"));
  const disk: Disk = {
    open: unused,
    list: unused,
    makeFolder: unused,
    rename: unused,
    remove: unused,
    syncFolder: unused,
    lock: unused,
    async space() {
      world.checks += 1;
      if (world.fails) throw new DiskError("no", "EIO");
      return world.space;
    },
  };
  const clock: Clock = { nowMicros: () => 0, monotonicMs: () => world.nowMs, after: () => ({ cancel: () => {} }) };
  const watch = new FreeSpaceWatch(disk, clock, "/data", reserve, (error) => world.failures.push(error));
  return { world, watch };
}

const nextIteration = () => new Promise((resolve) => setTimeout(resolve, 1));

describe("FreeSpaceWatch", () => {
  test("reports missing inodes, which affect only some appends", async () => {
    const { watch } = watched({ freeBytes: gibibyte, totalBytes: gibibyte, freeInodes: 0 });
    await watch.check();
    assert.equal(watch.rejection(0), undefined);
    assert.equal(watch.lack(0)?.code, "ENOSPC_INODES");
  });

  test("counts the disk as full for 30 seconds after it rejected an append", async () => {
    const { world, watch } = watched({ freeBytes: gibibyte, totalBytes: gibibyte, freeInodes: 1 });
    await watch.check();
    assert.equal(watch.lack(0), undefined);
    const error = new NoSpaceError("the quota is used up", "EDQUOT");
    watch.rejected(error);
    world.nowMs = 29_999;
    assert.equal(watch.lack(0), error);
    world.nowMs = 30_000;
    assert.equal(watch.lack(0), undefined);
  });

  test("accepts appends before the first check", () => {
    assert.equal(watched({ freeBytes: 0, totalBytes: gibibyte }).watch.rejection(0), undefined);
  });

  const cases = [
    { name: "64 MiB of a volume of 1 GiB", totalBytes: gibibyte, reserve: 64 * mebibyte },
    { name: "1% of a large volume", totalBytes: 100 * gibibyte, reserve: gibibyte },
    { name: "1% of a small volume", totalBytes: 100 * mebibyte, reserve: mebibyte },
  ];
  for (const { name, totalBytes, reserve } of cases) {
    test(`reserves ${name}, and space for unflushed batches`, async () => {
      const { watch } = watched({ freeBytes: reserve + 1000, totalBytes });
      await watch.check();
      assert.equal(watch.rejection(1000), undefined);
      const error = watch.rejection(1001);
      assert.ok(error instanceof NoSpaceError);
      assert.match(
        error.message,
        new RegExp(
          `has ${reserve + 1000} bytes free\\. 1001 of them are needed .* free_space_reserve keeps ${reserve} free$`,
        ),
      );
    });
  }

  test("checks at most twice a second", async () => {
    const { world, watch } = watched({ freeBytes: 0, totalBytes: gibibyte });
    await watch.check();
    world.space = { freeBytes: gibibyte, totalBytes: gibibyte };
    world.nowMs = 499;
    assert.ok(watch.rejection(0));
    assert.equal(world.checks, 1);
    world.nowMs = 500;
    assert.ok(watch.rejection(0));
    assert.ok(watch.rejection(0));
    assert.equal(world.checks, 2);
    await nextIteration();
    assert.equal(watch.rejection(0), undefined);
  });

  test("reports a failed check", async () => {
    const { world, watch } = watched({ freeBytes: 0, totalBytes: gibibyte });
    world.fails = true;
    watch.rejection(0);
    await nextIteration();
    assert.equal(world.failures.length, 1);
  });
});
