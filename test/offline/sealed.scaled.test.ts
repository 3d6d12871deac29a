/**
 * Corruption above a log's flushed position, in a segment that has a successor. The successor proves that the whole
 * segment was synced, so this is not a torn write.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { systemClock } from "../../src/host/clock.ts";
import type { Disk } from "../../src/host/disk.ts";
import { systemHash } from "../../src/host/hash.ts";
import { systemHost } from "../../src/host/host.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { systemRandom } from "../../src/host/random.ts";
import { openDataFolder } from "../../src/log/data-folder.ts";
import type { DataFolder } from "../../src/log/state/types.ts";
import { repairOn } from "../../src/offline/repair.ts";
import { once } from "../format/both-readers.ts";
import { runCli } from "../support/cli.ts";
import { smallLog } from "../support/data-folder.ts";
import { variantsOf } from "../support/long.ts";
import { payloadOf, streamsOf } from "../support/streams.ts";
import { batchesIn, copied, flip, headerBytes, nowhere, place, segmentsOf } from "./folders.ts";

const records = 10;

/** @param flushedPositionDelayMs The delay before flushed positions are recorded. */
function open(data: string, flushedPositionDelayMs = 100): Promise<DataFolder> {
  return openDataFolder({
    path: data,
    disk: nodeDisk(),
    clock: systemClock,
    hash: systemHash,
    random: systemRandom,
    settings: { ...smallLog, flushedPositionDelayMs },
  });
}

/** A folder after a kill, with a stream of several segments for which the journal has no flushed position. */
const killed = once(async () => {
  const data = place();
  const folder = await open(data, 1e6);
  const streams = await streamsOf(folder);
  const { stream } = await streams.create("large", { segmentMaxBytes: 1 << 20 });
  for (let record = 0; record < records; record++) await stream.append(payloadOf(`${record}`.repeat(300_000)));
  const copy = copied(data);
  await folder.close();
  return { data: copy, id: stream.id };
});

/** Each corrupts a segment, and returns the first bad position. */
const corruptions: readonly { readonly name: string; readonly segment: number; readonly corrupt: Corrupt }[] = [
  { name: "the header of a batch", segment: 0, corrupt: flipped(2, 20) },
  { name: "the payload of a batch", segment: 0, corrupt: flipped(2, headerBytes + 1000) },
  { name: "the last batch of a segment", segment: 0, corrupt: flipped(-1, headerBytes + 1000) },
  { name: "the first batch of a segment", segment: 1, corrupt: flipped(0, 20) },
  {
    name: "a segment without its last batch",
    segment: 0,
    corrupt(data, file) {
      const { position = 0 } = batchesIn(data, file).at(-1) ?? {};
      fs.truncateSync(path.join(data, file), position);
      return position;
    },
  },
];

type Corrupt = (data: string, file: string) => number;

/** Flips a bit at a given distance from the start of a batch. */
function flipped(batch: number, at: number): Corrupt {
  return (data, file) => {
    const { position = 0 } = batchesIn(data, file).at(batch) ?? {};
    flip(data, file, position + at);
    return position;
  };
}

describe("a bad batch before a later segment is corruption, even above the flushed position", () => {
  for (const { name, segment, corrupt } of variantsOf(corruptions)) {
    test(name, { timeout: 60_000 }, async () => {
      const { data: whole, id } = await killed();
      const data = copied(whole);
      const file = segmentsOf(data, id)[segment] ?? "";
      const position = corrupt(data, file);

      const started = copied(data);
      const folder = await open(started);
      assert.match(folder.log(id)?.corruption ?? "", new RegExp(`${file} is corrupt at byte ${position}, `));
      await folder.close();
      assert.deepEqual(segmentsOf(started, id), segmentsOf(whole, id));

      for (const corrupted of [data, started]) {
        const verified = await runCli(nowhere, ["verify", corrupted]);
        assert.equal(verified.code, 1, verified.stdout.toString());
        assert.match(verified.stdout.toString(), new RegExp(`${file}.* ${position}\\b`));
        const repaired = await runCli(nowhere, ["repair", corrupted, "--accept-loss"]);
        assert.equal(repaired.code, 0, repaired.stdout.toString() + repaired.stderr);
        const again = await open(corrupted);
        assert.equal(again.log(id)?.corruption, undefined);
        await again.close();
      }
    });
  }
});

test("a repair syncs the batches above the flushed position before a new journal counts them as flushed", async () => {
  const { data: whole, id } = await killed();
  const data = copied(whole);
  const real = nodeDisk();
  const events: string[] = [];
  const disk: Disk = {
    ...real,
    lock: async () => ({ release: async () => {} }),
    async open(name, options) {
      const file = await real.open(name, options);
      if (!file) return undefined;
      const sync = file.sync.bind(file);
      file.sync = () => {
        events.push(`sync ${path.relative(data, name)}`);
        return sync();
      };
      return file;
    },
    rename(from, to) {
      events.push(`move ${path.relative(data, from)}`);
      return real.rename(from, to);
    },
  };

  await repairOn({ ...systemHost, disk }, data, { newDiskId: true }, async () => {});

  const expected = [`sync ${segmentsOf(whole, id).at(-1)}`, "move journal"];
  assert.deepEqual(events.filter((event) => expected.includes(event)).slice(0, 2), expected);
});
