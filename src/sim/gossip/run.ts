/**
 * One run of a gossiping cluster, with several rounds of faults. After each round, all members must converge to the
 * same view within a time limit. The seed determines the run.
 * @module
 */
import { gossipSettings } from "../../gossip/settings.ts";
import { Broken, must } from "../common/must.ts";
import { SimRandom } from "../common/random.ts";
import { Timeline } from "../common/timeline.ts";
import type { SimulationOptions, SimulationReport } from "../runner/simulation.ts";
import { faults } from "./faults.ts";
import type { GossipScript } from "./script.ts";
import { GossipWorld, resolveMs } from "./world.ts";

/** The result of a run. */
export interface GossipRunReport extends SimulationReport<GossipScript> {
  /** The membership events of the run, one per line. */
  readonly history: string;
}

/** Longest time until all members agree after a fault. */
const agreeMaxMs = 150_000;

/** How long the cluster is observed without faults once the members agree. */
const quietMs = 10_000;

const pollIntervalMs = 200;

/** Runs one seed. */
export function runGossip(seed: number, options: SimulationOptions<GossipScript> = {}): GossipRunReport {
  const { script, trace } = options;
  const random = SimRandom.of(seed);
  const drawn = random.skewed(2, 16);
  const count = script?.nodes ?? options.nodes ?? drawn;
  const loss = random.pick([0, 0, 0.02, 0.1]);
  const conditions = { loss, doubled: random.pick([0, 0.05]), delayMinMs: 0.2, delayMaxMs: random.pick([2, 40, 150]) };
  const settings = gossipSettings("lan");
  const world = new GossipWorld({ timeline: new Timeline(), random, settings, conditions, trace });
  trace?.(`seed ${seed}: ${count} nodes, ${JSON.stringify(conditions)}`);
  // If a tenth of all messages is lost, healthy members may be declared dead even without other faults.
  if (loss > 0.02) world.markNetworkFaulty(Number.POSITIVE_INFINITY);
  const injected: number[] = [];
  const report = { seed, script: { nodes: count, faults: injected }, tally: world.tally };
  let drawnFaults = 0;
  const isScripted = () => {
    const number = drawnFaults++;
    if (script && !script.faults.includes(number)) return false;
    injected.push(number);
    return true;
  };
  try {
    const apartMs = random.pick([0, 100, 3_000]);
    for (let i = 0; i < count; i++) {
      world.startNew();
      world.net.run(random.between(0, apartMs));
    }
    agree(world);
    for (let rounds = random.between(1, 4); rounds > 0; rounds--) {
      injectFaults(world, isScripted);
      agree(world);
      checkQuiet(world);
    }
    return { ...report, failure: undefined, history: world.history.join("\n") };
  } catch (error) {
    const failure = error instanceof Error ? error : new Broken(String(error));
    trace?.(`failed: ${failure.stack}`);
    return { ...report, failure, history: world.history.join("\n") };
  }
}

/** @param isScripted Returns whether to inject the next fault: true if the script lists it, or there is no script. */
function injectFaults(world: GossipWorld, isScripted: () => boolean): void {
  const { random, net } = world;
  let untilMs = world.nowMs;
  for (let times = random.between(1, 3); times > 0; times--) {
    const [name, fault] = random.pick(namedFaults);
    const inMs = random.between(0, 5_000);
    if (!isScripted()) continue;
    net.timeline.after(inMs, () => {
      const forMs = fault(world);
      if (forMs > 0) world.count(`fault: ${name}`);
      untilMs = Math.max(untilMs, world.nowMs + forMs);
    });
  }
  net.run(5_001);
  while (world.nowMs < untilMs) net.run(untilMs - world.nowMs);
  net.isCut = () => false;
  net.conditions = world.conditions;
}

/** Waits until all members have the right view. */
function agree(world: GossipWorld): void {
  const sinceMs = world.nowMs;
  for (let why = world.disagreement(); why !== undefined; why = world.disagreement()) {
    must(world.nowMs - sinceMs < agreeMaxMs, `no convergence after ${agreeMaxMs} ms: ${why}`);
    world.net.run(pollIntervalMs);
  }
  world.checkConflictsReported();
  world.count(`agreed within ${Math.max(1, Math.ceil((world.nowMs - sinceMs) / 30_000)) * 30} s`);
}

function checkQuiet(world: GossipWorld): void {
  // Wait until the seed nodes' host names are resolved again. Until then, members may still contact old addresses.
  world.net.run(resolveMs + 2 * world.net.settings.syncTimeoutMs);
  world.net.toNobody.clear();
  const eventsBefore = world.historyOfHolders.length;
  const toSettle = world.idsToSettle();
  world.net.run(quietMs);
  world.checkAddresses();
  if (world.conditions.loss > 0.02) return;
  const more = world.historyOfHolders.slice(eventsBefore).filter((line) => !toSettle.has(line.split(" ").at(-1) ?? ""));
  must(more.length === 0, `unexpected event in a cluster without faults: ${more[0]}`);
  if (world.conditions.loss === 0) world.checkRumorsEnd();
}

const [first, ...others] = Object.entries(faults);
must(first !== undefined, "no faults are defined");
const namedFaults = [first, ...others] as const;
