/**
 * Measures what idle streams cost. Each part begins with a clean start of nodes without settings, so the parts can run
 * in any order, and in separate runs.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { present } from "../../src/base/assert.ts";
import { formatCount } from "../../src/base/units.ts";
import { overview } from "../../src/cli/cluster/ask-nodes.ts";
import { pagesOf, withClient } from "../../src/cli/common/connection.ts";
import { namesMax } from "../../src/cluster/diagnosis/overview.ts";
import { StreamState } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { metricAt } from "../../test/cluster/support/dormancy.ts";
import { peakBytes } from "../../test/overload/support/memory-limit.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { replacementOf, useManyStreams } from "../../test/support/many-streams.ts";
import { ServerProcess } from "../../test/support/node-process.ts";
import { chosen } from "../chosen.ts";
import { type Figures, measure, percentiles } from "../cluster/load.ts";
import { oneNode, threeNodes } from "../cluster/setups.ts";
import { cpuS, residentBytes } from "../cluster/usage.ts";
import { median } from "../peers/report.ts";
import {
  appendAsClientDuring,
  appendDuring,
  appendOf,
  busyNames,
  checkSample,
  createBusy,
  createIdle,
  unsampledNames,
  userPrefix,
  withSender,
} from "./idle-load.ts";
import { KeptNodes } from "./kept-nodes.ts";

export interface IdleOptions {
  /** The size of the cluster, including the streams that the loads need. */
  readonly streams: number;
  /** Length of each load. An idle node is observed six times as long, which by default includes each periodic pass. */
  readonly seconds: number;
  readonly servers: readonly string[] | undefined;
  readonly loads: readonly string[] | undefined;
  readonly memoryBytes: number;
  /** The folder for the nodes without idle streams. */
  readonly scratch: string;
  /** The folder for the nodes with idle streams. It may be from an earlier run, also a smaller one. */
  readonly data: string;
  readonly say: (what: string, figures: string) => void;
}

interface Run extends Pick<IdleOptions, "seconds" | "memoryBytes" | "say"> {
  readonly idle: number;
  readonly full: KeptNodes;
  /** Has only the busy streams. */
  readonly empty: KeptNodes;
}

type Nodes = readonly ClusterNode[];

const setups = {
  "three-nodes": { name: "three-nodes", setup: threeNodes },
  standalone: { name: "standalone", setup: oneNode },
};
const parts: Record<string, (run: Run) => Promise<void>> = {
  fill: async () => {},
  start: cleanStart,
  rest: atRest,
  observers,
  first: firstUses,
  busy: busyRate,
  pause: longestPause,
  kill,
  rolling: rollingRestart,
  listing,
  mirror,
  replace,
  backup,
  restore,
};

const busyAppends = busyNames.map((name) => appendOf(name));
/** These limits would only slow the filling down. */
const fillArgs = ["--stream-creations-max-per-s", "none", "--overload-delay-ms", "none"];
/** An interrupted filling repeats at most this many creations. */
const fillStepStreams = 10_000;
const bulkName = "bulk";
/** Fits into one frame of HTTP/2. */
const bulkRecordBytes = 16_000;
const bulksInFlight = 8;
/** More than a file of the journal holds. */
const bulkBytes = 80 << 20;
const firstUsesMax = 300;
const firstUsePauseMs = 5;
const busyRounds = 5;
const lagSamples = 20;
const mirrorPollMs = 100;
const replacedPollMs = 2_000;
const progressEveryMs = 30_000;

export async function benchIdle(options: IdleOptions): Promise<void> {
  const { streams, servers = ["three-nodes"], memoryBytes } = options;
  const idle = streams - [...busyNames, bulkName].length;
  if (idle < busyNames.length) throw new Error(`--idle ${streams} is too small, because it includes the busy streams`);
  const wanted = chosen("loads", parts, options.loads);
  for (const { name, setup } of chosen("servers", setups, servers)) {
    const full = new KeptNodes(path.join(options.data, name), setup, memoryBytes);
    const empty = new KeptNodes(path.join(options.scratch, `${name}-empty`), setup, memoryBytes);
    const say: Run["say"] = (what, figures) => options.say(`${name}, ${formatCount(streams)}, ${what}`, figures);
    const run = { ...options, idle, full, empty, say };
    if (full.progress.replacingMs !== undefined) {
      await replace(run);
      if (wanted.includes(replace)) wanted.splice(wanted.indexOf(replace), 1);
    }
    await fill(run);
    for (const part of wanted) await part(run);
  }
}

/** Leaves a full folder whose nodes were stopped cleanly. */
async function fill(run: Run): Promise<void> {
  const { full, idle, say } = run;
  const { idle: before = 0, isStoppedCleanly } = full.progress;
  if (before > idle) throw new Error(`${full.folder} has ${before} idle streams already. Choose another --data`);
  if (before === idle && isStoppedCleanly) return;
  let filledAtMs = 0;
  await full.ready(async (nodes) => {
    await createBusy(nodes);
    for (let first = before; first < idle; first += fillStepStreams) {
      const end = Math.min(first + fillStepStreams, idle);
      const cpuBeforeS = cpuOf(nodes);
      const eachMs = (await timeOf(() => createIdle(nodes, first, end))) / (end - first);
      const cpuMs = (1000 * (cpuOf(nodes) - cpuBeforeS)) / (end - first);
      full.save({ idle: end });
      say(
        `${formatCount(end)} created`,
        `${inMs(eachMs, 2)} each, ${inMs(cpuMs, 2)} of the nodes' CPU; ${memoryOf(nodes)}`,
      );
    }
    sayMemory(run, nodes, "while filling");
    filledAtMs = performance.now();
  }, fillArgs);
  say("stop after filling", inS(performance.now() - filledAtMs));
}

async function cleanStart(run: Run): Promise<void> {
  await run.full.spawned(async (nodes) => {
    const [appendMs, readyMs] = await Promise.all([
      timeOf(() => withSender(nodes, (sender) => sender.insist(busyAppend(0)))),
      timeOf(() => Promise.all(nodes.map((node) => node.ready()))),
    ]);
    const cpu = `${(cpuOf(nodes) / nodes.length).toFixed(1)} s of CPU a node`;
    run.say("clean start", `all ready after ${inS(readyMs)} (goal: 10 s), first append after ${inS(appendMs)}; ${cpu}`);
    sayMemory(run, nodes, "after the start");
  });
}

/** Runs the nodes with and without idle streams at once, so that changes in the machine's speed affect both. */
async function beside({ full, empty }: Run, work: (full: Nodes, empty: Nodes) => Promise<void>): Promise<void> {
  if (empty.progress.idle === undefined) {
    await empty.ready(async (nodes) => {
      await createBusy(nodes);
      // Otherwise the busy streams would cost heartbeats at rest only here.
      if (nodes.length > 1) await useManyStreams(nodes.map(({ url }) => url));
    }, fillArgs);
    empty.save({ idle: 0 });
  }
  await full.ready((fullNodes) => empty.ready((emptyNodes) => work(fullNodes, emptyNodes)));
}

async function atRest(run: Run): Promise<void> {
  await beside(run, async (full, empty) => {
    await sleep(1000 * run.seconds);
    const observedS = 6 * run.seconds;
    const percentOf = async (nodes: Nodes) => {
      const beforeS = cpuOf(nodes);
      await sleep(1000 * observedS);
      return (100 * (cpuOf(nodes) - beforeS)) / nodes.length / observedS;
    };
    const [percent, emptyPercent] = await Promise.all([percentOf(full), percentOf(empty)]);
    const beyond = `${(percent - emptyPercent).toFixed(1)} % of a core beyond an empty node's ${emptyPercent.toFixed(1)} %`;
    run.say("idle CPU", `${beyond}, over ${observedS} s (goal: 1 %)`);
    sayMemory(run, full, "at rest");
    run.say("memory of an empty node", memoryOf(empty));
  });
}

async function observers(run: Run): Promise<void> {
  await run.full.ready((nodes) =>
    withClient(urlOf(nodes), async ({ cluster, streams }) => {
      const asks = {
        "cluster status": async () => overview(await cluster.getServers({ namesMax })),
        scrape: () => metricAt(firstOf(nodes), "tailrace_streams"),
        "one user's listing": (at: number) =>
          streams.listStreams({ prefix: userPrefix(Math.floor(run.idle / (at + 2))) }),
        "the console's first page": () => streams.listStreams({ fold: true, pageSize: 100 }),
        "the console's page of users": () => streams.listStreams({ prefix: "users/", fold: true, pageSize: 100 }),
      };
      for (const [what, ask] of Object.entries(asks)) {
        const times: number[] = [];
        while (times.length < 5) times.push(await timeOf(() => ask(times.length)));
        run.say(what, `p50 ${inMs(median(times))}, at most ${inMs(Math.max(...times))} (goal: 500 ms)`);
      }
    }),
  );
}

async function firstUses({ full, idle, seconds, say }: Run): Promise<void> {
  await full.ready((nodes) =>
    withSender(nodes, (sender) =>
      withClient(urlOf(nodes), async ({ log }) => {
        const uses = [
          { what: "read", goalMs: 20, use: (stream: string) => log.read({ stream, maxRecords: 3 }) },
          { what: "append", goalMs: 60, use: (stream: string) => sender.insist(appendOf(stream)) },
        ];
        // Opens the connections, and lets the nodes compile the code.
        for (const { use } of uses.toReversed()) for (const name of busyNames) await use(name);
        await sleep(500 * seconds);
        const names = unsampledNames(idle, uses.length * firstUsesMax);
        for (const [at, { what, goalMs, use }] of uses.entries()) {
          const times: number[] = [];
          for (const name of names.filter((_, number) => number % uses.length === at)) {
            times.push(await timeOf(() => use(name)));
            await sleep(firstUsePauseMs);
          }
          const { p50Ms, p99Ms } = percentiles(times);
          const figures = `p50 ${inMs(p50Ms)}, p99 ${inMs(p99Ms)} of ${times.length} (goal: ${goalMs} ms)`;
          say(`first ${what} of an idle stream`, figures);
        }
      }),
    ),
  );
}

async function busyRate(run: Run): Promise<void> {
  const measuredMs = (1000 * run.seconds) / busyRounds;
  const load = (nodes: Nodes, warmMs: number) =>
    withSender(nodes, (sender) =>
      measure(busyNames.length, (busy) => sender.insist(busyAppend(busy)), { warmMs, measuredMs }),
    );
  await beside(run, async (full, empty) => {
    const rounds: { full: Figures; empty: Figures }[] = [];
    for (let warmMs = 1000 * run.seconds; rounds.length < busyRounds; warmMs = measuredMs / 4)
      rounds.push({ full: await load(full, warmMs), empty: await load(empty, warmMs) });
    const own = (figure: keyof Figures) => median(rounds.map(({ full }) => full[figure]));
    const ratio = (figure: keyof Figures) =>
      `${median(rounds.map(({ full, empty }) => full[figure] / empty[figure])).toFixed(2)} of an empty cluster's`;
    run.say("busy streams' rate", `${formatCount(Math.round(own("perS")))} a second, ${ratio("perS")} (goal: 0.9)`);
    run.say("busy streams' p99", `${inMs(own("p99Ms"))}, ${ratio("p99Ms")} (goal: 1.5)`);
    sayMemory(run, full, "with busy streams");
  });
}

/** Each file of the journal begins with a snapshot. A bulk load makes the nodes begin a file. */
async function longestPause({ full, say }: Run): Promise<void> {
  const bulk = appendOf(bulkName, bulkRecordBytes);
  await full.ready(async (nodes) => {
    const { longestMs } = await withSender(nodes, async (sender) => {
      await Promise.all([bulk, ...busyAppends].map((append) => sender.insist(append)));
      let leftBytes = bulkBytes;
      const work = async () => {
        for (; leftBytes > 0; leftBytes -= bulkRecordBytes) await sender.insist(bulk);
      };
      const load = async () => void (await Promise.all(Array.from({ length: bulksInFlight }, work)));
      return await appendDuring((busy) => sender.insist(busyAppend(busy)), load);
    });
    await withClient(urlOf(nodes), ({ streams }) => streams.deleteStream({ name: bulkName }));
    say("longest pause of appends", `${inS(longestMs)} (goal: 0.5 s), beside ${bulkBytes >> 20} MiB of large appends`);
  });
}

/** Loads the busy streams, kills the node that leads the most, and starts it again. */
async function kill(run: Run): Promise<void> {
  const { full, seconds, say } = run;
  await full.ready(async (nodes) => {
    const load = () => sleep(300 * seconds);
    await withSender(nodes, (sender) => appendDuring((busy) => sender.insist(busyAppend(busy)), load));
    const { servers } = await withClient(urlOf(nodes), ({ cluster }) => cluster.getServers({}));
    const [busiest] = servers.toSorted((a, b) => Number(b.leads - a.leads));
    const killed = nodes.find(({ id }) => id === busiest?.id) ?? firstOf(nodes);
    const others = nodes.filter((node) => node !== killed);
    await killed.end("SIGKILL");
    if (others.length > 0) {
      const lastMs = await withSender(others, (sender) =>
        timeOf(() => Promise.all(busyAppends.map((append) => sender.insist(append)))),
      );
      say("first append after a failover", `${inS(lastMs)} for the last busy stream (goal: 2 s)`);
    }
    killed.start();
    say("start after kill -9", `ready after ${inS(await timeOf(() => killed.ready()))} (goal: 10 s)`);
    await saySample(run, killed, "kill");
    sayMemory(run, nodes, "after the kill and the sample");
  });
}

/** @throws {Error} if an append fails. */
async function rollingRestart({ full, seconds, say }: Run): Promise<void> {
  if (full.setup.nodes.length === 1) return;
  const times: number[] = [];
  const { succeeded, failures, longestMs } = await full.ready((nodes) =>
    appendAsClientDuring(nodes, async () => {
      for (const node of nodes) {
        await sleep(100 * seconds);
        times.push(await timeOf(() => node.restart()));
      }
      await sleep(100 * seconds);
    }),
  );
  const appends = `${failures.length} of ${formatCount(succeeded + failures.length)} appends failed (goal: 0)`;
  say("rolling restart", `${appends}, the longest took ${inS(longestMs)}; nodes: ${times.map(inS).join(", ")}`);
  if (failures.length > 0) throw new Error(`An append failed in a rolling restart: ${failures[0]}`);
}

/** Stops early if the listing is slow, and estimates the rest. */
async function listing(run: Run): Promise<void> {
  const { full, idle, seconds, say } = run;
  await full.ready(async (nodes) => {
    let [listed, unavailable] = [0, 0];
    const listMs = await timeOf(() =>
      withClient(urlOf(nodes), async ({ streams }) => {
        const endMs = performance.now() + 2000 * seconds;
        const page = (pageToken: string) => streams.listStreams({ prefix: "users/", pageSize: 1_000, pageToken });
        for await (const { streams } of pagesOf(page)) {
          listed += streams.length;
          unavailable += streams.filter(({ state }) => state === StreamState.UNAVAILABLE).length;
          if (performance.now() > endMs) break;
        }
      }),
    );
    const rest = listed < idle ? `, so about ${inS((listMs * idle) / listed)} for all` : "";
    say("listing all", `${formatCount(listed)} streams in ${inS(listMs)}${rest}; ${unavailable} unavailable`);
    sayMemory(run, nodes, "after the listing");
  });
}

/** Follows the idle streams into a second cluster. If an earlier run has left one, this measures a restart of the command. */
async function mirror(run: Run): Promise<void> {
  const { full, idle, seconds, say } = run;
  const copies = new KeptNodes(path.join(full.folder, "mirror"), full.setup, run.memoryBytes);
  const what = copies.progress.ports ? "mirror's restart" : "mirror's first copy";
  const measureOn = async (source: Nodes, target: Nodes) => {
    const args = ["copy", "users/*", "--follow", "--from", urlOf(source), "--server", urlOf(target)];
    const follower = new ServerProcess([...full.setup.program, ...args]);
    /** Describes the time and the CPU of all processes during `work`. */
    const costOf = async (work: () => Promise<unknown>) => {
      const usage = () => [cpuOf(source), cpuOf(target), cpuS(follower.pid)];
      const [before, ms] = [usage(), await timeOf(work)];
      const shares = usage().map((usedS, at) => ((1e5 * (usedS - (before[at] ?? 0))) / ms).toFixed(0));
      return `${inS(ms)}; source, target and command used ${shares.join(", ")} % of a core`;
    };
    try {
      say(what, await costOf(() => untilMirrored(follower, idle, (line) => say("mirroring", line))));
      await sleep(3000 * seconds);
      say("mirror at rest", await costOf(() => sleep(6000 * seconds)));
      const lagOf = async (name: string, at: number) => {
        await sleep(200 * seconds * at);
        return await mirrorLagMs(name, source, target);
      };
      const lags = await Promise.all(unsampledNames(idle, lagSamples).map(lagOf));
      say("mirror's lag", `p50 ${inS(median(lags))}, at most ${inS(Math.max(...lags))}`);
      say("memory of the command", `${inMiB(residentBytes(follower.pid))}, peak ${inMiB(peakBytes(follower.pid))}`);
    } finally {
      await follower.end("SIGTERM");
    }
    sayMemory(run, [...source, ...target], "with a mirror");
    await saySample(run, firstOf(target), "mirror");
  };
  await full.ready((source) => copies.ready((target) => measureOn(source, target), fillArgs));
}

async function untilMirrored(follower: ServerProcess, idle: number, report: (line: string) => void): Promise<void> {
  const complete = `: ${formatCount(idle)} of ${formatCount(idle)} streams up to date\n`;
  for (let reportedAtMs = performance.now(); !follower.output().includes(complete); await sleep(mirrorPollMs)) {
    if (follower.ending !== undefined) throw new Error(`The copy ended with ${follower.ending}:\n${follower.output()}`);
    if (performance.now() < reportedAtMs + progressEveryMs) continue;
    reportedAtMs = performance.now();
    report(follower.output().trimEnd().split("\n").at(-1) ?? "");
  }
}

/** From the acknowledgement of an append until the copy has the record. */
async function mirrorLagMs(stream: string, source: Nodes, target: Nodes): Promise<number> {
  const records = [{ value: new Uint8Array(1) }];
  const { nextOffset = 0n } = await withClient(urlOf(source), ({ log }) => log.append({ stream, records }));
  return await withClient(urlOf(target), ({ streams }) =>
    timeOf(async () => {
      while (((await streams.getStream({ name: stream })).stream?.highWatermark ?? 0n) < nextOffset)
        await sleep(mirrorPollMs);
    }),
  );
}

/** Wipes the last node, unless an interrupted run has, and waits until it votes in all streams again. */
async function replace(run: Run): Promise<void> {
  const { full, say } = run;
  if (full.setup.nodes.length === 1) return;
  const { idle = 0, replacingMs } = full.progress;
  if (replacingMs === undefined) {
    full.save({ replacingMs: 0 });
    fs.rmSync(path.join(full.folder, present(full.setup.nodes.at(-1), "there is a node")), { recursive: true });
  }
  await full.spawned(async (nodes) => {
    const sinceMs = performance.now() - (replacingMs ?? 0);
    const wiped = present(nodes.at(-1), "there is a node");
    await withSender(nodes.slice(0, -1), (sender) => sender.insist(busyAppend(0)));
    const isOver = () =>
      untilReplaced(nodes, wiped, idle, (left) => {
        full.save({ replacingMs: performance.now() - sinceMs });
        say(`replacing for ${inS(performance.now() - sinceMs)}`, `${left}; ${memoryOf(nodes)}`);
      });
    const { failures, longestMs } = await appendAsClientDuring(nodes, isOver, 1_000);
    full.save({ replacingMs: undefined });
    const cost =
      replacingMs === undefined ? `, ${inMs((1000 * cpuOf(nodes)) / idle, 2)} of the nodes' CPU a stream` : "";
    say("replacing a wiped node", `${inS(performance.now() - sinceMs)} (goal: 3,600 s)${cost}`);
    say("busy streams meanwhile", `${failures.length} appends failed, the longest took ${inS(longestMs)}`);
    sayMemory(run, nodes, "during the replacement");
    // Now every majority includes the new replica.
    await firstOf(nodes).end("SIGTERM");
    await saySample({ ...run, idle }, wiped, "replacement");
  });
}

async function untilReplaced(nodes: Nodes, wiped: ClusterNode, idle: number, report: (left: string) => void) {
  for (let reportedAtMs = performance.now(); ; await sleep(replacedPollMs)) {
    // `ready` rejects with the log of a node that has exited, for example for lack of memory.
    for (const node of nodes) if (!node.isUp) await node.ready();
    const { voting, queued } = await replacementOf(wiped, nodes);
    if (voting > idle + busyNames.length && queued === 0) return await wiped.ready();
    if (performance.now() < reportedAtMs + progressEveryMs) continue;
    reportedAtMs = performance.now();
    report(`${formatCount(voting)} replicas on the new disk, ${formatCount(queued)} queued`);
  }
}

/** An earlier backup in the folder makes this one incremental. */
async function backup(run: Run): Promise<void> {
  const place = path.join(run.full.folder, "backups");
  const what = fs.existsSync(place) ? "further backup" : "first backup";
  await run.full.ready(async (nodes) => {
    await command(run, what, ["backup", place, "--keep", "1", "--server", urlOf(nodes)]);
    sayMemory(run, nodes, "during the backup");
  });
}

/** Needs a backup of the present size. */
async function restore(run: Run): Promise<void> {
  const restored = new KeptNodes(path.join(run.full.folder, "restored"), oneNode, run.memoryBytes);
  const id = present(oneNode.nodes[0], "there is a node");
  const place = path.join(run.full.folder, "backups");
  await command(run, "restore", ["restore", place, path.join(restored.folder, id), "--node-id", id]);
  try {
    await restored.spawned(async (nodes) => {
      run.say("start after the restore", `ready after ${inS(await timeOf(() => firstOf(nodes).ready()))}`);
      await saySample(run, firstOf(nodes), "restore");
      sayMemory({ ...run, full: restored }, nodes, "after the restore and the sample");
    });
  } finally {
    fs.rmSync(restored.folder, { recursive: true });
  }
}

/** Runs a command of `tailrace`, without a memory limit. */
async function command({ full, say }: Run, what: string, args: readonly string[]): Promise<void> {
  const sinceMs = performance.now();
  const running = new ServerProcess([...full.setup.program, ...args]);
  let bytes = 0;
  while (running.ending === undefined) {
    if (fs.existsSync(`/proc/${running.pid}`)) bytes = peakBytes(running.pid) || bytes;
    await sleep(100);
  }
  if (running.ending !== 0) throw new Error(`The ${what} ended with ${running.ending}:\n${running.output()}`);
  say(what, `${inS(performance.now() - sinceMs)}; the command's memory peaked at ${inMiB(bytes)}`);
}

async function saySample({ idle, say }: Run, node: ClusterNode, after: string): Promise<void> {
  const sinceMs = performance.now();
  const count = formatCount(await checkSample(node, idle));
  say(`sample after the ${after}`, `${count} streams read as written, in ${inS(performance.now() - sinceMs)}`);
}

function sayMemory({ full, memoryBytes, say }: Run, nodes: Nodes, when: string): void {
  const limit = full.isLimitEnforced ? `enforced limit: ${inMiB(memoryBytes)}` : "this machine can't enforce a limit";
  say(`memory ${when}`, `${memoryOf(nodes)} (${limit})`);
}

/** Of the largest node. The peak includes the pages of the program's files. */
function memoryOf(nodes: Nodes): string {
  const most = (bytesOf: (pid: number) => number) => inMiB(Math.max(...nodes.map(({ pid }) => bytesOf(pid))));
  return `${most(residentBytes)}, peak ${most(peakBytes)}`;
}

function cpuOf(nodes: Nodes): number {
  return nodes.reduce((sum, node) => sum + cpuS(node.pid), 0);
}

function busyAppend(busy: number): Uint8Array {
  return present(busyAppends[busy], "the stream is busy");
}

function firstOf(nodes: Nodes): ClusterNode {
  return present(nodes[0], "there is a node");
}

function urlOf(nodes: Nodes): string {
  return firstOf(nodes).url;
}

async function timeOf(work: () => Promise<unknown>): Promise<number> {
  const sinceMs = performance.now();
  await work();
  return performance.now() - sinceMs;
}

function inS(ms: number): string {
  return `${(ms / 1000).toFixed(2)} s`;
}

function inMs(ms: number, digits = 1): string {
  return `${ms.toFixed(digits)} ms`;
}

function inMiB(bytes: number): string {
  return `${(bytes / 2 ** 20).toFixed(0)} MiB`;
}
