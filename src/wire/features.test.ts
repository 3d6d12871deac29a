import assert from "node:assert/strict";
import { test } from "node:test";
import { currentLevel, featuresUpTo, firstLevel, secondLevel, supportedFeatures } from "./features.ts";

test("a released level gains no feature", () => {
  assert.equal(featuresUpTo(firstLevel).length, 24);
  assert.deepEqual(featuresUpTo(secondLevel).slice(24), ["level_2", "branches", "stream_quotas"]);
});

test("each feature belongs to one level", () => {
  assert.deepEqual(featuresUpTo(currentLevel).sort(), supportedFeatures.toSorted());
});
