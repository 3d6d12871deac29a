import assert from "node:assert/strict";
import { test } from "node:test";
import { SimRandom } from "../sim/common/random.ts";
import { PackedRows } from "./packed-rows.ts";

function bodyOf(rows: PackedRows, id: number): string | undefined {
  const row = rows.get(id);
  return row && Buffer.from(row.bytes.subarray(row.at, row.end)).toString();
}

for (const seed of [1, 2, 3])
  test(`rows behave like a map in the order of its keys (seed ${seed})`, () => {
    const random = SimRandom.of(seed, 0);
    const rows = new PackedRows();
    const model = new Map<number, string>();
    let id = 0;
    for (let step = 0; step < 8_000; step++) {
      id = random.chance(0.6)
        ? Math.max(id + random.between(0, 3) - (seed === 3 ? 2 : 0), 0)
        : random.between(0, 1_000);
      if (bodyOf(rows, id) !== model.get(id)) throw new Error(`row ${id} is wrong at step ${step}`);
      if (random.chance(step < 4_000 ? 0.9 : 0.1)) {
        const body = String(step % 10).repeat(random.between(0, random.chance(0.01) ? 9_000 : 150));
        rows.set(id, Buffer.from(body));
        model.set(id, body);
      } else if (rows.delete(id) !== model.delete(id))
        throw new Error(`the deletion of ${id} is wrong at step ${step}`);
      if (step % 1_000 > 0) continue;
      const found = [];
      for (let next = rows.next(0); next !== undefined; next = rows.next(next + 1))
        found.push([next, bodyOf(rows, next)]);
      assert.deepEqual(
        found,
        [...model].sort(([a], [b]) => a - b),
      );
      const backwards = [];
      for (let id = rows.previous(Infinity); id !== undefined; id = rows.previous(id)) backwards.unshift(id);
      assert.deepEqual(
        backwards,
        found.map(([id]) => id),
      );
      assert.deepEqual(rows.size, model.size);
    }
    for (const id of model.keys()) rows.delete(id);
    assert.deepEqual([rows.size, rows.usedBytes, rows.next(0)], [0, 0, undefined]);
  });

test("rows that are added in descending order after a full page share their pages", () => {
  const rows = new PackedRows();
  const descending = Array.from({ length: 1_000 }, (_, at) => 2_000 - at);
  rows.set(1, new Uint8Array(4_090));
  for (const id of descending) rows.set(id, Buffer.from(`row ${id}`));
  assert.deepEqual(
    descending.map((id) => bodyOf(rows, id)),
    descending.map((id) => `row ${id}`),
  );
  const pages = new Set(descending.map((id) => rows.get(id)?.bytes));
  assert.ok(pages.size <= 6, `${pages.size} pages`);
});
