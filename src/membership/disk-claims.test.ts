import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { Disk } from "../host/disk.ts";
import { systemHash } from "../host/hash.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { SimRandom } from "../sim/common/random.ts";
import { Timeline } from "../sim/common/timeline.ts";
import { SimDisk } from "../sim/storage/disk.ts";
import { instantDisk } from "../sim/storage/instant-disk.ts";
import { BootstrapFile } from "./bootstrap-file.ts";
import { DiskClaims } from "./disk-claims.ts";

/** One machine with some data folders. Every start of a process draws an instance of its own. */
class Machine {
  readonly disk: Disk = instantDisk(
    new SimDisk({ timeline: new Timeline(), random: new SimRandom(1), totalBytes: 1 << 30, tally: new Map() }),
  );
  readonly failures: unknown[] = [];
  #starts = 0;

  /** Starts a process on a folder that has this disk id. */
  async start(folder: string, { diskId = "d1", hasFolder = true, isFull = false } = {}) {
    const rename = () => Promise.reject(new NoSpaceError("the volume is full"));
    const disk = isFull ? { ...this.disk, rename } : this.disk;
    await this.disk.makeFolder(folder);
    this.#starts += 1;
    const own = { disk: diskId, instance: `${this.#starts}` };
    const claims = new DiskClaims({
      own,
      file: await BootstrapFile.open(folder, disk, systemHash),
      hasFolder: async () => hasFolder,
      failed: (error) => this.failures.push(error),
    });
    return { own, claims };
  }

  async copy(from: string, to: string): Promise<void> {
    await this.disk.makeFolder(to);
    const [source, target] = await Promise.all([
      this.disk.open(`${from}/bootstrap`, { create: false }),
      this.disk.open(`${to}/bootstrap`, { create: true }),
    ]);
    assert.ok(source && target);
    const bytes = new Uint8Array(await source.size());
    await source.read(bytes, 0);
    await target.write([bytes], 0);
    await target.truncate(bytes.length);
  }
}

const isCopy = { kind: "copy", copy: { diskId: "d1", original: "a:1" } } as const;

describe("a process that starts with the disk id of an active node", () => {
  test("learns that its folder is a copy, and remembers that after a restart or another copy", async () => {
    const machine = new Machine();
    const original = await machine.start("/original");
    assert.ok(await original.claims.confirm({ disk: "d1", instance: "an earlier one" }));
    await machine.copy("/original", "/copy");
    const copy = await machine.start("/copy");
    assert.equal(copy.claims.copy, undefined);
    assert.ok(await original.claims.confirm(copy.own));
    assert.deepEqual(await copy.claims.resolve("a:1"), isCopy);
    await machine.copy("/copy", "/second");
    for (const folder of ["/copy", "/second"]) {
      assert.deepEqual((await machine.start(folder)).claims.copy, isCopy.copy);
    }
    assert.equal((await machine.start("/original")).claims.copy, undefined);
    // With another disk id it is another replica.
    assert.equal((await machine.start("/copy", { diskId: "d2" })).claims.copy, undefined);
  });

  test("learns that both use the same folder, if it finds its own instance id there", async () => {
    const machine = new Machine();
    const [first, second] = [await machine.start("/data"), await machine.start("/data")];
    assert.ok(await first.claims.confirm(second.own));
    // Other writes of the second process don't change the claim.
    await (await BootstrapFile.open("/data", machine.disk, systemHash)).saveAgreement({
      accepted: undefined,
      refused: ["x"],
    });
    assert.deepEqual(await second.claims.resolve("a:1"), { kind: "sameFolder" });
    assert.equal((await machine.start("/data")).claims.copy, undefined);
  });

  const unproven = [
    { name: "the active node has another disk id", start: { diskId: "d2" }, claim: "new", failures: 0 },
    { name: "the active node is the same process", start: {}, claim: "1", failures: 0 },
    { name: "the active node has lost its folder", start: { hasFolder: false }, claim: "new", failures: 0 },
    { name: "the active node can't write to its folder", start: { isFull: true }, claim: "new", failures: 1 },
  ];
  for (const { name, start, claim, failures } of unproven) {
    test(`is not proven to have a copy if ${name}`, async () => {
      const machine = new Machine();
      const { claims } = await machine.start("/data", start);
      assert.equal(await claims.confirm({ disk: "d1", instance: claim }), false);
      assert.equal(machine.failures.length, failures);
      assert.equal(await machine.disk.open("/data/bootstrap", { create: false }), undefined);
    });
  }

  test("is identified as a copy among many concurrent starts, and old claims are dropped", async () => {
    const machine = new Machine();
    const original = await machine.start("/original");
    for (let i = 0; i < 100; i++) assert.ok(await original.claims.confirm({ disk: "d1", instance: `other ${i}` }));
    const second = await machine.start("/original");
    assert.ok(await original.claims.confirm(second.own));
    assert.deepEqual(await second.claims.resolve("a:1"), { kind: "sameFolder" });
    const file = await machine.disk.open("/original/bootstrap", { create: false });
    assert.ok(((await file?.size()) ?? 0) < 2_000);
  });
});
