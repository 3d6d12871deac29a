/** Runs of the routing simulator, and the mutants that they must detect. */
import { routingSimulation } from "../../src/sim/catalogue/routing.ts";
import { testEach } from "./mutants/each.ts";
import { routing } from "./mutants/routing.ts";
import { randomRuns } from "./support/random-runs.ts";

randomRuns(routingSimulation, { from: 1, seeds: 8, mustCover: routingSimulation.expectedEvents, longFactor: 30 });

testEach(routing);
