/** The first half of the random cluster runs. They are split into two files so that they run in parallel. */
import { describe } from "node:test";
import { mustHappen, seldom } from "../../src/sim/cluster/coverage.ts";
import { clusterRuns } from "./support/cluster-runs.ts";

describe("clusters of simulated nodes", () => {
  clusterRuns({
    parts: [
      { from: 1, seeds: 100 },
      // A paused candidate wins its term after later terms have committed.
      { from: 9089, seeds: 1 },
      { from: 1, seeds: 20, profile: "partitions" },
      { from: 1, seeds: 60, profile: "disks" },
      { from: 1, seeds: 24, profile: "voters" },
      { from: 1, seeds: 20, profile: "crashes" },
      { from: 1, seeds: 12, profile: "slow" },
      { from: 1, seeds: 16, profile: "copies" },
      { from: 1, seeds: 8, profile: "streams" },
      { from: 1, seeds: 30, profile: "creations" },
      { from: 1, seeds: 4, profile: "calm" },
    ],
    mustCover: [...mustHappen, seldom.leader, "a part of a message arrived over a slow link"],
  });
});
