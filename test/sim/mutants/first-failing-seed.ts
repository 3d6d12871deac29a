/**
 * `bun test/sim/mutants/first-failing-seed.ts SIMULATOR SEEDS SAYS [PROFILE]`: simulates the seeds from 1 on until a
 * run fails with a message that matches `SAYS`.
 * @module
 */
import type { SimulationName } from "../../../src/sim/runner/simulation.ts";
import { failureOf } from "./simulations.ts";

const [, , simulator, seeds, says = "", profile] = process.argv;
for (let seed = 1; seed <= Number(seeds); seed++) {
  console.log(`seed ${seed} begins`);
  const failure = await failureOf(simulator as SimulationName, seed, profile);
  if (!failure) continue;
  const isExpected = new RegExp(says).test(failure.message);
  console.log(`seed ${seed} ${isExpected ? "fails" : "fails for another reason"}: ${failure.message}`);
  if (isExpected) break;
}
