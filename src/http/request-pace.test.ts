import assert from "node:assert/strict";
import { test } from "node:test";
import { RequestPace } from "./request-pace.ts";

for (const [name, requestsMs, untilMs] of [
  ["a new connection is awaited for as long as allowed", [], 2_500],
  ["a single request is followed by a short wait", [0], 300],
  ["a slow client is awaited beyond its usual pause", [0, 1_000, 2_000], 3_800],
  ["a burst doesn't hide the pause before it", [0, 1_000, 1_000], 2_650],
  ["a rare client is not awaited", [0, 60_000], 60_300],
] as const) {
  test(name, () => {
    const pace = new RequestPace(0);
    for (const atMs of requestsMs) pace.count(atMs);
    assert.deepEqual([pace.expectsRequest(untilMs - 1, 2_500), pace.expectsRequest(untilMs, 2_500)], [true, false]);
  });
}
