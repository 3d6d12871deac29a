import assert from "node:assert/strict";
import { test } from "node:test";
import { streamEntry } from "../../../test/support/stream-entry.ts";
import { Catalogue } from "../../catalogue/catalogue.ts";
import type { RebuiltFrom } from "../../log/members-file.ts";
import { noneChosen, type StoredCatalogue, type StoredToken } from "../../wire/catalogue.ts";
import { mergeCatalogues } from "./merge-catalogues.ts";

const clusterId = new Uint8Array(16);
const from: RebuiltFrom = { index: 2000, intactEnd: 5, end: 30, laterChanges: [], deleted: [] };

function catalogue(names: Record<number, string>, end = from.index, facts: Partial<StoredCatalogue> = {}): Catalogue {
  const streams = Object.entries(names).map(([id, name]) => streamEntry(Number(id), name, ["a/01/0"], ["a"]));
  return new Catalogue({ clusterId, chosen: noneChosen, streams, ...facts }, end);
}

test("an observer that has none of the lost changes brings back no deleted stream", () => {
  const { entries } = mergeCatalogues(catalogue({ 3: "kept" }), from, catalogue({ 2: "deleted" }, 5));
  assert.deepEqual([...entries.keys()], [3]);
});

test("each stream is as the side with the later change knows it", () => {
  const own = catalogue({ 2: "deletion-lost", 25: "reused", 26: "new" });
  const observed = catalogue({ 6: "creation-lost", 7: "deleted", 8: "reused" }, 20);
  const { entries } = mergeCatalogues(own, { ...from, laterChanges: [[7, 21]], deleted: [7] }, observed);
  assert.deepEqual([...entries.keys()], [6, 25, 26]);
});

test("tokens return only from an observer that can't lack a revocation", () => {
  const tokens = new Map([["t", { id: "t" } as StoredToken]]);
  const tokensAt = (end: number, rebuilt = from) =>
    mergeCatalogues(catalogue({}), rebuilt, catalogue({}, end, { tokens })).facts.tokens;
  assert.deepEqual(
    [tokensAt(30), tokensAt(29), tokensAt(30, { ...from, end: undefined })],
    [tokens, undefined, undefined],
  );
});

test("the newer policy wins", () => {
  const withPolicy = (version: number, end?: number) => catalogue({}, end, { policy: { version, text: `${version}` } });
  const versionOf = (own: number, observed: number) =>
    mergeCatalogues(withPolicy(own), from, withPolicy(observed, 20)).facts.policy?.version;
  assert.deepEqual([versionOf(1, 2), versionOf(3, 2)], [2, 3]);
});
