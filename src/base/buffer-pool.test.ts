import assert from "node:assert/strict";
import { test } from "node:test";
import { borrowBytes, recycle } from "./buffer-pool.ts";

test("a recycled buffer is reused, and only once however many views are recycled", () => {
  const first = borrowBytes(100_000);
  assert.notEqual(borrowBytes(100_000).buffer, first.buffer);
  recycle(first.subarray(10, 20));
  recycle(first);
  const [second, third] = [borrowBytes(120_000), borrowBytes(120_000)];
  assert.deepEqual([second.buffer === first.buffer, third.buffer === first.buffer], [true, false]);
  assert.equal(second.length, 120_000);
});

test("a buffer that was not borrowed is never lent", () => {
  const own = new Uint8Array(256 << 10);
  recycle(own);
  assert.notEqual(borrowBytes(256 << 10).buffer, own.buffer);
});

test("the pool keeps at most 24 MiB", () => {
  const borrowAll = () => Array.from({ length: 100 }, () => borrowBytes(1 << 20));
  const before = borrowAll();
  for (const bytes of before) recycle(bytes);
  const buffers = new Set(before.map(({ buffer }) => buffer));
  const reused = borrowAll().filter(({ buffer }) => buffers.has(buffer)).length;
  assert.ok(reused > 0 && reused <= 24, `${reused} were reused`);
});
