import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { decisionKeyMaxLength, decisionMaxAgeMs, decisionsMax, RecentDecisions } from "./recent-decisions.ts";

describe("RecentDecisions", () => {
  test("keeps the most recently used decisions, and never more than decisionsMax", () => {
    const decisions = new RecentDecisions();
    let mostKept = 0;
    for (let at = 0; at < 3 * decisionsMax; at++) {
      decisions.add(String(at), at % 2 === 0);
      assert.equal(decisions.get("0"), true);
      mostKept = Math.max(mostKept, decisions.size);
    }
    // One less than the limit, because each use moves key "0" out of the older half of the cache.
    assert.equal(mostKept, decisionsMax - 1);
    assert.equal(decisions.get("1"), undefined);
    for (let at = 3 * decisionsMax - decisionsMax / 2 + 1; at < 3 * decisionsMax; at++) {
      assert.equal(decisions.get(String(at)), at % 2 === 0);
    }
  });

  test("drops old decisions before it is full", () => {
    let nowMs = 0;
    const decisions = new RecentDecisions({ monotonicMs: () => nowMs });
    for (; nowMs < 10 * decisionMaxAgeMs; nowMs += decisionMaxAgeMs / 100) decisions.add(String(nowMs), true);
    assert.ok(decisions.size >= 100 && decisions.size <= 120, `${decisions.size}`);
  });

  test("keeps no decision with a huge key", () => {
    const decisions = new RecentDecisions();
    decisions.add("x".repeat(decisionKeyMaxLength + 1), true);
    assert.equal(decisions.size, 0);
  });
});
