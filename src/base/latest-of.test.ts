import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextIteration } from "node:timers/promises";
import { latestOf } from "./latest-of.ts";

test("a slow reader skips to the latest value, and then gets the error", async () => {
  async function* source() {
    yield 1;
    await nextIteration();
    yield* [2, 3, 4];
    throw new Error("ended");
  }
  const seen: number[] = [];
  await assert.rejects(async () => {
    for await (const value of latestOf(source())) {
      seen.push(value);
      await nextIteration();
      await nextIteration();
    }
  }, /ended/);
  assert.deepEqual(seen, [1, 4]);
});
