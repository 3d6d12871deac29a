/**
 * Measures what idle streams cost. The same measurements run twice: on nodes that have only 100 busy streams, and on
 * nodes that also have the idle ones. Both begin with a clean start, after which every group is dormant.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { present } from "../../src/base/assert.ts";
import { formatCount } from "../../src/base/units.ts";
import { overview } from "../../src/cli/cluster/ask-nodes.ts";
import { pagesOf, withClient } from "../../src/cli/common/connection.ts";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { namesMax } from "../../src/cluster/diagnosis/overview.ts";
import { defaultLimits } from "../../src/model/limits.ts";
import { StreamState } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { type ClusterOptions, startCluster } from "../../test/support/cluster.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { chosen } from "../chosen.ts";
import { measure, percentiles } from "../cluster/load.ts";
import { host, oneNode, threeNodes } from "../cluster/setups.ts";
import { cpuS, residentBytes } from "../cluster/usage.ts";
import { appendAsClientDuring, appendDuring, appendOf, busyNames, fill, idleName, withSender } from "./idle-load.ts";

export interface IdleOptions {
  readonly idle: number;
  /** Length of each load. An idle node is observed six times as long, which by default includes a sweep. */
  readonly seconds: number;
  readonly servers: readonly string[] | undefined;
  /** The folder for the nodes without idle streams. */
  readonly scratch: string;
  /** The folder for the nodes with idle streams. It may be from an earlier run. */
  readonly data: string;
  readonly say: (what: string, figures: string) => void;
}

interface Setup {
  readonly name: string;
  readonly options: ClusterOptions & { readonly nodes: readonly string[] };
}

interface Run extends Pick<IdleOptions, "idle" | "seconds" | "say"> {
  readonly nodes: readonly ClusterNode[];
  /** More than a file of the journal holds. */
  readonly bulkBytes: number;
  /** Undefined while the baseline itself is measured. */
  readonly baseline: Baseline | undefined;
}

interface Baseline {
  /** The mean of the nodes. */
  readonly residentBytes: number;
  readonly appendsPerS: number;
}

const setups: Record<string, Setup> = {
  standalone: { name: "standalone", options: oneNode },
  "three-nodes": { name: "three nodes", options: threeNodes },
};

const busyAppends = busyNames.map((name) => appendOf(name));
const bulkName = "bulk";
/** Fits into one frame of HTTP/2. */
const bulkRecordBytes = 16_000;
const bulksInFlight = 8;
const bulkMinBytes = 80 << 20;
const bulkBytesPerStream = 2 << 10;
const dormantAppendsMax = 200;
const dormantPauseMs = 5;
/** The file exists while a folder is full, and its nodes were stopped cleanly. */
const stoppedName = "stopped";

/** @throws {Error} after all measurements, if an append failed during a rolling restart. */
export async function benchIdle({ idle, seconds, servers, scratch, data, say }: IdleOptions): Promise<void> {
  const args = ["--streams-max", `${Math.max(idle + busyNames.length + 1, defaultLimits.streamsMax)}`];
  const bulkBytes = Math.max(bulkMinBytes, idle * bulkBytesPerStream);
  const failures: string[] = [];
  for (const { name, options } of chosen("servers", setups, servers)) {
    let baseline: Baseline | undefined;
    for (const count of [0, idle]) {
      const folder = path.join(count === 0 ? scratch : data, `${name.replace(" ", "-")}-${count}`);
      const sayHere: Run["say"] = (what, figures) => say(`${name}, ${formatCount(count)} idle, ${what}`, figures);
      await prepare(folder, () => spawnOnKeptPorts({ ...options, args }, folder), { idle: count, say: sayHere });
      fs.rmSync(path.join(folder, stoppedName));
      const nodes = await spawnOnKeptPorts({ ...options, args }, folder);
      try {
        const run = { nodes, idle: count, seconds, bulkBytes, baseline, say: sayHere };
        baseline = await measureAll(run);
        if (count > 0 && nodes.length > 1) failures.push(...(await rollingRestart(run)));
        // Last, because a listing may wake every group.
        if (count > 0) await listing(run);
        await stop(nodes, folder);
      } finally {
        await Promise.all(nodes.map((node) => node.end("SIGKILL")));
      }
    }
  }
  if (failures.length > 0) throw new Error(`${failures.length} appends failed in a rolling restart: ${failures[0]}`);
}

/**
 * Doesn't wait for the nodes. Nodes that restart on a folder get their earlier ports, or they would first have to find
 * each other again.
 */
async function spawnOnKeptPorts(options: Setup["options"], folder: string): Promise<ClusterNode[]> {
  const file = path.join(folder, "ports");
  if (!fs.existsSync(file)) fs.writeFileSync(file, (await freePorts(host, 2 * options.nodes.length)).join(" "));
  const ports = fs.readFileSync(file, "utf8").split(" ").map(Number);
  const nodes = options.nodes.map((id, at) => ({ id, port: ports[2 * at] }));
  const cluster = await startCluster({ ...options, nodes, folder, start: 0 });
  for (const node of cluster.nodes) node.start();
  return cluster.nodes;
}

/** Leaves a full folder whose nodes were stopped cleanly. Continues an interrupted run. */
async function prepare(
  folder: string,
  spawn: () => Promise<ClusterNode[]>,
  { idle, say }: Pick<Run, "idle" | "say">,
): Promise<void> {
  if (fs.existsSync(path.join(folder, stoppedName))) return;
  fs.mkdirSync(folder, { recursive: true });
  const nodes = await spawn();
  try {
    await allReady(nodes);
    const fillMs = await timeOf(() =>
      fill(nodes, idle, (created, perS) => say(`${formatCount(created)} created`, `${perS.toFixed(0)} a second`)),
    );
    const stopMs = await timeOf(() => stop(nodes, folder));
    if (idle > 0) say("filling", `${inS(fillMs)}, and ${inS(stopMs)} to stop`);
  } finally {
    await Promise.all(nodes.map((node) => node.end("SIGKILL")));
  }
}

async function stop(nodes: readonly ClusterNode[], folder: string): Promise<void> {
  await Promise.all(nodes.map((node) => node.end("SIGTERM")));
  fs.writeFileSync(path.join(folder, stoppedName), "");
}

/** The nodes must just have been spawned. */
async function measureAll(run: Run): Promise<Baseline> {
  await cleanStart(run);
  const residentBytes = await atRest(run);
  await observers(run);
  if (run.idle > 0) await dormantAppends(run);
  const appendsPerS = await busyRate(run);
  await longestPause(run);
  await crash(run);
  return { residentBytes, appendsPerS };
}

async function cleanStart({ nodes, say }: Run): Promise<void> {
  const [appendMs, readyMs] = await Promise.all([
    timeOf(() => withSender(nodes, (sender) => sender.insist(busyAppend(0)))),
    timeOf(() => allReady(nodes)),
  ]);
  say("first append after a clean start", `${inS(appendMs)} (goal: 25 s); all ready after ${inS(readyMs)}`);
}

/** Returns the mean memory of the nodes. */
async function atRest(run: Run): Promise<number> {
  const { nodes, idle, seconds, say } = run;
  await sleep(500 * seconds);
  const observedS = idle === 0 ? seconds : 6 * seconds;
  const before = nodes.map((node) => cpuS(node.pid));
  await sleep(1000 * observedS);
  const percents = nodes.map((node, i) => ((100 * (cpuS(node.pid) - (before[i] ?? 0))) / observedS).toFixed(1));
  say("CPU of an idle node", `${percents.join(", ")} % of a core over ${observedS} s (goal: 10 %)`);
  return memory(run, "memory");
}

function memory({ nodes, idle, baseline, say }: Run, what: string): number {
  const bytes = nodes.reduce((sum, node) => sum + residentBytes(node.pid), 0) / nodes.length;
  const eachKiB = baseline && ((bytes - baseline.residentBytes) / idle / 1024).toFixed(1);
  const each = eachKiB === undefined ? "" : `, ${eachKiB} KiB for each idle stream (goal: 12 KiB)`;
  say(what, `${(bytes / 2 ** 20).toFixed(0)} MiB a node${each}`);
  return bytes;
}

async function observers({ nodes, say }: Run): Promise<void> {
  const url = urlOf(nodes);
  const scrape = async () => {
    const response = await fetch(`${url}/metrics`);
    const text = await response.text();
    if (!response.ok) throw new Error(`The scrape of ${url} failed: ${text}`);
  };
  const status = () => withClient(url, async ({ cluster }) => overview(await cluster.getServers({ namesMax })));
  for (const [what, ask] of Object.entries({ scrape, "cluster status": status })) {
    const times: number[] = [];
    while (times.length < 5) times.push(await timeOf(ask));
    say(what, `p50 ${inMs(percentiles(times).p50Ms)}, at most ${inMs(Math.max(...times))}`);
  }
}

async function dormantAppends({ nodes, idle, say }: Run): Promise<void> {
  const count = Math.min(dormantAppendsMax, idle);
  const times: number[] = [];
  await withSender(nodes, async (sender) => {
    // Opens the connections, and lets the nodes compile the code.
    for (const append of busyAppends) await sender.insist(append);
    while (times.length < count) {
      const append = appendOf(idleName(Math.floor((times.length * idle) / count)));
      times.push(await timeOf(() => sender.insist(append)));
      await sleep(dormantPauseMs);
    }
  });
  const { p50Ms, p99Ms } = percentiles(times);
  say("append to a dormant stream", `p50 ${inMs(p50Ms)}, p99 ${inMs(p99Ms)} of ${count} (goal: 20 ms)`);
}

async function busyRate({ nodes, seconds, baseline, say }: Run): Promise<number> {
  const { perS, p99Ms } = await withSender(nodes, (sender) =>
    measure(busyNames.length, (busy) => sender.insist(busyAppend(busy)), {
      warmMs: 300 * seconds,
      measuredMs: 1000 * seconds,
    }),
  );
  const ratio = baseline && `; ${(perS / baseline.appendsPerS).toFixed(2)} of the rate without idle ones (goal: 0.9)`;
  say("rate of the busy streams", `${formatCount(Math.round(perS))} a second, p99 ${inMs(p99Ms)}${ratio ?? ""}`);
  return perS;
}

/** Each file of the journal begins with a snapshot of all logs. A bulk load makes the nodes begin a file. */
async function longestPause({ nodes, bulkBytes, say }: Run): Promise<void> {
  const bulk = appendOf(bulkName, { bytes: bulkRecordBytes });
  const { longestMs } = await withSender(nodes, (sender) => {
    let leftBytes = bulkBytes;
    const work = async () => {
      for (; leftBytes > 0; leftBytes -= bulkRecordBytes) await sender.insist(bulk);
    };
    const load = async () => void (await Promise.all(Array.from({ length: bulksInFlight }, work)));
    return appendDuring((busy) => sender.insist(busyAppend(busy)), load);
  });
  await withClient(urlOf(nodes), ({ streams }) => streams.deleteStream({ name: bulkName }));
  say("longest pause of appends", `${inS(longestMs)} (goal: 0.5 s), beside ${bulkBytes >> 20} MiB of large appends`);
}

/** Kills the node that leads the most streams, and starts it again. */
async function crash({ nodes, say }: Run): Promise<void> {
  const { servers } = await withClient(urlOf(nodes), ({ cluster }) => cluster.getServers({}));
  const [busiest] = servers.toSorted((a, b) => Number(b.leads - a.leads));
  const killed = present(nodes.find(({ id }) => id === busiest?.id) ?? nodes[0], "there is a node");
  const others = nodes.filter((node) => node !== killed);
  await killed.end("SIGKILL");
  if (others.length > 0) {
    const times = await withSender(others, (sender) =>
      Promise.all(busyAppends.map((append) => timeOf(() => sender.insist(append)))),
    );
    say("first append after a failover", `${inS(Math.max(...times))} for the last busy stream (goal: 2 s)`);
  }
  killed.start();
  say("start after kill -9", `ready after ${inS(await timeOf(() => killed.ready()))}`);
}

/** Returns the errors of the appends that failed. */
async function rollingRestart({ nodes, seconds, say }: Run): Promise<readonly string[]> {
  const times: number[] = [];
  const { succeeded, failures, longestMs } = await appendAsClientDuring(nodes, async () => {
    for (const node of nodes) {
      await sleep(100 * seconds);
      const sinceMs = performance.now();
      await node.end("SIGTERM");
      node.start();
      await node.ready();
      times.push(performance.now() - sinceMs);
    }
    await sleep(100 * seconds);
  });
  const appends = `${failures.length} of ${formatCount(succeeded + failures.length)} appends failed (goal: 0)`;
  say("rolling restart", `${appends}, the longest took ${inS(longestMs)}; nodes: ${times.map(inS).join(", ")}`);
  return failures;
}

/** Stops early if the listing is slow, and estimates the rest. */
async function listing(run: Run): Promise<void> {
  const { nodes, idle, seconds, say } = run;
  let [listed, unavailable] = [0, 0];
  const listMs = await timeOf(() =>
    withClient(urlOf(nodes), async ({ streams }) => {
      const endMs = performance.now() + 2000 * seconds;
      const requestPage = (pageToken: string) => streams.listStreams({ prefix: "idle/", pageSize: 1_000, pageToken });
      for await (const page of pagesOf(requestPage)) {
        listed += page.streams.length;
        unavailable += page.streams.filter(({ state }) => state === StreamState.UNAVAILABLE).length;
        if (performance.now() > endMs) break;
      }
    }),
  );
  const rest = listed < idle ? `, so about ${inS((listMs * idle) / listed)} for all` : "";
  say("first listing", `${formatCount(listed)} streams in ${inS(listMs)}${rest}; ${unavailable} unavailable`);
  memory(run, "memory after the listing");
}

function busyAppend(busy: number): Uint8Array {
  return present(busyAppends[busy], "the stream is busy");
}

function urlOf(nodes: readonly ClusterNode[]): string {
  return present(nodes[0], "there is a node").url;
}

async function allReady(nodes: readonly ClusterNode[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.ready()));
}

async function timeOf(work: () => Promise<unknown>): Promise<number> {
  const sinceMs = performance.now();
  await work();
  return performance.now() - sinceMs;
}

function inS(ms: number): string {
  return `${(ms / 1000).toFixed(2)} s`;
}

function inMs(ms: number): string {
  return `${ms.toFixed(1)} ms`;
}
