/** Forks in the catalogue. Each change and checkpoint goes through its encoding. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Catalogue } from "../catalogue/catalogue.ts";
import { decodeMetaChange, encodeMetaChange, type MetaChange } from "../catalogue/change.ts";
import { ancestorsOf, draftLifetime, type Fork } from "../model/fork.ts";
import { decodeCatalogue, encodeCatalogue, noneChosen } from "../wire/catalogue.ts";

const id = 1;
const fork: Fork = {
  ancestors: ["parent", "grandparent"],
  sourceId: 7,
  startOffset: 2,
  endOffset: 5,
  partialBytes: 3,
  isAtEnd: false,
  isDraft: true,
};
const creation = { name: "fork", startOffset: 2, checkpoint: new Uint8Array(0) };
const lifetime = { expiresAtMicros: 0, idleTtlS: 3_600, renewedMicros: 100, hasExpired: false };
const completed: MetaChange = { kind: "forkCompleted", id, lifetime };
const abandoned: MetaChange = { kind: "forkAbandoned", id };
const expired: MetaChange = { kind: "expired", streams: [{ id, renewedMicros: 100 }] };

/** The catalogue after a draft's creation and these changes, as a node loads it from a checkpoint. */
function after(...changes: MetaChange[]): Catalogue {
  const catalogue = new Catalogue({ clusterId: new Uint8Array(16), streams: [], chosen: noneChosen }, id);
  const created: MetaChange = { kind: "created", creation, nodes: [], lifetime: draftLifetime(100), fork };
  for (const [at, change] of [created, ...changes].entries()) {
    catalogue.add({ index: id + at, micros: 0, change: decodeMetaChange(encodeMetaChange(change)) });
  }
  catalogue.commit(id + changes.length + 1);
  return new Catalogue(decodeCatalogue(encodeCatalogue(catalogue.snapshot())) ?? assert.fail(), catalogue.end);
}

test("a checkpoint keeps a draft, and the ancestors of a fork", () => {
  assert.deepEqual(after().stream(id)?.fork, fork);
  assert.deepEqual([...after(completed).descendantsOf("grandparent")], [id]);
  assert.deepEqual([...after(completed, { kind: "deleted", id }).descendantsOf("grandparent")], []);
});

test("of a completion and a deletion of a draft, the first wins", () => {
  const stateAfter = (...changes: MetaChange[]) => {
    const stream = after(...changes).stream(id);
    return { isDraft: stream?.fork?.isDraft, isDeleting: stream?.isDeleting };
  };
  for (const deletion of [abandoned, expired]) {
    assert.deepEqual(stateAfter(completed, deletion), { isDraft: false, isDeleting: false });
    assert.deepEqual(stateAfter(deletion, completed), { isDraft: true, isDeleting: true });
  }
});

test("a fork lists at most 16 ancestors, the nearest first", () => {
  const older = Array.from({ length: 16 }, (_, at) => String(at));
  assert.deepEqual(
    ancestorsOf("source", { ...fork, ancestors: older }, () => true),
    ["source", ...older.slice(0, 15)],
  );
});

test("a fork that may not reserve its source still names it", () => {
  const ancestors = ancestorsOf("source", fork, (name) => name === "grandparent");
  assert.deepEqual(ancestors, ["source", "", "grandparent"]);
  assert.deepEqual(
    ancestorsOf("next", { ...fork, ancestors }, () => true),
    ["next", "grandparent"],
  );
});
