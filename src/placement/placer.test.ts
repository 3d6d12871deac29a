import assert from "node:assert/strict";
import { test } from "node:test";
import { loadsOf, type PlaceRequest } from "./place.ts";
import { extraReplicasMax, leadsMaxPerMinute, Placer } from "./placer.ts";

const three = ["a", "b", "c"];

function loadsAfter(count: number, everyMs: number, writers: readonly string[], cluster: Partial<PlaceRequest> = {}) {
  const placer = new Placer();
  let load = loadsOf([]);
  for (let at = 0; at < count; at++) {
    const request = { factor: 0, voters: three, ...cluster, load };
    load = loadsOf([{ nodes: placer.place(request, writers[at % writers.length], at * everyMs) }], load);
  }
  const of = (kind: "leaders" | "replicas") => (cluster.voters ?? three).map((node) => load.get(node)?.[kind] ?? 0);
  return { leaders: of("leaders"), replicas: of("replicas") };
}

test("streams are led at their writers' nodes, and spread if no writer is known", () => {
  assert.deepEqual(loadsAfter(3_000, 60_000 / (leadsMaxPerMinute - 1), ["b"]).leaders, [0, 3_000, 0]);
  assert.deepEqual(loadsAfter(3_000, 1, ["a", "b", "c", "a", "b"]).leaders, [1_200, 1_200, 600]);
  assert.deepEqual(loadsAfter(30, 1, []).leaders, [10, 10, 10]);
});

test("if many writers use one node, it leads half of their streams", () => {
  assert.deepEqual(loadsAfter(2_000, 0, ["b"]).leaders, [500, 1_000, 500]);
});

test("streams without a lifetime are shared within the writer's region, however slowly they come", () => {
  const lasting = { factor: 0, isLasting: true };
  assert.deepEqual(loadsAfter(200, 60_000, ["b"], lasting).leaders, [50, 100, 50]);
  const regions = new Map(Object.entries({ a: "ams", b: "fra", c: "syd" }));
  assert.deepEqual(loadsAfter(200, 60_000, ["b"], { ...lasting, regions }).leaders, [0, 200, 0]);
});

test("a writer's node holds only a few more replicas than the others", () => {
  for (const factor of [1, 3]) {
    const { replicas } = loadsAfter(500, 1_000, ["b"], { factor, voters: [...three, "d", "e"] });
    assert.ok(Math.max(...replicas) - Math.min(...replicas) <= extraReplicasMax, `${replicas}`);
  }
});

test("the streams of a node that can't lead are led in its region, if that has a voter", () => {
  const regions = new Map(Object.entries({ a: "ams", b: "fra", c: "fra", near: "fra", far: "syd" }));
  assert.deepEqual(loadsAfter(6, 1, ["near"], { regions }).leaders, [0, 3, 3]);
  assert.deepEqual(loadsAfter(6, 1, ["far"], { regions }).leaders, [2, 2, 2]);
  assert.deepEqual(loadsAfter(6, 1, ["b"], { regions, alive: (node) => node !== "b" }).leaders, [0, 0, 6]);
  assert.deepEqual(loadsAfter(6, 1, ["b"], { regions, factor: 2 }).replicas, [6, 6, 0]);
});
