/**
 * Checks that a cluster doesn't grow with the number of streams that it has ever had. The first quarter of the cycles
 * fills journals and caches, so the peaks of the second quarter are the baseline for those of the last.
 * @module
 */
import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { withClient } from "../../src/cli/common/connection.ts";
import type { Cluster } from "../../test/support/cluster.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { residentBytes } from "../cluster/usage.ts";
import { formatFailures, formatLateness, runCycles } from "./cycles.ts";

const sampleEveryMs = 1_000;
const progressEveryCycles = 2_500;
const ratioGoal = 1.1;
const resources = ["disk", "memory", "_meta"] as const;
type Resource = (typeof resources)[number];

interface Sample {
  /** The cycles that had ended. */
  readonly ended: number;
  readonly streams: number;
  readonly atMs: number;
  /** One value for each node. */
  readonly bytes: Readonly<Record<Resource, readonly number[]>>;
}

interface Run {
  readonly cluster: Cluster;
  readonly say: (what: string, figures: string) => void;
}

/** Runs the cycles at full load, compares the peaks, then adds a node. */
export async function measureGrowth({ cluster, say }: Run, count: number): Promise<void> {
  const { nodes } = cluster;
  const samples: Sample[] = [];
  let progress = { ended: 0, streams: 0 };
  let isRunning = true;
  const sample = async () => {
    for (let reported = 0; isRunning; await sleep(sampleEveryMs)) {
      samples.push({ ...progress, atMs: performance.now(), bytes: await bytesOf(nodes) });
      const recent = samples.slice(reported);
      if (progress.ended - (recent[0]?.ended ?? 0) < progressEveryCycles) continue;
      say(`peaks up to cycle ${progress.ended}`, formatProgress(recent));
      reported = samples.length - 1;
    }
  };
  const onCycle = (now: typeof progress) => {
    progress = now;
  };
  const cycles = runCycles(nodes, { prefix: "cycle", count, onCycle }).finally(() => {
    isRunning = false;
  });
  const [result] = await Promise.all([cycles, sample()]);
  say("expiries under full load", formatLateness(result) + formatFailures(result));

  const second = samples.filter(({ ended }) => ended >= count / 4 && ended < count / 2);
  const last = samples.filter(({ ended }) => ended >= (3 * count) / 4);
  for (const resource of resources)
    say(`peak ${resource}, last to second quarter`, formatRatios(peaksOf(second, resource), peaksOf(last, resource)));

  const beginMs = performance.now();
  await cluster.add([{ id: "observer", role: "observer" }]);
  const observer = cluster.node("observer");
  observer.start();
  try {
    await observer.ready();
    say("a new observer is ready after", `${((performance.now() - beginMs) / 1000).toFixed(1)} s`);
  } finally {
    await observer.end("SIGKILL");
  }
}

async function bytesOf(nodes: readonly ClusterNode[]): Promise<Sample["bytes"]> {
  const memory = nodes.map((node) => residentBytes(node.pid));
  const [disk, _meta] = await Promise.all([Promise.all(nodes.map(diskBytes)), Promise.all(nodes.map(metaBytes))]);
  return { disk, memory, _meta };
}

/** Uses `du`, because a scan in this process would delay the load and the watch. */
function diskBytes({ data }: ClusterNode): Promise<number> {
  return new Promise((resolve, reject) => {
    // If a file is deleted during its scan, `du` fails, but still prints the total.
    execFile("du", ["-sk", data], (error, total) => {
      if (total === "") reject(error);
      else resolve(1024 * Number.parseInt(total, 10));
    });
  });
}

/** 0 if the node doesn't respond, as during an election: one missing sample must not end a long run. */
function metaBytes({ url }: ClusterNode): Promise<number> {
  return withClient(url, ({ streams }) => streams.getStream({ name: "_meta" })).then(
    ({ stream }) => Number(stream?.storedBytes ?? 0),
    () => 0,
  );
}

function formatProgress(samples: readonly Sample[]): string {
  const span = (of: "ended" | "atMs") => (samples.at(-1)?.[of] ?? 0) - (samples[0]?.[of] ?? 0);
  const peaks = resources.map((resource) => `${resource} ${megabytes(peaksOf(samples, resource))}`);
  const streams = Math.max(...samples.map((sample) => sample.streams));
  return `${peaks.join("; ")}; ${streams} streams; ${((1000 * span("ended")) / span("atMs")).toFixed(0)} a second`;
}

/** The peak of each node. Empty without samples. */
function peaksOf(samples: readonly Sample[], resource: Resource): number[] {
  const peaks: number[] = [];
  for (const { bytes } of samples)
    for (const [node, value] of bytes[resource].entries()) peaks[node] = Math.max(peaks[node] ?? 0, value);
  return peaks;
}

function formatRatios(before: readonly number[], after: readonly number[]): string {
  if (before.length === 0 || after.length === 0) return "unknown: a quarter had no sample. Raise --cycles";
  const ratios = after.map((bytes, node) => (bytes / (before[node] ?? 0)).toFixed(2));
  return `${ratios.join(", ")} (goal: ${ratioGoal}), from ${megabytes(before)} to ${megabytes(after)}`;
}

function megabytes(bytes: readonly number[]): string {
  return `${bytes.map((value) => (value / 1e6).toFixed(1)).join(", ")} MB`;
}
