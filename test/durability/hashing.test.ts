/** Streaming appends keep the processor and the disk busy at the same time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../src/host/clock.ts";
import type { Disk } from "../../src/host/disk.ts";
import { type Hash, systemHash } from "../../src/host/hash.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { systemRandom } from "../../src/host/random.ts";
import { openDataFolder } from "../../src/log/data-folder.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { smallLog, temporaryFolder } from "../support/data-folder.ts";
import { until } from "../support/until.ts";

test("large batches are hashed while the disk syncs earlier ones", async () => {
  const payload = new Uint8Array(100_000);
  let hashed = 0;
  const hash: Hash = {
    ...systemHash,
    sha256Into(parts, into, at) {
      if (parts.some(({ length }) => length >= payload.length)) hashed++;
      systemHash.sha256Into(parts, into, at);
    },
  };
  const { disk, gate } = gatedDisk();
  const world = { disk, hash, clock: systemClock, random: systemRandom };
  const folder = await openDataFolder({ ...world, path: temporaryFolder(), settings: smallLog });
  const empty = new Uint8Array(0);
  const { log } = folder.create({ group: 1, checkpointState: empty, startOffset: 0, appendTimeMicros: 1, note: empty });
  const appendEight = () =>
    Promise.all(Array.from({ length: 8 }, () => log.append({ kind: BatchKind.records, payload, recordCount: 1 })));
  await appendEight();

  gate.isClosed = true;
  const first = appendEight();
  await until(() => gate.waiting.length > 0);
  assert.equal(hashed, 16);
  const second = appendEight();
  await until(() => hashed === 24);

  gate.isClosed = false;
  for (const resume of gate.waiting) resume();
  await Promise.all([first, second]);
  await folder.close();
});

/** A real disk whose syncs of segments wait while the gate is closed. */
function gatedDisk() {
  const gate = { isClosed: false, waiting: [] as (() => void)[] };
  const disk: Disk = nodeDisk();
  const open = disk.open.bind(disk);
  disk.open = async (path, options) => {
    const file = await open(path, options);
    if (file === undefined || !path.endsWith(".log")) return file;
    const sync = file.sync.bind(file);
    file.sync = async () => {
      if (gate.isClosed) await new Promise<void>((resume) => gate.waiting.push(resume));
      await sync();
    };
    return file;
  };
  return { disk, gate };
}
