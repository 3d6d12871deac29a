/** Random runs of the snapshot simulator. */
import { describe } from "node:test";
import { snapshotSimulation } from "../../src/sim/catalogue/simulation.ts";
import { randomRuns } from "./support/random-runs.ts";

describe("a reported snapshot lasts until a later one replaces it", () => {
  randomRuns(snapshotSimulation, { from: 1, seeds: 3, mustCover: snapshotSimulation.expectedEvents, longFactor: 20 });
});
