/** Random runs of the snapshot simulator. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { snapshotSimulation } from "../../src/sim/catalogue/simulation.ts";
import { isLong } from "../support/long.ts";
import { seedOfRun } from "../support/seeded.ts";

test("a reported snapshot lasts until a later one replaces it", { timeout: 1_200_000 }, async () => {
  const [first, seeds] = [seedOfRun, isLong ? 60 : 3];
  const seen = new Set<string>();
  for (let seed = first; seed < first + seeds; seed++) {
    const { failure, tally } = await snapshotSimulation.run(seed, {});
    assert.equal(failure, undefined, `npm run sim -- snapshots --from ${seed} --trace: ${failure?.message}`);
    for (const event of tally.keys()) seen.add(event);
  }
  assert.deepEqual(
    snapshotSimulation.expectedEvents.filter((event) => !seen.has(event)),
    [],
  );
});
