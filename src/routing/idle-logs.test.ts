import assert from "node:assert/strict";
import { test } from "node:test";
import type { LogFacts } from "../log/state/types.ts";
import type { ReplicaFacts } from "../replica/idle-replicas.ts";
import { IdleLogs } from "./idle-logs.ts";
import { itself } from "./peers.ts";

const id = 7;
const voters = ["a/1/0", "b/1/0", "c/1/0"];

/** How a node's replica differs from an idle one that ends at index 5. Null if the node is down. */
type Difference = (Partial<ReplicaFacts> & { readonly end?: number; readonly corruption?: string }) | null;

/** The end on which the voters agree, as the node `asked` reports it. */
async function agreedEnd(
  differences: Record<string, Difference>,
  { nodes = ["a", "b", "c"], asked = "a", quorum = "all" as "all" | "majority" } = {},
) {
  const logsOn = (self: string): IdleLogs => {
    const { end = 5, corruption, ...facts } = differences[self] ?? {};
    const durableEnd = { index: end, offset: end, digest: Uint8Array.of(end) };
    const log = { durableEnd, corruption, segmentSizes: () => [] } as unknown as LogFacts;
    const replica = { self: `${self}/1/0`, voters, last: { term: 1, end }, isDormant: true, ...facts } as ReplicaFacts;
    return new IdleLogs({
      self,
      folder: { peek: () => log, diskId: new Uint8Array(16) },
      driver: { peek: () => replica },
      nodesOf: () => nodes,
      ask: async (node, ids) => (differences[node] === null ? [] : logsOn(node).local(ids)),
    });
  };
  return (await logsOn(asked).agreed([id], itself, quorum))[0]?.endIndex;
}

test("any node reports the end on which all voters agree", async () => {
  assert.deepEqual([await agreedEnd({}), await agreedEnd({}, { asked: "d" })], [5, 5]);
});

test("a voter that is down, ahead, awake or corrupt prevents an agreement", async () => {
  for (const c of [null, { end: 6 }, { isDormant: false }, { isOpening: true }, { corruption: "a bad batch" }])
    assert.equal(await agreedEnd({ c }), undefined);
});

test("a majority may agree without a voter that is down, but not against one that is ahead", async () => {
  const endOf = (differences: Record<string, Difference>) => agreedEnd(differences, { quorum: "majority" });
  const ends = [await endOf({ c: null }), await endOf({ b: null, c: null }), await endOf({ c: { end: 6 } })];
  assert.deepEqual(ends, [5, undefined, undefined]);
});

test("uncommitted batches are no end, even if all voters have them", async () => {
  const facts = { hasUncommitted: true };
  assert.equal(await agreedEnd({ a: facts, b: facts, c: facts }), undefined);
});

test("a new replica doesn't answer for the voter that it replaces", async () => {
  for (const self of ["c/2/0", "c/1/1"]) assert.equal(await agreedEnd({ c: { self } }), undefined);
  const empty = { end: 1, last: { term: 0, end: 1 } };
  assert.equal(await agreedEnd({ a: empty, b: empty, c: empty }), undefined);
});

test("the nodes of the placement don't answer for a voter outside it", async () => {
  assert.equal(await agreedEnd({ b: { end: 6 }, c: { end: 6 } }, { nodes: ["a"] }), undefined);
});

test("an old disk that seems to be the sole voter has no say while other nodes hold the stream", async () => {
  assert.equal(await agreedEnd({ a: { voters: ["a/1/0"], end: 3 } }), undefined);
});
