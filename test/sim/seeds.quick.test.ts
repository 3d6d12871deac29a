/** A few seeds of the quick simulators. The other tiers run enough of them to cover each fault. */
import { describe } from "node:test";
import { loadSimulation } from "../../src/sim/command/load-simulation.ts";
import type { SimulationName } from "../../src/sim/runner/simulation.ts";
import { randomRuns } from "./support/random-runs.ts";

/** A seed of the other simulators takes seconds. */
const seedCounts: readonly [SimulationName, number][] = [
  ["log", 30],
  ["cluster", 10],
  ["catalogue", 3],
  ["gossip", 5],
];

const cluster = await loadSimulation("cluster");
describe("a restored replica that regains its batches from a follower", () => {
  randomRuns(cluster, { from: 1348672916, seeds: 1, profile: "copies", mustCover: [], longFactor: 1 });
});

const log = await loadSimulation("log");
describe("a purge of a half-full journal while logs are being flushed", () => {
  randomRuns(log, { from: 785862332, seeds: 1, profile: "packed", mustCover: [], longFactor: 1 });
});

for (const [name, seeds] of seedCounts) {
  const simulation = await loadSimulation(name);
  describe(`the ${name} simulator`, () => {
    randomRuns(simulation, { from: 1, seeds, mustCover: [], longFactor: 1 });
  });
}
