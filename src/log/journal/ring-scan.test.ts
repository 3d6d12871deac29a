import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { systemHash } from "../../host/hash.ts";
import { DataFolderError } from "../../model/disk-errors.ts";
import { SimRandom } from "../../sim/common/random.ts";
import { passTime, Timeline } from "../../sim/common/timeline.ts";
import { SimDisk } from "../../sim/storage/disk.ts";
import { FrameKind, RecordKind } from "../format/format.ts";
import { recordsOf } from "../format/frame-reader.ts";
import { FrameBuilder } from "../format/frame-writer.ts";
import { replay, type ScannedRing, scanRing } from "./ring-scan.ts";

const owner = { diskId: new Uint8Array(16).fill(9), crcKey: 12345 };
const fileBytes = 64 << 10;

/** A frame of 4 KiB with one record, which has the frame's number. */
function frame(number: number, freed = 0, incarnation = 1): Uint8Array {
  const builder = new FrameBuilder(new Uint8Array(4096));
  builder.bytes[builder.add(RecordKind.note, number, 1, 1)] = number;
  return builder.finish({ kind: FrameKind.frame, files: 1, number, incarnation, freed, ...owner }, systemHash).slice();
}

function frames(from: number, to: number, freed = 0): Uint8Array[] {
  return Array.from({ length: to - from + 1 }, (_, i) => frame(from + i, freed));
}

/** Frames that a power failure lost completely, or in part. */
const nothing = new Uint8Array(4096);
const torn = (number: number) => frame(number).fill(0, 0, 512);

/** Scans a journal with these files. Also returns the records in order, with their ring positions. */
async function scan(...files: (Uint8Array[] | undefined)[]): Promise<{ ring: ScannedRing; read: [number, number][] }> {
  const timeline = new Timeline();
  const disk = new SimDisk({ timeline, random: new SimRandom(1), totalBytes: 1 << 30, tally: new Map() }).attach();
  const place = { folder: "/journal", owner, disk, hash: systemHash };
  const work = async () => {
    await disk.makeFolder(place.folder);
    for (const [slot, parts] of files.entries()) {
      if (!parts) continue;
      const file = await disk.open(`/journal/${slot}`, { create: true });
      const isTruncated = parts.some(({ length }) => length < 4096);
      await file?.write(isTruncated ? parts : [...parts, new Uint8Array(fileBytes - parts.length * 4096)], 0);
      await file?.close();
    }
    const ring = await scanRing(place);
    const read: [number, number][] = [];
    for await (const frame of replay(place, ring, fileBytes)) {
      for (const { group, position } of recordsOf(frame)) read.push([group, position]);
    }
    return { ring, read };
  };
  return await passTime(timeline, work());
}

describe("the end of the journal", () => {
  test("is the newest frame, and all frames above `freed` are replayed in order", async () => {
    const { ring, read } = await scan(frames(7, 8, 4), frames(1, 4), frames(5, 6, 4));
    assert.deepEqual(
      [ring.newest.slot, ring.newest.last, ring.newest.lastPosition, ring.newest.freed],
      [0, 8, 4096, 4],
    );
    assert.deepEqual(read, [
      [5, 2 * fileBytes + 80],
      [6, 2 * fileBytes + 4096 + 80],
      [7, 80],
      [8, 4096 + 80],
    ]);
  });

  const ends = [
    { name: "at a torn frame", files: [[...frames(1, 3), torn(4)]], last: 3 },
    {
      name: "where stale frames from an earlier use of the file follow",
      files: [[...frames(11, 12, 10), ...frames(3, 9)]],
      last: 12,
    },
    {
      name: "where old bytes imitate the header of a frame that would end beyond the file",
      files: [[...frames(1, 3), frame(4).fill(255, 8, 12)]],
      last: 3,
    },
    { name: "where the next file was not begun", files: [frames(1, 9), [nothing]], last: 9 },
    { name: "where the next file's first frame is torn", files: [frames(1, 9), [torn(10)]], last: 9 },
    {
      name: "where the first frame of a reused file is torn",
      files: [frames(6, 9, 5), [torn(10), ...frames(2, 5)]],
      last: 9,
    },
    {
      name: "at the newer frame, if a frame left over from an earlier start has the same number",
      files: [[...frames(1, 9), frame(10, 0, 2)], [frame(10)]],
      last: 10,
    },
    {
      name: "at the newest frame, if a frame left over from an earlier start has a lower number",
      files: [[...frames(1, 9), frame(10, 0, 2), frame(11, 0, 2)], [frame(10)]],
      last: 11,
    },
    {
      name: "after a reclaimed file that has holes",
      files: [[frame(1), nothing, frame(3)], frames(6, 7, 5)],
      last: 7,
    },
  ];
  for (const { name, files, last } of ends) {
    test(`is ${name}`, async () => assert.equal((await scan(...files)).ring.newest.last, last));
  }
});

describe("corruption is distinguished from a torn end, and reported with file, position and frame", () => {
  const corruptions = [
    {
      name: "no valid frame at all",
      files: [[nothing], [torn(3)]],
      says: /^.*\/journal, from byte 0: it holds no valid/,
    },
    {
      name: "an invalid frame with a valid one after it",
      files: [[frame(1), torn(2), frame(3)]],
      says: /\/journal\/0, from byte 4096: the frame there is invalid, but frame 3 at 8192 is valid/,
    },
    {
      name: "an invalid frame at a file's end, with a valid one in the next file",
      files: [[frame(1), torn(2)], [frame(3)]],
      says: /\/journal\/0, from byte 4096: frame 2 is invalid, but frame 3 after it is valid/,
    },
    {
      name: "a missing file",
      files: [frames(1, 2), undefined, frames(5, 6)],
      says: /\/journal, from byte 0: it should have 3 files, but has 2/,
    },
    {
      name: "a missing oldest file",
      files: [undefined, frames(3, 4), frames(5, 6)],
      says: /\/journal, from byte 0: it should have 3 files, but has 2/,
    },
    {
      name: "an invalid first frame in a file that was not reclaimed",
      files: [[torn(3), frame(4)], frames(1, 2)],
      says: /\/journal\/0, from byte 0: the frame there is invalid, but frame 4 at 4096 is valid/,
    },
    {
      name: "an invalid first frame in the oldest file that was not reclaimed",
      files: [frames(5, 6), [torn(3), frame(4)]],
      says: /\/journal\/1, from byte 0: the frame there is invalid, but frame 4 at 4096 is valid/,
    },
    {
      name: "a file that ends within its first frame",
      files: [frames(1, 2), [frame(3).subarray(0, 70)]],
      says: /\/journal\/1, from byte 70: the file is truncated/,
    },
    {
      name: "frames that were overwritten before they were reclaimed",
      files: [frames(8, 9, 3), [frame(1)]],
      says: /\/journal\/0, from byte 0: the frames 4 to 7 are missing/,
    },
  ];
  for (const { name, files, says } of corruptions) {
    test(name, async () => {
      await assert.rejects(scan(...files), (error) => {
        assert.ok(error instanceof DataFolderError);
        assert.match(error.message, says);
        assert.match(error.message, /^The journal is corrupt: /);
        assert.match(error.todo, /tailrace repair/);
        return true;
      });
    });
  }
});
