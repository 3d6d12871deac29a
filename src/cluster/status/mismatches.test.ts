import assert from "node:assert/strict";
import { test } from "node:test";
import type { SharedOptions } from "../../routing/cluster-view.ts";
import { archiveFeature, type GatedFeature } from "../../wire/features.ts";
import { mismatchNotices } from "./mismatches.ts";

function noticed(
  own: SharedOptions,
  others: Record<string, SharedOptions>,
  features: readonly GatedFeature[] = ["push", archiveFeature],
): string[] {
  return mismatchNotices(own, new Map(Object.entries(others)), features).map(({ what }) => what.replace(/, so .*/, ""));
}

test("a node reports the push keys that it lacks, but not a rotation", () => {
  const others = { b: { pushKeys: ["old"] }, c: { pushKeys: ["new", "old"] }, d: {} };
  assert.deepEqual(noticed({}, others), ["the push key of nodes b, c is missing"]);
  assert.deepEqual(noticed({ pushKeys: ["new"] }, others), ["the push key of node b is missing"]);
  assert.deepEqual(noticed({ pushKeys: ["old", "new"] }, others), []);
});

test("a node reports the nodes with another archive, unless most nodes have its own", () => {
  const others = { b: { archiveLocation: "/one" }, c: { archiveLocation: "/two" }, d: {} };
  assert.deepEqual(noticed({ archiveLocation: "/one" }, others), []);
  assert.deepEqual(noticed({ archiveLocation: "/three" }, others), ["--archive differs from that of nodes b, c"]);
  assert.deepEqual(noticed({}, others), []);
});

test("a difference is reported before it fails the first use of the feature", () => {
  const others = { b: { archiveLocation: "/two", pushKeys: ["key"] } };
  const expected = ["the push key of node b is missing", "--archive differs from that of node b"];
  assert.deepEqual(noticed({ archiveLocation: "/one" }, others, []), expected);
  assert.deepEqual(noticed({}, others, []), expected);
});

test("an older node, which reports no options, causes no notice", () => {
  assert.deepEqual(noticed({ archiveLocation: "/one", pushKeys: ["key"] }, { b: {} }), []);
});
