import type { Simulation } from "../runner/simulation.ts";
import { mustHappen, rare } from "./coverage.ts";
import { type ClusterProfile, profileNames } from "./profiles.ts";
import { runCluster } from "./run.ts";
import { type RunScript, readScript, scriptText, shorterScripts } from "./run-script.ts";

/** Whole clusters: replication, log and journal, with simulated disks, networks and clocks. */
export const clusterSimulation: Simulation<RunScript, ClusterProfile> = {
  name: "cluster",
  profiles: profileNames,
  hasNodes: true,
  run: runCluster,
  shorter: shorterScripts,
  scriptText,
  readScript,
  expectedEvents: mustHappen.filter((event) => !rare.includes(event)),
};
