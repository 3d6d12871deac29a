/**
 * `npm run bench -- released`: compares this checkout with the released version, or with `--commit`. It alternates
 * between them on the same machine, and takes the median of several rounds. The ratios show whether this version is
 * slower.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { create, toBinary } from "@bufbuild/protobuf";
import { AppendRequestSchema, AppendStreamRequestSchema } from "../src/wire/gen/tailrace/v1/log_pb.ts";
import { startCluster } from "../test/support/cluster.ts";
import type { ClusterNode } from "../test/support/cluster-node.ts";
import { releasedCommit, unpackReleased } from "../test/support/released.ts";
import { dependenciesAt } from "../test/tools/downloads.ts";
import { chosen } from "./chosen.ts";
import { grpcMethod, grpcStreams } from "./cluster/grpc-method.ts";
import { measure } from "./cluster/load.ts";
import { oneNode, programIn, threeNodes } from "./cluster/setups.ts";
import { cpuS, residentBytes } from "./cluster/usage.ts";
import { leaderOf } from "./cluster.ts";
import type { Rounds, Subject } from "./peers/compare.ts";
import { oneAtATime, throughput } from "./peers/subjects.ts";
import { largeBytes } from "./peers/system.ts";
import { longReadBytes, tailraceAt } from "./peers/tailrace.ts";

const manyStreams = 1_000;
const startStreams = 10_000;
const unaryInFlight = 64;
const record = { value: new Uint8Array(100).fill(7) };

export interface ReleasedOptions extends Rounds {
  /** The commit to compare with. Undefined for the first release. */
  readonly commit: string | undefined;
  /** Undefined for all. */
  readonly loads: readonly string[] | undefined;
}

interface Run extends Rounds {
  readonly commit: string;
  /** The folder with that commit's files. */
  readonly sources: string;
}

const loads = { appends: compareAppends, reads: compareReads, cluster: compareClusters, start: compareStarts };

/** Prints a line for each figure. */
export async function benchReleased(parent: string, options: ReleasedOptions): Promise<void> {
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  try {
    const run = {
      ...options,
      commit: options.commit ?? releasedCommit,
      sources: path.join(folder, "released-sources"),
    };
    fs.mkdirSync(run.sources);
    await dependenciesAt(run.commit)?.install();
    unpackReleased(run.sources, run.commit);
    for (const load of chosen("loads", loads, options.loads))
      await load(fs.mkdtempSync(path.join(folder, "load-")), run);
  } finally {
    fs.rmSync(folder, { recursive: true });
  }
}

async function compareAppends(folder: string, run: Run): Promise<void> {
  const pair = await startPair(folder, run.sources);
  for (const streams of [1, manyStreams]) {
    const to = streams === 1 ? "one stream" : `${streams} streams`;
    await compare(`unary appends to ${to}`, pair, run, (node) => unary(node, streams, run));
    await compare(`streaming appends to ${to}`, pair, run, (node) => streaming(node, streams, run));
  }
  for (const node of pair) await node.end("SIGTERM");
}

/** Reads and tails of stored batches of 100 KB. */
async function compareReads(folder: string, run: Run): Promise<void> {
  const pair = await startPair(folder, run.sources);
  const batches = 1_000;
  for (const node of pair) {
    const append = await tailraceAt(node).largeAppends();
    for (let count = 0; count < batches; count += 10) await Promise.all(Array.from({ length: 10 }, append));
  }
  const megabytes = async (subject: Subject) => ({ "MB/s": await subject.run(run.seconds) });
  await compare("reads of 1 MB", pair, run, async (node) => {
    const call = await tailraceAt(node).longReads(batches);
    return await megabytes(throughput({ name: node.id, call }, longReadBytes));
  });
  await compare("tails", pair, run, async (node) => {
    const call = await tailraceAt(node).tails(batches);
    return await megabytes(oneAtATime({ name: node.id, call }, batches * largeBytes));
  });
  for (const node of pair) await node.end("SIGTERM");
}

async function compareStarts(folder: string, run: Run): Promise<void> {
  const pair = await startPair(folder, run.sources);
  for (const node of pair) await makeStreams(node);
  await compare(`start with ${startStreams} streams`, pair, run, async (node) => {
    await node.end("SIGTERM");
    const beginMs = performance.now();
    node.start();
    await node.ready();
    const readyMs = performance.now() - beginMs;
    return {
      "ms until ready": readyMs,
      "ms of CPU": 1000 * cpuS(node.pid),
      "MB of memory": residentBytes(node.pid) / 1e6,
    };
  });
  for (const node of pair) await node.end("SIGTERM");
}

/** A node of this version, and one of the released version. */
type Pair = readonly [ClusterNode, ClusterNode];

async function startPair(folder: string, sources: string): Promise<Pair> {
  const nodes = ["new", { id: "released", program: programIn(sources) }];
  const pair = await startCluster({ ...oneNode, nodes, folder });
  return [pair.node("new"), pair.node("released")];
}

/** Two clusters of three nodes. Requests go to their leaders. */
async function compareClusters(folder: string, run: Run): Promise<void> {
  const newFolder = () => fs.mkdtempSync(path.join(folder, "cluster-"));
  const [{ nodes: now }, { nodes: then }] = await Promise.all([
    startCluster({ ...threeNodes, folder: newFolder() }),
    startCluster({ ...threeNodes, folder: newFolder(), program: programIn(run.sources) }),
  ]);
  const leaders: Pair = [await leaderOf(now, "s0"), await leaderOf(then, "s0")];
  await compare("unary appends to three nodes", leaders, run, (node) => unary(node, 1, run));
  await compare("streaming appends to three nodes", leaders, run, (node) => streaming(node, 1, run));
  for (const node of [...now, ...then]) await node.end("SIGTERM");
}

/** The measurements of a node, by name and unit. */
type Figures = Readonly<Record<string, number>>;

/** Prints a line for each figure. If other processes use the CPUs too, CPU time is more meaningful than a rate. */
async function compare(
  what: string,
  pair: Pair,
  { rounds, commit }: Run,
  measured: (node: ClusterNode) => Promise<Figures>,
): Promise<void> {
  const [now, then]: readonly [Figures[], Figures[]] = [[], []];
  for (let round = 0; round < rounds; round++) {
    // Alternate the order, because a node may be slowed down by the other node's pending disk writes.
    const isNewFirst = round % 2 === 0;
    if (isNewFirst) now.push(await measured(pair[0]));
    then.push(await measured(pair[1]));
    if (!isNewFirst) now.push(await measured(pair[0]));
  }
  for (const name of Object.keys(now[0] ?? {})) {
    const medians = [now, then].map((all) => median(all.map((figures) => figures[name] ?? Number.NaN)));
    const [ours = Number.NaN, theirs = Number.NaN] = medians;
    const line = `released: ${what}, ${name}`.padEnd(64);
    console.log(`${line} ${ours.toFixed(0)}, ${theirs.toFixed(0)} with ${commit}: ${(ours / theirs).toFixed(2)}`);
  }
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? Number.NaN;
}

async function unary(node: ClusterNode, streams: number, { seconds }: Rounds): Promise<Figures> {
  const messages = Array.from({ length: streams }, (_, i) =>
    toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream: `s${i}`, records: [record] })),
  );
  const method = grpcMethod(node.url, "/tailrace.v1.LogService/Append");
  let next = 0;
  const figures = await appends(node, { inFlight: unaryInFlight, seconds }, () =>
    method.call(messages[next++ % messages.length] ?? new Uint8Array(0)),
  );
  method.close();
  return figures;
}

/** Opens one call per stream. A single stream has 64 requests in flight; with many streams, each has one. */
async function streaming(node: ClusterNode, streams: number, { seconds }: Rounds): Promise<Figures> {
  const connection = grpcStreams(node.url, "/tailrace.v1.LogService/AppendStream");
  const calls = Array.from({ length: streams }, () => connection.open());
  const messages = calls.map((_, i) =>
    toBinary(AppendStreamRequestSchema, create(AppendStreamRequestSchema, { stream: `s${i}`, records: [record] })),
  );
  const inFlight = Math.max(unaryInFlight, streams);
  const send = async (worker: number) => {
    const at = worker % streams;
    await calls[at]?.send(messages[at] ?? new Uint8Array(0));
  };
  const figures = await appends(node, { inFlight, seconds }, send);
  for (const call of calls) call.close();
  connection.close();
  return figures;
}

async function appends(
  node: ClusterNode,
  { inFlight, seconds }: { inFlight: number; seconds: number },
  append: (worker: number) => Promise<unknown>,
): Promise<Figures> {
  const beginS = cpuS(node.pid);
  let count = 0;
  const counted = async (worker: number) => {
    await append(worker);
    count += 1;
  };
  const { perS } = await measure(inFlight, counted, { warmMs: 250 * seconds, measuredMs: 1_000 * seconds });
  return { "a second": perS, "µs of CPU each": (1e6 * (cpuS(node.pid) - beginS)) / count };
}

/** Creates streams with one record each. */
async function makeStreams(node: ClusterNode): Promise<void> {
  const method = grpcMethod(node.url, "/tailrace.v1.LogService/Append");
  let next = 0;
  const work = async () => {
    for (let i = next++; i < startStreams; i = next++) {
      const request = create(AppendRequestSchema, { stream: `s${i}`, records: [record] });
      await method.call(toBinary(AppendRequestSchema, request));
    }
  };
  await Promise.all(Array.from({ length: unaryInFlight }, work));
  method.close();
}
