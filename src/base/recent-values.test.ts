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
