/** A few seeds of each simulator. The other tiers run enough of them to cover each fault. */
import { describe } from "node:test";
import { loadSimulation } from "../../src/sim/command/load-simulation.ts";
import { type SimulationName, simulationNames } from "../../src/sim/runner/simulation.ts";
import { randomRuns } from "./support/random-runs.ts";

const seeds: Record<Exclude<SimulationName, "node">, number> = {
  log: 30,
  cluster: 10,
  catalogue: 3,
  lifecycle: 2,
  archive: 2,
  gossip: 5,
};

const cluster = await loadSimulation("cluster");
describe("a restored replica that regains its batches from a follower", () => {
  randomRuns(cluster, { from: 1348672916, seeds: 1, profile: "copies", mustCover: [], longFactor: 1 });
});

// A seed of the whole node takes seconds.
for (const name of simulationNames.filter((name) => name !== "node")) {
  const simulation = await loadSimulation(name);
  describe(`the ${name} simulator`, () => {
    randomRuns(simulation, { from: 1, seeds: seeds[name], mustCover: [], longFactor: 1 });
  });
}
