/**
 * Finds a simulator by its name.
 * @module
 */
import type { Simulation, SimulationName } from "../runner/simulation.ts";

/** Loads one simulator, without loading the others. */
export async function loadSimulation(name: SimulationName): Promise<Simulation<unknown>> {
  switch (name) {
    case "node":
      return (await import("../node/simulation.ts")).nodeSimulation;
    case "log":
      return (await import("../log/simulation.ts")).logSimulation;
    case "cluster":
      return (await import("../cluster/simulation.ts")).clusterSimulation;
    case "catalogue":
      return (await import("../catalogue/simulation.ts")).catalogueSimulation;
    case "lifecycle":
      return (await import("../catalogue/simulation.ts")).lifecycleSimulation;
    case "archive":
      return (await import("../catalogue/simulation.ts")).archiveSimulation;
    case "gossip":
      return (await import("../gossip/simulation.ts")).gossipSimulation;
  }
}
