import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import type { StreamCopy } from "../../peer/copies.ts";
import { StreamGuard } from "./stream-guard.ts";

const [a, b] = ["a/1/0", "b/2/0"];
const copy = { group: 1, replica: b, voters: [a, b], term: 2, endIndex: 9, endOffset: 5, isLed: true };

/** A replica on node a, of a stream that is placed on `nodes`. */
async function guarded(nodes: string[], { isSoleVoter = true, caughtUp = Promise.resolve() } = {}) {
  const clock = new ManualClock();
  const answers = new Map<string, StreamCopy[]>();
  const entry = () => ({ nodes });
  const guard = new StreamGuard({ node: "a", clock, caughtUp, entry, askCopies: async () => answers, outdated() {} });
  const replica: Parameters<StreamGuard["check"]>[0] = {
    group: 1,
    self: a,
    last: { term: 2, end: 5 },
    isOpen: true,
    isSoleVoter,
    gate: undefined,
    laterVoters: undefined,
  };
  guard.check(replica);
  let isReleased = false;
  void replica.gate?.then(() => {
    isReleased = true;
  });
  await new Promise((resolve) => setImmediate(resolve));
  await clock.pass(5_000);
  return { clock, answers, guard, replica, isReleased: () => isReleased };
}

test("every replica waits for the catalogue, and most for nothing else", async () => {
  for (const isSoleVoter of [true, false]) {
    const nodes = isSoleVoter ? ["a"] : ["a", "b"];
    assert.equal((await guarded(nodes, { isSoleVoter, caughtUp: new Promise(() => {}) })).isReleased(), false);
    assert.equal((await guarded(nodes, { isSoleVoter })).isReleased(), true);
  }
});

test("a sole voter names the silent nodes of its placement, and leads once they have nothing later", async () => {
  const { clock, answers, guard, replica, isReleased } = await guarded(["b"]);
  assert.equal(isReleased(), false);
  assert.match(guard.problem ?? "", /later records may be on b\./);
  answers.set("b", [{ ...copy, term: 1 }]);
  await clock.pass(1_000);
  assert.deepEqual([isReleased(), replica.laterVoters, guard.problem], [true, undefined, undefined]);
});

test("one later copy is enough for a sole voter to follow", async () => {
  const { clock, answers, replica, isReleased } = await guarded(["a", "b", "c"]);
  answers.set("b", [copy]);
  await clock.pass(1_000);
  assert.deepEqual([isReleased(), replica.laterVoters], [true, { voters: [b], last: { term: 2, end: 9 } }]);
});
