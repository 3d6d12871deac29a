/** Random runs of the archive simulator. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { archiveSimulation } from "../../src/sim/catalogue/simulation.ts";
import { isLong } from "../support/long.ts";
import { seedOfRun } from "../support/seeded.ts";

test("no record is unreadable for good, and no object in use is deleted", { timeout: 1_200_000 }, async () => {
  const [first, seeds] = [seedOfRun, isLong ? 60 : 6];
  const seen = new Set<string>();
  for (let seed = first; seed < first + seeds; seed++) {
    const { failure, tally } = await archiveSimulation.run(seed, {});
    assert.equal(failure, undefined, `npm run sim -- archive --from ${seed} --trace: ${failure?.message}`);
    for (const event of tally.keys()) seen.add(event);
  }
  assert.deepEqual(
    archiveSimulation.expectedEvents.filter((event) => !seen.has(event)),
    [],
  );
});
