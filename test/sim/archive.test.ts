/** Random runs of the archive simulator. */
import { describe } from "node:test";
import { archiveSimulation } from "../../src/sim/catalogue/simulation.ts";
import { randomRuns } from "./support/random-runs.ts";

describe("no record is unreadable for good, and no object in use is deleted", () => {
  randomRuns(archiveSimulation, { from: 1, seeds: 6, mustCover: archiveSimulation.expectedEvents, longFactor: 10 });
});
