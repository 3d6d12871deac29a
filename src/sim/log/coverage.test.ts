/** The coverage list includes every kind of record. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { RecordKind } from "../../log/format/format.ts";
import { mustHappen, packingEvents } from "./coverage.ts";

test("each kind of record must be written and replayed", () => {
  const events = [...mustHappen, ...packingEvents];
  const missing = Object.keys(RecordKind).filter(
    (name) => !events.includes(`record written: ${name}`) || !events.includes(`record replayed: ${name}`),
  );
  assert.deepEqual(missing, []);
});

test("the list has no duplicates", () => {
  assert.equal(new Set(mustHappen).size, mustHappen.length);
});
