/** The second half of the random runs. */
import { describe } from "node:test";
import { logRuns } from "./support/log-runs.ts";

describe("the log on the simulated disk", () => logRuns(2_001));
