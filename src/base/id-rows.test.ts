import assert from "node:assert/strict";
import { test } from "node:test";
import { SimRandom } from "../sim/common/random.ts";
import { IdRows } from "./id-rows.ts";

for (const seed of [1, 2, 3])
  test(`rows behave like a map in the order of its keys (seed ${seed})`, () => {
    const random = SimRandom.of(seed, 0);
    const rows = new IdRows("first", "second");
    const model = new Map<number, number>();
    let id = 0;
    for (let step = 0; step < 12_000; step++) {
      id = random.chance(0.6)
        ? Math.max(id + random.between(0, 3) - (seed === 3 ? 2 : 0), 0)
        : random.between(0, 2_000);
      if (rows.get(id, "second") !== (model.get(id) ?? 0)) throw new Error(`row ${id} is wrong at step ${step}`);
      if (random.chance(step < 6_000 ? 0.9 : 0.1)) {
        rows.set(id, "second", step + 1);
        model.set(id, step + 1);
      } else if (rows.delete(id) !== model.delete(id))
        throw new Error(`the deletion of ${id} is wrong at step ${step}`);
      if (step % 1_000 > 0) continue;
      const expected = [...model].sort(([a], [b]) => a - b).map(([id, value]) => [id, 0, value]);
      assert.deepEqual(
        [...rows].map((id) => [id, rows.get(id, "first"), rows.get(id, "second")]),
        expected,
      );
      assert.deepEqual(rows.size, model.size);
    }
  });

test("an iteration sees the ids that are added ahead of it, and skips those that are deleted", () => {
  const ids = new IdRows();
  for (const id of [2 ** 50, 5, 1]) ids.add(id);
  const seen = [];
  for (const id of ids) {
    seen.push(id);
    ids.delete(5);
    ids.add(3);
  }
  assert.deepEqual(seen, [1, 3, 2 ** 50]);
});

test("ids that are added in descending order after a full chunk share their chunks", (t) => {
  const ids = new IdRows();
  const all = Array.from({ length: 1_256 }, (_, at) => at);
  for (const id of all.slice(0, 256)) ids.add(id);
  let arrays = 0;
  const original = Float64Array;
  t.after(() => Reflect.set(globalThis, "Float64Array", original));
  const construct = (_: unknown, [length]: number[]) => {
    arrays += 1;
    return new original(length ?? 0);
  };
  Reflect.set(globalThis, "Float64Array", new Proxy(original, { construct }));
  for (const id of all.slice(256).reverse()) ids.add(id);
  assert.deepEqual([...ids], all);
  assert.ok(arrays < 100, `${arrays} arrays`);
});
