/** Runs of the catalogue simulator, and the mutants that they must detect. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { catalogueSimulation } from "../../src/sim/catalogue/simulation.ts";
import { isLong } from "../support/long.ts";
import { seedOfRun } from "../support/seeded.ts";
import { catalogue } from "./mutants/catalogue.ts";
import { testEach } from "./mutants/each.ts";

test("a deleted stream never accepts an append again, whichever nodes crash", { timeout: 600_000 }, async () => {
  const [first, seeds] = [seedOfRun, isLong ? 500 : 25];
  const seen = new Set<string>();
  for (let seed = first; seed < first + seeds; seed++) {
    const { failure, tally } = await catalogueSimulation.run(seed, {});
    assert.equal(failure, undefined, `npm run sim -- catalogue --from ${seed} --trace: ${failure?.message}`);
    for (const event of tally.keys()) seen.add(event);
  }
  const missing = catalogueSimulation.expectedEvents.filter((event) => !seen.has(event));
  assert.deepEqual(missing, []);
});

testEach(catalogue);
