import assert from "node:assert/strict";
import { test } from "node:test";
import { encodeMetaChange, type MetaChange } from "../../catalogue/change.ts";
import { CatalogueEntries } from "../../catalogue/entries.ts";
import { rebuiltLog } from "../../catalogue/rebuilt-log.ts";
import { systemHash } from "../../host/hash.ts";
import { readBatches } from "../../log/format/batch-reader.ts";
import { BatchKind } from "../../model/batch.ts";
import { builtInSettings } from "../../model/stream-settings.ts";
import { emptyState } from "../../replica/types.ts";
import { catalogueFacts, noneChosen } from "../../wire/catalogue.ts";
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

/** A checkpoint at index 9, and the pages of the streams 1 to 3. */
function pagedBatches() {
  const entries = new CatalogueEntries();
  for (const id of [1, 2, 3])
    entries.put({ id, createdMicros: 1, creation: { ...creation, name: `s${id}` }, nodes: [], isDeleting: false });
  const features = ["packed_streams"] as const;
  const facts = catalogueFacts({ clusterId: new Uint8Array(16), streams: [], chosen: noneChosen, features });
  const settings = { version: 1, ...builtInSettings };
  const state = { ...emptyState, name: "_meta", settings, voters: [], termStarts: [] };
  const position = { index: 9, baseOffset: 0, term: 1, appendTimeMicros: 1 };
  return readBatches(rebuiltLog({ position, state, facts, entries, pageMaxBytes: 1 }, systemHash), 0, systemHash);
}

test("a checkpoint is incomplete until its last page, and the pages after a gap still name their streams", () => {
  const after = (lostIndex: number) => {
    const seen = new StreamsSeen();
    for (const batch of pagedBatches()) if (batch.index !== lostIndex) seen.visit(batch, batch.index < lostIndex);
    seen.endCatalogue();
    return [seen.lacksPages, [...seen.catalogue.keys()], [1, 2, 3].flatMap((id) => seen.of(id) ?? [])];
  };
  assert.deepEqual(after(99), [false, [1, 2, 3], ["s1", "s2", "s3"]]);
  assert.deepEqual(after(15), [true, [1, 2, 3], ["s1", "s2", "s3"]]);
  assert.deepEqual(after(11), [true, [1], ["s1", "s3"]]);
  assert.deepEqual(after(9).slice(1), [[], ["s1", "s2", "s3"]]);
});

test("the name of a deleted stream can be created again", () => {
  assert.deepEqual(idsAfter(created, { kind: "deleted", id: 1 }, created), [3]);
});
