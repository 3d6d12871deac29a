/** The placement of new groups: individual cases, and the even spread of many groups. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { SimRandom } from "../sim/common/random.ts";
import type { Load } from "./candidates.ts";
import { type PlaceRequest, place } from "./place.ts";

type Case = Partial<PlaceRequest> & { readonly name: string; readonly nodes: readonly string[] };

const none: ReadonlyMap<string, Load> = new Map();
const three = ["a", "b", "c"];
const holds = (replicas: number, leaders: number): Load => ({ replicas, leaders });
const regions = new Map([
  ["a", "ams"],
  ["b", "ams"],
  ["c", "ams"],
  ["d", "fra"],
]);

describe("place()", () => {
  const cases: readonly Case[] = [
    { name: "a single node holds everything", voters: ["a"], nodes: ["a"] },
    { name: "two replicas if there are only two voters", voters: ["a", "b"], nodes: ["a", "b"] },
    { name: "three by default", voters: ["a", "b", "c", "d"], nodes: ["a", "b", "c"] },
    { name: "one replica if the factor is 1", voters: three, factor: 1, nodes: ["a"] },
    { name: "no more replicas than voters", voters: three, factor: 5, nodes: ["a", "b", "c"] },
    {
      name: "the node that leads the fewest comes first, then those that hold the fewest",
      voters: ["a", "b", "c", "d"],
      factor: 2,
      nodes: ["d", "b"],
      load: new Map([
        ["a", holds(9, 2)],
        ["b", holds(4, 3)],
        ["c", holds(5, 2)],
        ["d", holds(9, 1)],
      ]),
    },
    {
      name: "a region without a replica beats a node with less load",
      voters: ["a", "b", "c", "d"],
      factor: 2,
      regions,
      nodes: ["a", "d"],
      load: new Map([["d", holds(9, 9)]]),
    },
    { name: "regions are reused once each has a replica", voters: ["a", "b", "d"], regions, nodes: ["a", "d", "b"] },
    {
      name: "a dead node comes last, if there are no others",
      voters: three,
      alive: (node) => node !== "a",
      nodes: ["b", "c", "a"],
    },
    {
      name: "a dead node is skipped if there are others",
      voters: ["a", "b", "c", "d"],
      alive: (node) => node !== "b",
      nodes: ["a", "c", "d"],
    },
    { name: "no nodes without voters", voters: [], nodes: [] },
  ];
  for (const { name, nodes, ...request } of cases) {
    test(name, () => assert.deepEqual(place({ factor: 0, voters: [], load: none, ...request }), nodes));
  }

  for (const { nodes, factor } of [
    { nodes: 3, factor: 3 },
    { nodes: 3, factor: 1 },
    { nodes: 5, factor: 3 },
    { nodes: 7, factor: 3 },
    { nodes: 7, factor: 5 },
  ]) {
    test(`1,000 groups of ${factor} on ${nodes} nodes: replica counts differ by at most two, and leader counts by one`, () => {
      const load = filled(nodes, () => factor, 1000);
      assert.ok(spread(load, "replicas") <= 2, `replicas differ by ${spread(load, "replicas")}`);
      assert.ok(spread(load, "leaders") <= 1, `leaders differ by ${spread(load, "leaders")}`);
    });
  }

  test("groups of mixed sizes are spread evenly too", () => {
    const random = new SimRandom(7);
    const load = filled(6, () => random.between(1, 5), 1000);
    // A leader's neighbour is preferred until it has `replicasPerStep` more.
    assert.ok(spread(load, "replicas") <= 12, `replicas differ by ${spread(load, "replicas")}`);
    assert.ok(spread(load, "leaders") <= 1, `leaders differ by ${spread(load, "leaders")}`);
  });
});

function filled(nodes: number, factor: () => number, groups: number): ReadonlyMap<string, Load> {
  const voters = Array.from({ length: nodes }, (_, at) => `node-${at}`);
  const load = new Map(voters.map((node) => [node, holds(0, 0)]));
  for (let group = 0; group < groups; group++) {
    for (const [at, node] of place({ factor: factor(), voters, load }).entries()) {
      const { replicas = 0, leaders = 0 } = load.get(node) ?? {};
      load.set(node, holds(replicas + 1, leaders + (at === 0 ? 1 : 0)));
    }
  }
  return load;
}

function spread(load: ReadonlyMap<string, Load>, what: keyof Load): number {
  const counts = [...load.values()].map((held) => held[what]);
  return Math.max(...counts) - Math.min(...counts);
}
