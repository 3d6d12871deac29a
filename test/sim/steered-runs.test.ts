/** The runs in which mutants of replication must fail. Without a mutant they must pass. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { isLong } from "../support/long.ts";
import { failureOf } from "./mutants/simulations.ts";
import { allRuns } from "./steered-runs/runs.ts";

const seeds = isLong ? 5 : 1;

/**
 * Test names for scenarios of the stream layer, which scripts of the Raft core can't express. They share their
 * numbering with the scripts in `src/raft/testdata/why/`.
 */
const executions: Readonly<Record<string, string>> = {
  "uncommitted duplicate": "9. a retry is answered when its first copy is committed",
  "rejected by an old leader": "13. a rejection that reports state is as fresh as a linearizable read",
};

describe("nothing fails in a steered run", () => {
  for (const name of Object.keys(allRuns)) {
    test(executions[name] ?? name, { timeout: 600_000 }, async () => {
      for (let seed = 1; seed <= seeds; seed++) {
        const failure = await failureOf("cluster", seed, name);
        assert.equal(failure, undefined, `seed ${seed}: ${failure?.message}`);
      }
    });
  }
});
