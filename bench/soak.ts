/**
 * `npm run bench -- soak`: runs a secured cluster under live answers and more, and fails if memory, handles or disk grow.
 * Journal, segments, caches and retention are so small that they are full after the warm-up.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { openStore } from "../src/archive/open-store.ts";
import { present } from "../src/base/assert.ts";
import { audience, Credentials, issuer } from "../test/protocols/support/secured-node.ts";
import { type Cluster, type ClusterOptions, startCluster } from "../test/support/cluster.ts";
import type { ClusterNode } from "../test/support/cluster-node.ts";
import { pushArgs } from "../test/support/push-node.ts";
import { compileForNode, programsOf, removeCompiled } from "../test/support/runtimes.ts";
import { type S3Server, startS3Server } from "../test/support/s3-servers.ts";
import { chosen } from "./chosen.ts";
import { cpuS, residentBytes } from "./cluster/usage.ts";
import { startLoad, tokenLifetimeS } from "./soak/load.ts";

const nodeSource = "bench/soak/node.ts";
const warmUpMinutes = 4;
/** Nodes remember a token until shortly after it expires, so the number of objects rises for that long. */
const objectsWarmUpMinutes = tokenLifetimeS / 60 + warmUpMinutes;
const logShownBytes = 8_000;
const samplesPerMinute = 12;
/** `disk MB` excludes `_meta`. */
const resources = [
  "resident MB",
  "heap MB",
  "objects",
  "handles",
  "disk MB",
  "files",
  "bucket MB",
  "_meta MB",
] as const;
/** By how much the last window may exceed the early one. Collectors move resident memory most. */
const growthMax = {
  "resident MB": 1.2,
  "heap MB": 1.1,
  objects: 1.04,
  handles: 1.2,
  "disk MB": 1.1,
  files: 1.2,
  "bucket MB": 1.2,
};
/** `_meta` keeps two segments of 4 MiB, which this load fills only after the warm-up. So it has a limit instead. */
const metaMaxMegabytes = 9;

/** One value for each node, or one for the bucket. */
type Sample = Record<(typeof resources)[number], readonly number[]>;

/** @throws {Error} if something has grown, a node has ended, or the load has failed. */
export async function benchSoak(
  parent: string,
  options: { minutes: number; runtime: string; answers: number },
): Promise<void> {
  const { minutes, runtime, answers } = options;
  if (minutes < warmUpMinutes + 2) throw new Error(`--minutes must be at least ${warmUpMinutes + 2}, not ${minutes}`);
  const programs = Object.fromEntries(programsOf(nodeSource).map((each) => [each.runtime, each.program]));
  const program = chosen("runtime", programs, [runtime]).flat();
  if (runtime === "node") compileForNode(nodeSource);
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  const bucket = await startS3Server("MinIO", folder);
  let cluster: Cluster | undefined;
  try {
    const credentials = await Credentials.create(folder);
    cluster = await startCluster({ ...securedWithArchive(folder, credentials, bucket), program });
    await using load = await startLoad(cluster.urls, credentials, answers);
    const peaks = await watch(cluster.nodes, bucket, minutes);
    await load.finish();
    judge(peaks);
  } finally {
    for (const { id, isUp, output } of cluster?.nodes ?? [])
      if (!isUp) console.log(`soak: ${id} has ended:\n${output.slice(-logShownBytes)}`);
    await cluster?.close();
    await bucket.stop();
    removeCompiled();
    fs.rmSync(folder, { recursive: true });
  }
}

function securedWithArchive(folder: string, { authority, keySet }: Credentials, bucket: S3Server): ClusterOptions {
  const args = [
    ...pushArgs(folder),
    ...["--jwt-keys", keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience],
    ...["--archive", bucket.place, "--archive-cache-bytes", "16MiB", "--archive-sweep-interval", "20s"],
    ...["--journal-file-bytes", "4MiB", "--segment-max-bytes", "1MiB"],
  ];
  const env = { ...process.env, ...bucket.environment };
  const nodes = ["eu", "us", "asia"].map((id) => ({ id, region: id }));
  return { nodes, tls: authority, folder, args, processOptions: () => ({ env }) };
}

/** Prints the nodes' warnings, and the peaks of each minute. Returns those peaks. */
async function watch(nodes: ClusterNode[], bucket: S3Server, minutes: number): Promise<Sample[]> {
  const store = openStore(bucket.place, { usedBy: "command", environment: bucket.environment });
  const printed = new Set<string>();
  const pids = [process.pid, bucket.process.pid, ...nodes.map(({ pid }) => pid)];
  const allCpuS = () => pids.reduce((sum, pid) => sum + cpuS(pid), 0);
  const peaks: Sample[] = [];
  for (let minute = 1, cpuBeforeS = allCpuS(); minute <= minutes; minute++, cpuBeforeS = allCpuS()) {
    const samples: Sample[] = [];
    while (samples.length < samplesPerMinute) {
      await sleep(60_000 / samplesPerMinute);
      for (const { id, process: server } of nodes) {
        // The first and the last line may be incomplete.
        for (const line of server.output().split("\n").slice(1, -1)) {
          if (/^(\{"level":30,|live )/.test(line) || printed.has(line)) continue;
          printed.add(line);
          console.log(`soak: ${id} logs: ${line}`);
        }
        if (server.ending !== undefined) throw new Error(`The node ${id} has ended with ${server.ending}`);
      }
      const bucketSizes = (await store.list("")).map(({ bytes }) => bytes);
      samples.push({ ...sampleNodes(nodes), "bucket MB": [megabytes(bucketSizes)] });
    }
    const cores = ((allCpuS() - cpuBeforeS) / 60).toFixed(2);
    const peak = combine(samples, (values) => Math.max(...values));
    peaks.push(peak);
    const figures = resources.map((name) => `${name} ${format(peak[name])}`);
    console.log(`soak: minute ${minute}: ${figures.join("; ")}; ${cores} cores`);
  }
  store.close();
  return peaks;
}

function sampleNodes(nodes: readonly ClusterNode[]): Omit<Sample, "bucket MB"> {
  const sizes = nodes.map(({ data }) => fileSizes(data));
  const meta = nodes.map(({ data }) => megabytes(fileSizes(path.join(data, "groups", "0"))));
  return {
    "resident MB": nodes.map(({ pid }) => residentBytes(pid) / 1e6),
    "heap MB": nodes.map((node) => lastReport(node, "heap") / 1e6),
    objects: nodes.map((node) => lastReport(node, "objects")),
    handles: nodes.map(({ pid }) => fs.readdirSync(`/proc/${pid}/fd`).length),
    "disk MB": meta.map((metaMegabytes, at) => megabytes(sizes[at] ?? []) - metaMegabytes),
    "_meta MB": meta,
    files: sizes.map((files) => files.length),
  };
}

/** 0 before the node's first report. */
function lastReport(node: ClusterNode, figure: "heap" | "objects"): number {
  return Number(
    node.process
      .output()
      .match(new RegExp(`(?<=^live ${figure}: )\\d+`, "gm"))
      ?.at(-1) ?? 0,
  );
}

function megabytes(sizes: readonly number[]): number {
  return sizes.reduce((sum, bytes) => sum + bytes, 0) / 1e6;
}

/** Includes folders, which could be left behind too. Skips those that the node deletes meanwhile. */
function fileSizes(file: string): number[] {
  try {
    const stats = fs.statSync(file);
    const names = stats.isDirectory() ? fs.readdirSync(file) : [];
    return [stats.size, ...names.flatMap((name) => fileSizes(path.join(file, name)))];
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return [];
    throw error;
  }
}

/** Reduces the values of each resource of each node to one. */
function combine(samples: readonly Sample[], reduce: (values: number[]) => number): Sample {
  const combined = { ...present(samples[0], "there is a sample") };
  for (const name of resources)
    combined[name] = combined[name].map((_, at) => reduce(samples.flatMap((sample) => sample[name][at] ?? [])));
  return combined;
}

/** Compares the first third of the minutes after the warm-up with the last third. */
function judge(peaks: readonly Sample[]): void {
  const median = (values: number[]) => present(values.sort((a, b) => a - b)[values.length >> 1], "there is a sample");
  console.log("soak: medians of the first and the last third of the minutes after the warm-up:");
  const grown = resources.filter((name) => {
    const warm = peaks.slice(name === "objects" ? objectsWarmUpMinutes : warmUpMinutes);
    if (warm.length < 2) {
      console.log(`soak: ${name}:`.padEnd(20), "not compared, because the run is too short");
      return false;
    }
    const minutes = Math.ceil(warm.length / 3);
    const before = combine(warm.slice(0, minutes), median)[name];
    const after = combine(warm.slice(-minutes), median)[name];
    // Compare the highest nodes, because the leader's work can move to another node.
    const limit = name === "_meta MB" ? metaMaxMegabytes : growthMax[name] * Math.max(...before);
    console.log(`soak: ${name}:`.padEnd(20), `${format(before)} to ${format(after)} (limit: ${format([limit])})`);
    return Math.max(...after) > limit;
  });
  if (grown.length > 0) throw new Error(`These have grown: ${grown.join(", ")}`);
  console.log("soak: all are flat");
}

function format(values: readonly number[]): string {
  return values.map((value) => Number(value.toFixed(1))).join(" ");
}
