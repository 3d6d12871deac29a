import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { TokenBucket } from "./token-bucket.ts";

describe("TokenBucket", () => {
  test("starts with one second's worth, then refills steadily", () => {
    const bucket = new TokenBucket(4, 0);
    const take = (nowMs: number) => bucket.take(1, nowMs);
    assert.deepEqual([0, 0, 0, 0, 0, 100, 250, 250].map(take), [0, 0, 0, 0, 250, 150, 0, 250]);
    assert.deepEqual([9000, 9000, 9000, 9000, 9000].map(take), [0, 0, 0, 0, 250]);
  });

  test("grants a large count at once, and delays the next request", () => {
    const bucket = new TokenBucket(1000, 0);
    assert.equal(bucket.take(5000, 0), 0);
    assert.equal(bucket.take(1, 0), 4001);
    assert.equal(bucket.take(5000, 4001), 0);
  });

  test("is full only when all that was taken has been refilled", () => {
    const bucket = new TokenBucket(1000, 0);
    bucket.take(5000, 0);
    assert.deepEqual([bucket.isFull(4999), bucket.isFull(5000)], [false, true]);
  });

  test("grants everything if there is no limit", () => {
    const bucket = new TokenBucket(0, 0);
    assert.deepEqual([bucket.take(1e12, 0), bucket.take(1e12, 0)], [0, 0]);
    assert.ok(bucket.isFull(0));
  });
});
