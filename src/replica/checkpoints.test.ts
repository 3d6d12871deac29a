import assert from "node:assert/strict";
import { test } from "node:test";
import { builtInSettings } from "../model/stream-settings.ts";
import { segmentLimitsOf } from "./checkpoints.ts";

test("a small segment may outlive only the default age, and only if nothing removes segments", () => {
  const mayStaySmall = (changed: object, keepsSegments = true) =>
    segmentLimitsOf({ ...builtInSettings, version: 1, ...changed }, { keepsSegments }).mayStaySmall?.() ?? false;
  assert.deepEqual([mayStaySmall({}), mayStaySmall({}, false)], [true, false]);
  const settings = ["segmentMaxAgeS", "retentionAgeS", "retentionBytes", "localRetentionAgeS", "localRetentionBytes"];
  assert.deepEqual(
    settings.filter((name) => mayStaySmall({ [name]: 1 << 20 })),
    [],
  );
});
