/**
 * Sets up the nodes of the simulators that run the real catalogue. All times are virtual milliseconds.
 * @module
 */

import { isBug } from "../../base/assert.ts";
import type { NetworkPlan } from "../cluster/network.ts";
import { SimNetwork } from "../cluster/network.ts";
import { count } from "../cluster/world.ts";
import { SimRandom } from "../common/random.ts";
import { passTime, Timeline } from "../common/timeline.ts";
import type { Simulation, SimulationOptions, SimulationReport } from "../runner/simulation.ts";
import type { Tally } from "../storage/disk.ts";
import { SimStore } from "../storage/store.ts";
import { type ArchiveSettings, CatalogueNode, type CatalogueWorld } from "./node.ts";

/** The numbers of the episodes to run. The seed and the number determine an episode. */
export type Episodes = readonly number[];

export interface Scenario extends Pick<CatalogueWorld, "retentionIntervalMs" | "log" | "raft" | "thresholds"> {
  readonly archive?: ArchiveSettings;
  network(random: SimRandom): Pick<NetworkPlan, "lost" | "doubled" | "late"> & Partial<NetworkPlan>;
  founder(nodeCount: number, random: SimRandom): CatalogueWorld["found"];
  play(world: CatalogueWorld): Promise<void>;
}

/** Time within which a cluster without faults must make progress. */
export const progressMs = 30_000;
/** Timeout of one request. */
const requestMs = 2_000;

export type EpisodeRunner = Simulation<Episodes, never>["run"];

/** The `run` of a simulator that plays `allEpisodes` unless a script chooses others. */
export function episodeRunner(
  allEpisodes: Episodes,
  scenario: Omit<Scenario, "play">,
  play: (world: CatalogueWorld, seed: number, episodes: Episodes) => Promise<void>,
): EpisodeRunner {
  return (seed, options = {}) => {
    const { script = allEpisodes } = options;
    return runWorld(seed, { ...options, script }, { ...scenario, play: (world) => play(world, seed, script) });
  };
}

export function flakyNetwork(random: SimRandom): ReturnType<Scenario["network"]> {
  return { lost: random.pick([0, 0.02]), doubled: random.pick([0, 0.02]), late: random.pick([0, 0.02]) };
}

export async function runWorld(
  seed: number,
  { nodes: size, script, trace }: SimulationOptions<Episodes, never> & { readonly script: Episodes },
  scenario: Scenario,
): Promise<SimulationReport<Episodes>> {
  const timeline = new Timeline();
  const tally: Tally = new Map();
  const timedTrace = trace && ((line: string) => trace(`${timeline.nowMs.toFixed(2).padStart(10)} ${line}`));
  let fail: (error: unknown) => void = () => {};
  const failed = new Promise<never>((_, reject) => {
    fail = reject;
  });
  const random = SimRandom.of(seed, 1);
  const plan = { delayMinMs: 0.1, delayMaxMs: random.pick([1, 10]), ...scenario.network(random) };
  const links = { timeline, random: random.fork(), plan, trace: timedTrace };
  const network = new SimNetwork({ ...links, count: (what) => count({ tally }, what) });
  const nodes: CatalogueNode[] = [];
  const nodeCount = size ?? random.pick([3, 5]);
  const world: CatalogueWorld = {
    timeline,
    network,
    nodes,
    tally,
    fail,
    found: scenario.founder(nodeCount, random),
    retentionIntervalMs: scenario.retentionIntervalMs,
    log: scenario.log,
    raft: scenario.raft,
    thresholds: scenario.thresholds,
    archive: scenario.archive && { ...scenario.archive, store: new SimStore({ timeline, tally }, random.fork()) },
    trace: timedTrace ?? (() => {}),
  };
  for (let i = 1; i <= nodeCount; i++) nodes.push(new CatalogueNode(`n${i}`, world, random.fork()));
  let failure: Error | undefined;
  // An unhandled error would end a real process. Here it ends the run.
  process.on("unhandledRejection", fail);
  try {
    await passTime(timeline, Promise.race([scenario.play(world), failed]));
  } catch (error) {
    failure = error instanceof Error ? error : new Error(String(error));
  } finally {
    process.off("unhandledRejection", fail);
  }
  return { seed, script, failure, tally };
}

export function wait({ timeline }: CatalogueWorld, ms: number): Promise<void> {
  return new Promise((resolve) => timeline.after(ms, resolve));
}

/** The result of a request, its error, or undefined after a timeout. An error that is a bug fails the run. */
export function outcomeOf<T>(world: CatalogueWorld, request: Promise<T>): Promise<T | Error | undefined> {
  const outcome = request.catch((error: Error) => {
    if (isBug(error)) world.fail(error);
    return error;
  });
  return Promise.race([outcome, wait(world, requestMs).then(() => undefined)]);
}
