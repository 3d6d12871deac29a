import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import type { RaftCall } from "../../raft/types.ts";
import { CatalogueGuard } from "./catalogue-guard.ts";

const [a, b, c] = ["a/1/0", "b/2/0", "c/3/0"];

/** Node a has been the only voter since index 10, in term 3. @param peer The catalogue of b, unless b is silent. */
function start(peer?: { voters: string[]; commit: number }) {
  const clock = new ManualClock();
  const seen = { outcome: "waits" };
  const guard = new CatalogueGuard({
    node: "a",
    range: { startIndex: 10, startTerm: 3, endIndex: 20, lastTerm: 4 },
    clock,
    isSoleVoter: () => true,
    hasProbedAll: () => true,
    peers: () => ["b"],
    votersAt: async () => peer?.voters ?? Promise.reject(new Error("no answer")),
    hasCommitted: async (_, index) => index < (peer?.commit ?? 0),
    outdated: () => Object.assign(seen, { outcome: "exits" }),
  });
  void guard.cleared().then(() => Object.assign(seen, { outcome: "starts" }));
  return { clock, guard, seen };
}

for (const [outcome, peer, voters, commit] of [
  ["starts", "its observer", [a], 20],
  ["starts", "a voter that was removed while it was down", [a, b, c], 8],
  ["starts", "a second voter whose addition was lost in a crash", [a, b], 20],
  ["exits", "a second voter", [a, b], 21],
  ["exits", "later voters, even if its own log has become longer", [a, b, c], 15],
  ["exits", "its successor", [b], 30],
] as const) {
  test(`a sole voter ${outcome} when it meets ${peer}`, async () => {
    const { clock, guard, seen } = start({ voters: [...voters], commit });
    await clock.pass(3_000);
    assert.deepEqual([seen.outcome, guard.admits("b", [])], [outcome, outcome === "starts"]);
  });
}

test("a silent node delays a sole voter for 30 s", async () => {
  const { clock, guard, seen } = start();
  await clock.pass(3_000);
  assert.deepEqual([seen.outcome, guard.admits("b", [])], ["waits", false]);
  clock.take(30_000);
  await clock.pass(100);
  assert.equal(seen.outcome, "starts");
});

test("only a call from a later term of the catalogue proves that the voters have changed", () => {
  const header = { group: 0, from: b, to: a };
  const calls: RaftCall[] = [
    { ...header, kind: "lead", term: 2 },
    { ...header, kind: "lead", term: 9, group: 1 },
    { ...header, kind: "vote", term: 9, pre: true, last: { term: 4, end: 21 } },
    { ...header, kind: "lead", term: 4 },
    { ...header, kind: "vote", term: 5, pre: true, last: { term: 5, end: 22 } },
  ];
  const outcomes = calls.map((call) => {
    const { guard, seen } = start();
    guard.admits("b", [call]);
    return seen.outcome;
  });
  assert.deepEqual(outcomes, ["waits", "waits", "waits", "exits", "exits"]);
});
