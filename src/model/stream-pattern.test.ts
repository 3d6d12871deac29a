import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { checkStreamPattern, coversStream } from "./stream-pattern.ts";

describe("coversStream()", () => {
  const cases = [
    { pattern: "orders", covers: ["orders"], leavesOut: ["orders/eu", "order", "Orders", "old-orders", ""] },
    { pattern: "orders/*", covers: ["orders/eu", "orders/eu/1"], leavesOut: ["orders", "orders-eu", "_orders/eu"] },
    { pattern: "orders*", covers: ["orders", "orders-eu", "orders/eu"], leavesOut: ["order"] },
    { pattern: "*", covers: ["orders", "a/b"], leavesOut: ["_meta", "_audit"] },
    { pattern: "_audit", covers: ["_audit"], leavesOut: ["_meta"] },
    { pattern: "_*", covers: ["_meta", "_audit"], leavesOut: ["orders"] },
    { pattern: "a.c", covers: ["a.c"], leavesOut: ["abc"] },
  ];
  for (const { pattern, covers, leavesOut } of cases) {
    test(pattern, () => {
      assert.deepEqual(
        [...covers, ...leavesOut].filter((name) => coversStream(pattern, name)),
        covers,
      );
    });
  }
});

describe("checkStreamPattern()", () => {
  for (const pattern of ["orders", "*", "orders/*", "orders-*", "a/.*", "a/..*", "_*", `${"a".repeat(255)}*`]) {
    test(`accepts ${pattern.slice(0, 20)}`, () => checkStreamPattern(pattern, "streams"));
  }

  const rejected = [
    { pattern: "", why: "Invalid streams: the stream's name is empty" },
    { pattern: "a b", why: `Invalid streams: the stream's name contains " "` },
    { pattern: "*/eu", why: 'Invalid streams: "*/eu" has a * before its end' },
    { pattern: "a/**", why: 'Invalid streams: "a/**" has a * before its end' },
    { pattern: "/*", why: 'Invalid streams: no stream can have a name like "/*"' },
    { pattern: "a//*", why: 'Invalid streams: no stream can have a name like "a//*"' },
    { pattern: "a/../*", why: 'Invalid streams: no stream can have a name like "a/../*"' },
    { pattern: "é*", why: 'Invalid streams: no stream can have a name like "é*"' },
    { pattern: "a\n*", why: 'Invalid streams: no stream can have a name like "a\\n*"' },
    ...["", "*"].map((end) => ({
      pattern: `tailrace_4f1d0a83c2b95e67_${"7".repeat(48)}${end}`,
      why: `Invalid streams: "tailrace_4f1d0a83c2b95e67_…${end}" is a token, not the name of a stream`,
    })),
    {
      pattern: `${"a".repeat(256)}*`,
      why: `Invalid streams: no stream can have a name like "${"a".repeat(256)}"`,
    },
  ];
  for (const { pattern, why } of rejected) {
    test(`rejects ${JSON.stringify(pattern.slice(0, 20))}`, () => {
      assert.throws(() => checkStreamPattern(pattern, "streams"), { reason: "invalid_field", message: why });
    });
  }
});
