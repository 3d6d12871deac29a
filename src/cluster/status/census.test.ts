import assert from "node:assert/strict";
import { test } from "node:test";
import { catalogueOf } from "../../../test/support/catalogue-of.ts";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import type { MetaChange } from "../../catalogue/change.ts";
import type { CatalogueListener } from "../../stream/types.ts";
import { Census } from "./census.ts";

/** Node a, with a dormant replica of each stream. The driver can make no objects. */
function nodeWith(count: number) {
  const catalogue = catalogueOf(
    Array.from({ length: count }, (_, at) => {
      const creation = { name: `s${at}`, startOffset: 0, checkpoint: new Uint8Array(0) };
      return { id: at + 1, createdMicros: 0, creation, nodes: ["a", at % 2 ? "b" : "c"], isDeleting: false };
    }),
  );
  const [stepped, awake, voters] = [new Set<number>(), new Set<number>(), new Map<number, string[]>()];
  const seen = { visits: 0 };
  const peek = (id: number) => {
    seen.visits += 1;
    return { self: "a/1/0", isDormant: !awake.has(id), voters: voters.get(id) ?? ["a/1/0"] };
  };
  const driver = { core: { watchGroups: () => stepped }, dormancy: { isAllowed: true }, peek } as never;
  const listeners: CatalogueListener[] = [];
  const onChange = (listener: CatalogueListener) => {
    listeners.push(listener);
    return () => {};
  };
  const apply = (change: MetaChange) => {
    catalogue.add({ index: catalogue.end, micros: 0, change });
    const events = catalogue.commit(catalogue.end + 1);
    for (const listener of listeners) listener(events);
  };
  const clock = new ManualClock();
  const census = new Census({ driver, streams: { catalogue, onChange }, clock, isStarting: () => false });
  const counts = () => {
    const { idle, others, isComplete } = census.take();
    const sizes = idle.map(({ traits, ids }) => [`${traits.nodes} ${traits.voters}`, ids.size]);
    return { ...Object.fromEntries(sizes), others, isComplete };
  };
  return { census, clock, counts, seen, stepped, awake, voters, apply };
}

test("among many streams, a census visits only those that have changed, or are awake", async () => {
  const { census, clock, counts, seen, stepped, awake, voters, apply } = nodeWith(10_004);
  void census.ready();
  assert.equal(counts().isComplete, false);
  apply({ kind: "placed", placements: [1, 10_003].map((id) => ({ id, nodes: ["a", "b"] })) });
  await clock.pass(0);
  assert.deepEqual(counts(), { "a,b a/1/0": 5_004, "a,c a/1/0": 5_000, others: [], isComplete: true });

  seen.visits = 0;
  apply({ kind: "deleted", id: 3 });
  awake.add(2);
  voters.set(4, ["a/1/0", "b/2/0"]);
  stepped.add(2).add(4);
  await census.ready();
  const expected = { "a,b a/1/0": 5_002, "a,b a/1/0,b/2/0": 1, "a,c a/1/0": 4_999, others: [2], isComplete: true };
  assert.deepEqual([counts(), seen.visits], [expected, 3]);
});

test("among few streams, a census notices every change at once", async () => {
  const { counts, voters } = nodeWith(1);
  assert.deepEqual(counts(), { "a,c a/1/0": 1, others: [], isComplete: true });
  voters.set(1, ["c/3/0"]);
  assert.deepEqual(counts(), { "a,c c/3/0": 1, others: [], isComplete: true });
});
