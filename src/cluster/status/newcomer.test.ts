import assert from "node:assert/strict";
import { test } from "node:test";
import { pino } from "pino";
import { catalogueOf } from "../../../test/support/catalogue-of.ts";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { Newcomer, type NewcomerOptions } from "./newcomer.ts";

/** Node b, in a cluster whose only stream is on node a. */
function nodeWith(options: Partial<NewcomerOptions>) {
  const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
  const catalogue = catalogueOf([{ id: 1, nodes: ["a"], creation, createdMicros: 0, isDeleting: false }]);
  const clock = new ManualClock();
  const logged: string[] = [];
  const newcomer = new Newcomer({
    node: "b",
    isNew: true,
    vote: () => "held",
    catalogue: () => catalogue,
    askPlacedEnd: async () => undefined,
    clock,
    logger: pino({}, { write: (line) => logged.push(JSON.parse(line).msg) }),
    ...options,
  });
  return { newcomer, catalogue, clock, logged };
}

test("a node waits for its vote, and then until its catalogue has the leader's placements", async () => {
  let vote: "expected" | "held" = "expected";
  const { newcomer, catalogue } = nodeWith({ isNew: false, vote: () => vote, askPlacedEnd: async () => 2 ** 40 });
  assert.equal(newcomer.check(), "the node is waiting to become a voter");
  vote = "held";
  newcomer.check();
  await new Promise(setImmediate);
  assert.equal(newcomer.check(), "the node is waiting for its share of the streams");
  catalogue.commit(2 ** 40);
  assert.equal(newcomer.check(), undefined);
});

test("a spare node, a restarted voter and a node that is in all placements don't wait", () => {
  assert.equal(nodeWith({ vote: () => "none" }).newcomer.check(), undefined);
  assert.equal(nodeWith({ isNew: false }).newcomer.check(), undefined);
  assert.equal(nodeWith({ node: "a" }).newcomer.check(), undefined);
});

test("a node that gets no vote or no placements stops waiting, and warns once", async () => {
  for (const vote of ["expected", "held"] as const) {
    const { newcomer, clock, logged } = nodeWith({ vote: () => vote });
    assert.notEqual(newcomer.check(), undefined);
    await clock.pass(vote === "expected" ? 60_000 : 600_000);
    assert.deepEqual([newcomer.check(), newcomer.check(), logged.length], [undefined, undefined, 1]);
  }
});
