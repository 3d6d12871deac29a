import assert from "node:assert/strict";
import { test } from "node:test";
import { jsonField } from "./json-field.ts";

test("a deep path doesn't multiply the work", () => {
  let reads = 0;
  const counted = (bytes: Uint8Array): Uint8Array =>
    new Proxy(bytes, {
      get(target, key) {
        reads++;
        return key === "subarray"
          ? (start: number, end: number) => counted(target.subarray(start, end))
          : Reflect.get(target, key);
      },
    });
  const json = Buffer.from(`${'{"a":'.repeat(100)}"${"x".repeat(998)}"${"}".repeat(100)}`);
  assert.equal(jsonField(counted(json), Buffer.from(Array(100).fill("a").join(".")))?.length, 1_000);
  assert.ok(reads < 10 * json.length, `${reads} reads`);
});
