import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "../../../test/support/properties.ts";
import { FrameArena } from "./frame-writer.ts";

const blockBytes = 4096;

/** For each frame: its length in 4 KiB blocks, whether it reaches the journal, and the blocks skipped after it. */
const frames = fc.array(
  fc.record({ blocks: fc.integer({ min: 1, max: 4 }), isWritten: fc.boolean(), skipped: fc.nat({ max: 3 }) }),
  { minLength: 1, maxLength: 60 },
);

test("the arena returns what was written at a position, or nothing", async () => {
  await fc.assert(
    fc.property(frames, fc.integer({ min: 16, max: 21 }), fc.nat({ max: 9 }), (written, capacity, first) => {
      const arena = new FrameArena({
        capacity: capacity * blockBytes,
        frameMaxBytes: 4 * blockBytes,
        first: first * blockBytes,
      });
      const ring = new Map<number, number>();
      let position = first * blockBytes;
      let found = 0;
      for (const [i, { blocks, isWritten, skipped }] of written.entries()) {
        const bytes = blocks * blockBytes;
        const frame = arena.begin(position, bytes + blockBytes);
        frame.bytes.fill(i + 1);
        // A rejected frame leaves its bytes in the arena, but doesn't change the journal.
        if (isWritten) {
          arena.end(bytes);
          for (let at = position; at < position + bytes; at += blockBytes) ring.set(at, i + 1);
          position += bytes + skipped * blockBytes;
        }
        for (const [at, expected] of ring) {
          const view = arena.bytesAt(at, blockBytes);
          if (!view) continue;
          found += 1;
          assert.ok(
            view.every((byte) => byte === expected),
            `position ${at} after frame ${i}`,
          );
        }
      }
      const newest = [...ring.keys()].at(-1);
      // The newest frames must be in memory.
      if (newest !== undefined && written.at(-1)?.isWritten) assert.ok(arena.bytesAt(newest, blockBytes) && found > 0);
    }),
  );
});
