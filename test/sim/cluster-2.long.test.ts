/** The second half of the random cluster runs. */
import { describe } from "node:test";
import { mustHappen, seldom } from "../../src/sim/cluster/coverage.ts";
import { clusterRuns } from "./support/cluster-runs.ts";

describe("clusters of simulated nodes", () => {
  clusterRuns({
    parts: [
      { from: 1001, seeds: 200 },
      { from: 1001, seeds: 32, profile: "partitions" },
      { from: 1001, seeds: 100, profile: "disks" },
      { from: 1001, seeds: 40, profile: "voters" },
      { from: 1001, seeds: 32, profile: "crashes" },
      { from: 1001, seeds: 24, profile: "slow" },
      { from: 1001, seeds: 24, profile: "copies" },
      { from: 1001, seeds: 16, profile: "streams" },
      { from: 1001, seeds: 8, profile: "calm" },
    ],
    mustCover: [...mustHappen, seldom.voter, seldom.gone],
  });
});
