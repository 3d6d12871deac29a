import assert from "node:assert/strict";
import { test } from "node:test";
import { moveEffects } from "./move-effect.ts";

test("a move counts the pending records of a group, and no trimmed ones", () => {
  const group = { oldestOffset: 10n, nextOffset: 20n, pending: 3n };
  const to = (offset: bigint, logStart = 0n) => moveEffects(group, { offset, logStart });
  assert.deepEqual(to(25n), ["8 unprocessed records are skipped for good."]);
  assert.deepEqual(to(10n), ["7 processed records are delivered again."]);
  assert.deepEqual(to(12n), [
    "Up to 2 unprocessed records are skipped for good.",
    "Up to 7 processed records are delivered again.",
  ]);
  const cursor = { oldestOffset: 10n, nextOffset: 10n, pending: 0n };
  assert.deepEqual(moveEffects(cursor, { offset: 50n, logStart: 50n }), []);
  assert.deepEqual(moveEffects(cursor, { offset: 51n, logStart: 50n }), ["1 unprocessed record is skipped for good."]);
});
