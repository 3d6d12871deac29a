/** The first half of the random runs. They are split into two files so that they run in parallel. */
import { describe } from "node:test";
import { logRuns } from "./support/log-runs.ts";

describe("the log on the simulated disk", () => logRuns(1));
