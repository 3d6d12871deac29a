/** Runs of the routing simulator. */
import { routingSimulation } from "../../src/sim/catalogue/routing.ts";
import { randomRuns } from "./support/random-runs.ts";

randomRuns(routingSimulation, { from: 1, seeds: 8, mustCover: routingSimulation.expectedEvents, longFactor: 30 });
