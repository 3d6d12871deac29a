import assert from "node:assert/strict";
import { test } from "node:test";
import { encodeMetaChange, type MetaChange } from "../../catalogue/change.ts";
import { BatchKind } from "../../model/batch.ts";
import { checkpointPrefixBytes } from "../../wire/checkpoint.ts";
import { metaGroup, StreamsSeen } from "./streams-seen.ts";

const creation = { name: "a", startOffset: 0, checkpoint: new Uint8Array(checkpointPrefixBytes) };
const created: MetaChange = { kind: "created", creation, nodes: [] };

/** The ids that the catalogue lists after these changes, the first of which has index 1. */
function idsAfter(...changes: MetaChange[]): number[] {
  const seen = new StreamsSeen();
  for (const [at, change] of changes.entries()) {
    const payload = encodeMetaChange(change);
    const position = { group: metaGroup, index: at + 1, baseOffset: at, term: 1, appendTimeMicros: 1 };
    const bytes = { header: new Uint8Array(0), digest: new Uint8Array(32), payload, payloadBytes: payload.length };
    seen.visit({ kind: BatchKind.records, codec: 0, recordCount: 1, ...position, ...bytes }, true);
  }
  return [...seen.catalogue.keys()];
}

test("a second creation of a name has no effect", () => assert.deepEqual(idsAfter(created, created), [1]));

test("the name of a deleted stream can be created again", () => {
  assert.deepEqual(idsAfter(created, { kind: "deleted", id: 1 }, created), [3]);
});
