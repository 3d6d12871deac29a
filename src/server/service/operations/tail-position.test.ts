import assert from "node:assert/strict";
import { test } from "node:test";
import type { StoredBatch } from "../../../model/batch.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { type CheckedPosition, noDigest } from "../history.ts";
import { TailPosition } from "./tail-position.ts";

const digest = new Uint8Array(32).fill(1);
const verified: CheckedPosition = { digest, batch: { term: 1, index: 4 } };

/** A batch with `take` records from offset 10 on, or a control batch. */
function slice(term: number, index: number, take = 2): BatchSlice {
  return { batch: { term, index, baseOffset: 10 } as StoredBatch, skip: 0, take };
}

function checkedAt10(found: CheckedPosition, skippedArchive = false): TailPosition {
  const position = new TailPosition(10, found.digest, []);
  position.checked(found, skippedArchive);
  return position;
}

test("a check is deferred only if the archive may still contradict the reader's digest", () => {
  for (const [found, skippedArchive, outcome] of [
    [verified, false, "verified"],
    [verified, true, "verified"],
    [{ digest, unchecked: true }, true, "deferred"],
    [{ digest, unchecked: true }, false, "unknown"],
    [{ digest: noDigest, unchecked: true }, true, "unknown"],
  ] as const) {
    assert.equal(checkedAt10(found, skippedArchive).lastCheck, outcome);
  }
});

test("batches need a check unless they directly follow the last batch, in its term", () => {
  const deferred = checkedAt10({ digest, unchecked: true }, true);
  deferred.advance([slice(1, 4)]);
  const advanced = checkedAt10({ digest, unchecked: true });
  advanced.advance([slice(1, 4)]);
  for (const [name, position, slices, needsCheck] of [
    ["the next batch", checkedAt10(verified), [slice(1, 5)], false],
    ["no batch", checkedAt10(verified), [], false],
    ["a new term", checkedAt10(verified), [slice(2, 5)], true],
    ["a skipped index", checkedAt10(verified), [slice(1, 6)], true],
    ["an unknown last batch", checkedAt10({ digest }), [slice(1, 5)], true],
    ["the batch after a sent one", advanced, [slice(1, 5)], false],
    ["a deferred check", deferred, [slice(1, 5)], true],
    ["an empty digest", checkedAt10({ digest: noDigest }), [slice(2, 9)], false],
    ["a reader without digests", new TailPosition(10, undefined, []), [slice(2, 9)], false],
  ] as const) {
    assert.equal(position.needsCheck(slices, []), needsCheck, name);
  }
});

test("only a new branch below the position has lost its records", () => {
  const old = { offset: 3, micros: 1 };
  for (const [offset, isLost] of [
    [9, true],
    [10, false],
  ] as const) {
    const position = new TailPosition(10, undefined, [old]);
    const branches = [old, { offset, micros: 2 }];
    assert.equal(position.needsCheck([], branches), true);
    assert.equal(position.compareBranches(branches), isLost ? branches[1] : undefined);
    assert.equal(position.needsCheck([], branches), isLost);
  }
});

test("a control batch moves only the index, and a gap forgets the index and the digest", () => {
  const position = checkedAt10(verified);
  const fields = () => [position.nextOffset, position.nextIndex, position.digest];
  position.advance([slice(1, 5), slice(1, 6, 0)]);
  assert.deepEqual(fields(), [12, 7, digest]);
  position.skipTo(20);
  assert.deepEqual(fields(), [20, undefined, noDigest]);
});
