import assert from "node:assert/strict";
import { test } from "node:test";
import { Semaphore } from "./semaphore.ts";

test("admits a limited number of callers at once, and the others in order of arrival", async () => {
  const slots = new Semaphore(2);
  const got: number[] = [];
  const all = [1, 2, 3, 4, 5].map((who) => slots.acquire().then(() => got.push(who)));
  await Promise.all(all.slice(0, 2));
  assert.deepEqual(got, [1, 2]);
  slots.release();
  await all[2];
  assert.deepEqual(got, [1, 2, 3]);
  slots.release();
  slots.release();
  await Promise.all(all);
  assert.deepEqual(got, [1, 2, 3, 4, 5]);
  for (let held = 2; held > 0; held--) slots.release();
  await slots.acquire();
  await slots.acquire();
});

test("parties are served round robin", async () => {
  const slots = new Semaphore(0);
  const got: string[] = [];
  const all = [..."aaab"].map((party) => slots.acquire(party).then(() => got.push(party)));
  for (const _waiter of all) slots.release();
  await Promise.all(all);
  assert.equal(got.join(""), "abaa");
});
