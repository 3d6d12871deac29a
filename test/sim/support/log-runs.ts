import { mustHappen, rarest } from "../../../src/sim/log/coverage.ts";
import { logSimulation } from "../../../src/sim/log/simulation.ts";
import { isLong } from "../../support/long.ts";
import { randomRuns } from "./random-runs.ts";

/** Defines a test of 800 runs of the log, which must cover the expected events. */
export function logRuns(from: number): void {
  const mustCover = isLong ? mustHappen.filter((event) => event !== rarest) : logSimulation.expectedEvents;
  randomRuns(logSimulation, { from, seeds: 800, mustCover, longFactor: 14 });
}
