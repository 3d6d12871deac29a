import assert from "node:assert/strict";
import { test } from "node:test";
import { lanSettings } from "./types.ts";

test("the shortest election timeout covers several heartbeats, and timeouts vary by more than one", () => {
  const { heartbeatMs, electionMinMs, electionMaxMs, earlyElectionMaxMs, rankMs } = lanSettings;
  assert.ok(electionMinMs >= 8 * heartbeatMs);
  assert.ok(electionMaxMs - electionMinMs > heartbeatMs);
  // An election starts earlier if the leader is known to be gone than if it is only silent.
  assert.ok(earlyElectionMaxMs + rankMs < electionMinMs);
});
