/** Random runs of each profile, which steer toward events that are otherwise rare. */
import { describe } from "node:test";
import { packingEvents } from "../../src/sim/log/coverage.ts";
import type { Profile } from "../../src/sim/log/profiles.ts";
import { logSimulation } from "../../src/sim/log/simulation.ts";
import { randomRuns } from "./support/random-runs.ts";

const profiles: Record<Profile, { readonly seeds: number; readonly mustCover: readonly string[] }> = {
  cuts: { seeds: 100, mustCover: ["record replayed: cut into segments", "start: truncation repeated", "failed sync"] },
  ring: {
    seeds: 50,
    mustCover: ["journal file reused", "start: continued in another journal file", "process ended during its workload"],
  },
  kept: {
    seeds: 160,
    mustCover: ["start: bytes above a flushed position kept", "failed sync", "power cut that lost sectors"],
  },
  full: {
    seeds: 110,
    mustCover: [
      "changed: truncate suffix",
      "change rejected: truncate suffix",
      "removal rejected",
      "write failed: no space",
      "append after space was freed",
      "start: truncation repeated",
    ],
  },
  packed: { seeds: 150, mustCover: packingEvents },
};

describe("the log on the simulated disk", () => {
  for (const profile of logSimulation.profiles) {
    randomRuns(logSimulation, { from: 1, ...profiles[profile], profile, longFactor: 14 });
  }
});
