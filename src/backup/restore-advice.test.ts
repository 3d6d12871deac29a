import assert from "node:assert/strict";
import { test } from "node:test";
import { capacityWarnings } from "./restore-advice.ts";

test("a restore names what the nodes need for many streams", () => {
  const packed = { features: ["many_streams", "packed_streams"] } as const;
  assert.deepEqual(capacityWarnings(10_000, packed), []);
  assert.deepEqual(capacityWarnings(60_000, { features: ["many_streams"] }), [
    "The backup has 60,000 streams. Start every node with --streams-max 60000 or more.",
  ]);
  assert.match(capacityWarnings(1_000_000, packed).join(), /about [\d.]+ GB of memory and 3,255,000 inodes\./);
  assert.match(capacityWarnings(1_500_000, packed).join(), /inodes\. Start every node with --streams-max 1500000 or/);
});
