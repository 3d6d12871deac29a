/** Random runs of the gossip simulator. */
import { describe } from "node:test";
import { gossipSimulation } from "../../src/sim/gossip/simulation.ts";
import { randomRuns } from "./support/random-runs.ts";

describe("gossip, whose members must agree after each fault,", () => {
  randomRuns(gossipSimulation, { from: 1, seeds: 400, mustCover: gossipSimulation.expectedEvents, longFactor: 1 });
});
