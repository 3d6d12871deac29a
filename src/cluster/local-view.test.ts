import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../host/clock.ts";
import { type Group, openGroup } from "../raft/group.ts";
import { Tally } from "./local-view.ts";
import { type HeldStream, underReplicated } from "./status/under-replicated.ts";

/** The replica on node a. It leads only if it is the only voter. */
function groupOn(nodes: readonly string[]): Group {
  const log = {
    base: { index: 0, before: { term: 0, digest: new Uint8Array(32) } },
    terms: [{ term: 0, index: 0 }],
    end: 1,
    commit: 1,
    digests: [new Uint8Array(32)],
    voterSets: [{ index: 0, voters: nodes.map((node) => `${node}/01/0`) }],
  };
  const hardState = { term: 1, votedFor: null };
  return openGroup({ group: 7, self: "a/01/0", hardState, floor: { term: 0, index: 0 }, log }, 0);
}

test("a node holds a stream that is moving away for as long as the node is one of its voters", () => {
  const stream = { count: 1, ids: [7], nodes: ["a", "b", "c"] };
  const holdersWith = (nodes: readonly string[]) => {
    const tally = new Tally(() => true, { monotonicMs: () => 0 });
    tally.add(stream, groupOn(nodes));
    return Object.fromEntries(tally.holds);
  };
  assert.deepEqual(holdersWith(["a", "d", "e"]), { a: 1, b: 1, c: 1, d: 1, e: 1 });
  assert.deepEqual(holdersWith(["a", "b", "c"]), { a: 1, b: 1, c: 1 });
});

test("a leader reports the streams with fewer voters than their current settings and the cluster allow", async () => {
  const held = (name: string, factors: { created: number; now: number }, nodes = ["a"]): HeldStream => {
    let factor = factors.created;
    const load = async () => {
      factor = factors.now;
    };
    return { name, group: groupOn(nodes), placed: 1, replicationFactor: () => factor, load };
  };
  const streams = [
    held("restored", { created: 0, now: 0 }),
    held("single", { created: 1, now: 1 }),
    held("lowered", { created: 3, now: 1 }),
    { ...held("raised", { created: 1, now: 3 }), placed: 3 },
    { ...held("slow to load", { created: 0, now: 0 }), load: () => new Promise<void>(() => {}) },
    held("led elsewhere", { created: 0, now: 0 }, ["a", "b"]),
  ];
  assert.deepEqual(await underReplicated(streams, 3, systemClock), ["restored", "raised", "slow to load"]);
  assert.deepEqual(await underReplicated(streams, 1, systemClock), []);
});
