import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { RecentValues } from "./recent-values.ts";

describe("RecentValues", () => {
  test("evicts the least recently used values", () => {
    const values = new RecentValues<number>(100);
    for (let at = 0; at < 1000; at++) {
      values.set(String(at), at);
      assert.equal(values.get("0"), 0);
      assert.ok(values.size <= 100);
    }
    assert.deepEqual([values.get("1"), values.get("960")], [undefined, 960]);
  });

  test("sweeps expired values with a few checks for each new one", () => {
    const values = new RecentValues<number>(1_000);
    let checks = 0;
    for (let at = 0; at < 2_000; at++) {
      values.sweep((value) => {
        checks++;
        return value < at - 100;
      });
      values.set(String(at), at);
      assert.ok(values.size >= Math.min(at, 100) && values.size <= 120, `${values.size} at ${at}`);
    }
    assert.ok(checks <= 16_000, `${checks}`);
  });

  test("keeps values while they are in use, and evicts them later", () => {
    const inUse = new Set([1, 2, 3]);
    const values = new RecentValues<number>(10, (value) => inUse.has(value));
    const fill = () => {
      for (let at = 100; at < 200; at++) values.set(String(at), at);
    };
    for (const value of inUse) values.set(String(value), value);
    fill();
    assert.deepEqual(
      ["1", "2", "3"].map((key) => values.get(key)),
      [1, 2, 3],
    );
    inUse.clear();
    fill();
    assert.equal(values.get("1"), undefined);
    assert.ok(values.size <= 10, `${values.size}`);
  });
});

test("a key that is used or set again counts once, and never gets an earlier value back", () => {
  const values = new RecentValues<{ name: string }>(4, ({ name }) => name === "old");
  values.set("a", { name: "old" });
  for (const key of ["b", "c"]) values.set(key, { name: key });
  values.set("a", { name: "new" });
  assert.equal(values.size, 3);
  values.set("d", { name: "d" });
  assert.equal(values.get("a")?.name, "new");
});
