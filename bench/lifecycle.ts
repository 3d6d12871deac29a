/**
 * `npm run bench -- lifecycle`: streams that come and go, on a standalone node and on three nodes. The nodes and the
 * client share the machine's cores and disk. `lifecycle/cycles.ts` defines a cycle.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { type Cluster, type ClusterOptions, startCluster } from "../test/support/cluster.ts";
import type { ClusterNode } from "../test/support/cluster-node.ts";
import { percentiles } from "./cluster/load.ts";
import { oneNode, threeNodes } from "./cluster/setups.ts";
import { cpuS } from "./cluster/usage.ts";
import { type Appends, withAppends } from "./lifecycle/appends.ts";
import { formatFailures, formatLateness, idleTtlS, runCycles } from "./lifecycle/cycles.ts";
import { measureGrowth } from "./lifecycle/growth.ts";
import { benchIdle } from "./lifecycle/idle.ts";
import { machineFacts } from "./peers/machine.ts";

/** `cycles`, `streams` and `idle` each select a longer measurement, which replaces the usual ones. */
export interface LifecycleOptions {
  /** Length of each load. The number of first appends is proportional to it. */
  readonly seconds: number;
  /** Run this many cycles on three nodes, and compare the early peaks of disk, memory and `_meta` with the late ones. */
  readonly cycles: number | undefined;
  /** Compare the cost of a creation among few streams with its cost among this many. */
  readonly streams: number | undefined;
  /** Measure what this many idle streams cost. */
  readonly idle: number | undefined;
  /** With `idle`: the folder that keeps the filled data folders for later runs. */
  readonly data: string | undefined;
  /** With `idle`: the setups to run. Default: three nodes. */
  readonly servers: readonly string[] | undefined;
  /** With `idle`: the parts to run. Default: all. */
  readonly loads: readonly string[] | undefined;
  /** With `idle`: the memory limit of each node. */
  readonly memoryBytes: number;
}

interface Setup {
  readonly name: string;
  readonly options: ClusterOptions;
  readonly goal: { readonly cyclesPerS: number; readonly firstAppendMs: number };
}

interface Run {
  readonly cluster: Cluster;
  readonly goal: Setup["goal"];
  readonly seconds: number;
  readonly say: (what: string, figures: string) => void;
}

const standalone: Setup = {
  name: "standalone",
  options: oneNode,
  goal: { cyclesPerS: 500, firstAppendMs: 10 },
};
const three: Setup = { name: "three nodes", options: threeNodes, goal: { cyclesPerS: 100, firstAppendMs: 50 } };

const firstAppendsPerS = 50;
/** Lets the nodes finish the background work of one first append before the next. */
const firstAppendPauseMs = 5;
/** Long enough that no stream expires during a measurement. */
const longTtlS = 86_400;
const idleCyclesPerS = 3;
/** Includes the time until the first streams expire. */
const warmMs = 6_000;
const fillsInFlight = 64;

/** Prints a line for each figure. */
export async function benchLifecycle(parent: string, options: LifecycleOptions): Promise<void> {
  const { seconds, cycles, streams, idle, data } = options;
  const root = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  // Each measurement gets new nodes, so that it doesn't pay for the streams of the one before.
  const on = async ({ name, options, goal }: Setup, measure: (run: Run) => Promise<void>) => {
    const folder = fs.mkdtempSync(path.join(root, "part-"));
    await using cluster = await startCluster({ ...options, folder });
    await measure({ cluster, goal, seconds, say: (what, figures) => say(`${name}, ${what}`, figures) });
  };
  try {
    for (const [fact, value] of Object.entries(await machineFacts(root, 1))) say(fact, value.toLocaleString("en"));
    if (idle !== undefined)
      return await benchIdle({ ...options, streams: idle, scratch: root, data: data ?? root, say });
    say("a cycle", `three appends and the expiry; the first creates (idle_ttl_s ${idleTtlS}), the third closes`);
    for (const setup of [standalone, three]) {
      if (streams !== undefined) await on(setup, (run) => creationCost(run, streams));
      if (streams !== undefined || cycles !== undefined) continue;
      await on(setup, firstAppends);
      await on(setup, cyclesAndExpiries);
    }
    if (cycles !== undefined) await on(three, (run) => measureGrowth(run, cycles));
  } finally {
    fs.rmSync(root, { recursive: true });
  }
}

async function firstAppends({ cluster: { nodes }, goal, seconds, say }: Run): Promise<void> {
  const count = Math.ceil(firstAppendsPerS * seconds);
  await withAppends(nodes, async (appends) => {
    // The first stream with a lifetime also opens the cluster's feature gate.
    await timeFirstAppends(appends, { prefix: "warm", count: count / 5, ttlS: longTtlS });
    for (const [what, ttlS] of Object.entries({ "no lifetime": 0, "idle lifetime": longTtlS })) {
      const times = await timeFirstAppends(appends, { prefix: `ttl-${ttlS}`, count, ttlS });
      say(`first append, ${what}`, `${formatTimes(times)} of ${count} (goal: p99 ${goal.firstAppendMs} ms)`);
    }
  });
}

async function cyclesAndExpiries({ cluster: { nodes }, goal, seconds, say }: Run): Promise<void> {
  const measuredMs = 1000 * seconds;
  const idle = await runCycles(nodes, { prefix: "idle", perS: idleCyclesPerS, count: idleCyclesPerS * seconds });
  say("expiries when idle", formatLateness(idle) + formatFailures(idle));

  const cpuBeforeS = cpuOf(nodes);
  const full = await runCycles(nodes, { prefix: "full", durationMs: warmMs + measuredMs });
  const cpuMs = (1000 * (cpuOf(nodes) - cpuBeforeS)) / full.cycles.length;
  // Streams that expire after the load has stopped have the nodes to themselves, so they don't count.
  const measured = full.cycles.filter(({ goneMs }) => goneMs >= warmMs && goneMs < warmMs + measuredMs);
  const rate = `${(measured.length / seconds).toFixed(0)} a second (goal: ${goal.cyclesPerS})`;
  say("cycles", `${rate}, ${cpuMs.toFixed(1)} ms of the nodes' CPU each, up to ${full.streamsPeak} streams at once`);
  say("expiries under full load", formatLateness(full) + formatFailures(full));

  // Full load saturates the nodes by design, so its expiries also wait in queues.
  const paced = await runCycles(nodes, { prefix: "paced", perS: goal.cyclesPerS, durationMs: measuredMs });
  const startedPerS = (paced.cycles.length / seconds).toFixed(0);
  say(`expiries at ${startedPerS} cycles a second`, formatLateness(paced) + formatFailures(paced));
}

async function creationCost({ cluster: { nodes }, seconds, say }: Run, streams: number): Promise<void> {
  const count = Math.ceil(firstAppendsPerS * seconds);
  // Otherwise the first measurement would pay for compiling the code, and hide a cost that grows.
  await runCycles(nodes, { prefix: "warm", count: 4 * count });
  await withAppends(nodes, async (appends) => {
    const measure = async (existing: number) => {
      // Flushes and elections of the earlier streams must not count.
      await sleep(1000 * seconds);
      const cpuBeforeS = cpuOf(nodes);
      const times = await timeFirstAppends(appends, { prefix: `after-${existing}`, count, ttlS: longTtlS });
      const cpuMs = (1000 * (cpuOf(nodes) - cpuBeforeS)) / count;
      const what = `creating streams ${existing} to ${existing + count}`;
      say(what, `${formatTimes(times)}, ${cpuMs.toFixed(1)} ms of the nodes' CPU each`);
      return cpuMs;
    };
    const fewMs = await measure(0);
    let existing = count;
    const fill = async () => {
      while (existing < streams) await appends.send({ stream: `fill/${existing++}`, ttlS: longTtlS });
    };
    await Promise.all(Array.from({ length: fillsInFlight }, fill));
    const manyMs = await measure(existing);
    say("CPU per creation, many to few", (manyMs / fewMs).toFixed(2));
  });
}

/** Creates streams one at a time, and returns the latencies in milliseconds. */
async function timeFirstAppends(
  appends: Appends,
  { prefix, count, ttlS }: { readonly prefix: string; readonly count: number; readonly ttlS: number },
): Promise<number[]> {
  const times: number[] = [];
  while (times.length < count) {
    const sinceMs = performance.now();
    await appends.send({ stream: `${prefix}/${times.length}`, ttlS });
    times.push(performance.now() - sinceMs);
    await sleep(firstAppendPauseMs);
  }
  return times;
}

function formatTimes(times: readonly number[]): string {
  const { p50Ms, p99Ms } = percentiles(times);
  return `p50 ${p50Ms.toFixed(1)} ms, p99 ${p99Ms.toFixed(1)} ms`;
}

function cpuOf(nodes: readonly ClusterNode[]): number {
  return nodes.reduce((sum, node) => sum + cpuS(node.pid), 0);
}

function say(what: string, figures: string): void {
  console.log(`lifecycle, ${what}:`.padEnd(72), figures);
}
