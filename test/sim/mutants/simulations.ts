/**
 * Runs one seed of a simulator.
 * @module
 */
import { loadSimulation } from "../../../src/sim/command/load-simulation.ts";
import { profileNamed, type SimulationName } from "../../../src/sim/runner/simulation.ts";

/**
 * Runs a seed. Loads only the simulator that it needs.
 * @param profile A profile of the simulator, or the name of a steered cluster run. By default, the run is purely
 *   random.
 * @returns why the run failed, or `undefined` if it passed.
 */
export async function failureOf(name: SimulationName, seed: number, profile?: string): Promise<Error | undefined> {
  if (name === "cluster" && profile !== undefined) {
    const { runCluster } = await import("../../../src/sim/cluster/run.ts");
    const { runNamed } = await import("../steered-runs/runs.ts");
    const { plan, direct } = runNamed(profile);
    return (await runCluster(seed, { plan: plan(seed), direct })).failure;
  }
  const simulation = await loadSimulation(name);
  const options = profile === undefined ? {} : { profile: profileNamed(simulation, profile) };
  return (await simulation.run(seed, options)).failure;
}
