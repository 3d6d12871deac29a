import assert from "node:assert/strict";
import { test } from "node:test";
import { SimRandom } from "../sim/common/random.ts";
import type { Candidates } from "./candidates.ts";
import { loadsOf } from "./place.ts";
import { Placer } from "./placer.ts";
import { type PlacedGroup, rebalance } from "./rebalance.ts";

function clusterOf(nodes: number, regions = 1): Candidates {
  const voters = Array.from({ length: nodes }, (_, at) => `n${10 + at}`);
  return { voters, regions: new Map(voters.map((node, at) => [node, `r${Math.floor((at * regions) / nodes)}`])) };
}

/** New streams whose writers call random nodes. */
function created(cluster: Candidates, before: readonly PlacedGroup[] = []) {
  const [placer, random] = [new Placer(), new SimRandom(1)];
  let load = loadsOf(before);
  return Array.from({ length: 1_500 }, (_, id) => {
    const writerAt = cluster.voters[random.between(0, cluster.voters.length - 1)];
    const nodes = placer.place({ ...cluster, factor: 0, load }, writerAt, id * 100);
    load = loadsOf([{ nodes }], load);
    return { id, factor: 0, nodes, writerAt };
  });
}

/** The share of replication that goes from leaders to their two most frequent followers. */
function shareOfTwoPeers({ voters }: Candidates, groups: readonly PlacedGroup[]): number {
  const counts = voters.flatMap((leader) => {
    const followers = groups.filter(({ nodes }) => nodes[0] === leader).map(({ nodes }) => ({ nodes: nodes.slice(1) }));
    return [...loadsOf(followers).values()].sort((a, b) => b.replicas - a.replicas).slice(0, 2);
  });
  return counts.reduce((sum, { replicas }) => sum + replicas, 0) / (2 * groups.length);
}

test("a leader replicates mostly with two nodes, in other regions, and no replica has to move", () => {
  for (const [nodes, regions] of [
    [5, 1],
    [6, 1],
    [6, 2],
    [9, 3],
    [12, 1],
  ] as const) {
    const cluster = clusterOf(nodes, regions);
    const groups = created(cluster);
    assert.ok(shareOfTwoPeers(cluster, groups) > 0.9, `${nodes} nodes: ${shareOfTwoPeers(cluster, groups)}`);
    assert.deepEqual(rebalance(groups, cluster, 500, 32), []);
  }
});

test("regions of different sizes keep streams at their writers", () => {
  const away = created(clusterOf(7, 3)).filter(({ nodes, writerAt }) => nodes[0] !== writerAt);
  assert.ok(away.length < 50, `${away.length}`);
});

test("the peers stay few after a node was added, replaced or removed", () => {
  const before = created(clusterOf(9));
  const { voters: nine } = clusterOf(9);
  for (const voters of [[...nine, "n14b"], [...nine.slice(1), "n14b"], nine.slice(1)]) {
    const moved = new Map(rebalance(before, { voters }, 1_500).map((group) => [group.id, group]));
    const after = before.map((group) => moved.get(group.id) ?? group);
    const shares = [after, created({ voters }, after)].map((groups) => shareOfTwoPeers({ voters }, groups));
    assert.ok((shares[0] ?? 0) > 0.7 && (shares[1] ?? 0) > 0.9, `${voters}: ${shares}`);
  }
});

test("evenly spread replicas stay where they are, also far from their leaders", () => {
  const groups = Array.from({ length: 90 }, (_, id) => ({
    id,
    factor: 0,
    nodes: [0, 3, 6].map((step) => `n${10 + ((id + step) % 9)}`),
  }));
  assert.deepEqual(rebalance(groups, clusterOf(9), 500), []);
});

test("a replica that must move or be added goes to a node near its leader", () => {
  const groups = Array.from({ length: 90 }, (_, id) => ({
    id,
    factor: 0,
    nodes: [0, 3, 6].map((step) => `n${10 + ((id + step) % 9)}`),
  }));
  // n10 must pass a replica to n11. Of the leaders that replicate with n10, n13 is nearest to n11.
  const uneven = groups.with(4, { id: 4, factor: 0, nodes: ["n14", "n17", "n10"] });
  assert.deepEqual(rebalance(uneven, clusterOf(9), 500), [{ id: 3, factor: 0, nodes: ["n13", "n16", "n11"] }]);
  const lacking = [...groups, { id: 90, factor: 0, nodes: ["n14", "n15"] }];
  assert.deepEqual(rebalance(lacking, clusterOf(9), 500), [{ id: 90, factor: 0, nodes: ["n14", "n15", "n13"] }]);
});
