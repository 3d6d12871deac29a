import assert from "node:assert/strict";
import { test } from "node:test";
import { planCopy } from "./copy-plan.ts";

const mib = 1 << 20;

/** Consecutive pieces of one batch each. */
function piecesOf(...sizes: number[]) {
  return sizes.map((bytes, startIndex) => ({ startIndex, endIndex: startIndex + 1, bytes }));
}

/** The first indexes of the pieces that are replaced. */
function replaced(...args: Parameters<typeof planCopy>): number[] {
  return planCopy(...args).flatMap(({ pieces, isReplaced }) => (isReplaced ? pieces.map((p) => p.startIndex) : []));
}

test("small pieces are replaced once their segment is sealed or they are full, and full pieces never", () => {
  const stored = piecesOf(16 * mib, 100, 100, 100, 5 * mib, mib, mib);
  const range = { endIndex: 8, segmentIndexes: [0, 3], lastSegmentBytes: 8 * mib };
  assert.deepEqual(replaced(stored, range, true), [1, 2]);
  assert.deepEqual(replaced(stored, { ...range, lastSegmentBytes: 10 * mib }, true), [1, 2, 5, 6]);
  assert.deepEqual(replaced(stored, { ...range, endIndex: 9, segmentIndexes: [0, 3, 8] }, true), [1, 2, 5, 6]);
});

test("nothing is replaced in an unchanged log, before a missing piece, or if the segments are unknown", () => {
  const stored = piecesOf(100, mib);
  const range = { endIndex: 3, segmentIndexes: [0], lastSegmentBytes: 2 * mib };
  assert.deepEqual(replaced(stored, range, true), [0, 1]);
  assert.deepEqual(replaced(stored, { ...range, endIndex: 2 }, true), []);
  assert.deepEqual(replaced(stored, range, false), []);
  assert.deepEqual(replaced(stored, { ...range, segmentIndexes: [] }, true), []);
});

test("a month of hourly backups of a slow stream leaves 31 of 720 objects with --keep 24, and copies 3.4 times its bytes", () => {
  const [batchBytes, hoursPerSegment, hours, keep] = [10_000, 7 * 24, 30 * 24, 24];
  const backups: ReturnType<typeof piecesOf>[] = [];
  let copiedBytes = 0;
  for (let endIndex = 1; endIndex <= hours; endIndex++) {
    const segmentIndexes = Array.from({ length: Math.ceil(endIndex / hoursPerSegment) }, (_, i) => i * hoursPerSegment);
    const lastSegmentBytes = (endIndex - (segmentIndexes.at(-1) ?? 0)) * batchBytes;
    const pieces: ReturnType<typeof piecesOf> = [];
    const copyUpTo = (index: number) => {
      const startIndex = pieces.at(-1)?.endIndex ?? 0;
      pieces.push({ startIndex, endIndex: index, bytes: (index - startIndex) * batchBytes });
      copiedBytes += (index - startIndex) * batchBytes;
    };
    for (const step of planCopy(backups.at(-1) ?? [], { endIndex, segmentIndexes, lastSegmentBytes }, true)) {
      const end = step.pieces.at(-1)?.endIndex ?? 0;
      if (!step.isReplaced) pieces.push(...step.pieces);
      else if (segmentIndexes.includes(end)) copyUpTo(end);
    }
    copyUpTo(endIndex);
    backups.push(pieces);
  }
  assert.deepEqual(
    {
      objects: new Set(backups.slice(-keep).flat()).size,
      inLastBackup: backups.at(-1)?.length,
      inAnyBackup: Math.max(...backups.map(({ length }) => length)),
      copies: (copiedBytes / (hours * batchBytes)).toFixed(1),
    },
    { objects: 31, inLastBackup: 10, inAnyBackup: 18, copies: "3.4" },
  );
});
