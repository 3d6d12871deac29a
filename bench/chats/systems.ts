/**
 * The systems that carry the chats.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { concurrently } from "../../src/base/concurrently.ts";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { type GuideCluster, startGuideCluster } from "../../test/support/guide-cluster.ts";
import { fourthReleasedCommit, repository, unpackReleased } from "../../test/support/released.ts";
import { dependenciesAt } from "../../test/tools/downloads.ts";
import { host, oneNode, programIn, threeNodes } from "../cluster/setups.ts";
import { jetStream, startJetStreamCluster } from "../peers/jetstream.ts";
import { PeerProcess } from "../peers/peer-process.ts";
import { type FoundProgram, find, install, installHint, type Program } from "../peers/programs.ts";
import { pingRedis, redis } from "../peers/redis.ts";
import type { Target } from "./child.ts";
import { chatsStream } from "./nats.ts";

export interface System extends AsyncDisposable {
  readonly name: string;
  /** Of another project's server. */
  readonly program?: FoundProgram;
  readonly target: Target;
  readonly pids: readonly (number | undefined)[];
  tokenOf(user: string, discovers: boolean): Promise<string>;
  /** Totals since the start, over all nodes. */
  counts(): Promise<Record<string, number>>;
  /** The same for the streams that overload has rejected, and the elections after a lost leader. */
  troubles?(): Promise<{ readonly rejections: number; readonly elections: number }>;
}

interface NodesOptions {
  /** Undefined for this checkout. */
  readonly commit?: string;
  readonly isPython?: boolean;
  readonly nodes: number;
  readonly idle: number | undefined;
}

const idleStreamsPerUser = 20;
const idleTtlMs = 86_400_000;

export async function startNodes(folder: string, options: NodesOptions): Promise<System> {
  const { commit, isPython, nodes, idle = 0 } = options;
  const sources = commit === undefined ? repository : await unpack(folder, commit);
  const guide = await startGuideCluster({
    ...(nodes === 1 ? oneNode : { ...threeNodes, nodes }),
    folder,
    args: idle > 0 ? ["--streams-max", "200000"] : [],
    program: programIn(sources),
    // Version 0.3.0 has no limits for users.
    limitsUsers: !commit?.startsWith(fourthReleasedCommit),
  });
  const { cluster, backend, backendToken } = guide;
  const names = Array.from({ length: idle }, (_, at) => `users/idle${Math.floor(at / idleStreamsPerUser)}/chats/${at}`);
  await concurrently(
    names,
    64,
    async (name) => void (await backend.stream(name, { idleTtlMs }).append(new Uint8Array(100))),
  );
  await backend.close();
  return {
    name: `${commit ?? (isPython ? "The Python backend" : "This checkout")} on ${nodes} ${nodes === 1 ? "node" : "nodes"}`,
    target: { kind: isPython ? "python" : "tailrace", sources, urls: [...cluster.urls], token: backendToken },
    pids: cluster.nodes.map(({ pid }) => pid),
    tokenOf: async (user, discovers) => (discovers ? backendToken : await guide.tokenOf(user)),
    counts: () => countsOf(guide),
    async troubles() {
      const all = await guide.metrics();
      const total = (name: string) => all.reduce((sum, metrics) => sum + metrics.sum(name), 0);
      return {
        rejections: total("tailrace_overload_rejections_total"),
        elections: total("tailrace_reelections_total"),
      };
    },
    [Symbol.asyncDispose]: guide[Symbol.asyncDispose],
  };
}

async function unpack(folder: string, commit: string): Promise<string> {
  const sources = fs.mkdtempSync(path.join(folder, "sources-"));
  await dependenciesAt(commit)?.install();
  unpackReleased(sources, commit);
  // The AI SDK is a peer dependency.
  fs.symlinkSync(path.join(repository, "node_modules"), path.join(folder, "node_modules"));
  return sources;
}

async function countsOf(guide: GuideCluster): Promise<Record<string, number>> {
  const all = await guide.metrics();
  const total = (name: string, label?: string) => all.reduce((sum, metrics) => sum + metrics.sum(name, label), 0);
  return {
    "API requests": total("tailrace_calls_total") - total("tailrace_calls_total", 'protocol="part"'),
    "peer messages": packetsOn(guide.cluster.nodes.map(({ peerPort }) => peerPort)),
    batches: total("tailrace_appended_batches_total"),
    "journal writes": total("tailrace_journal_frames_total"),
    syncs: total("tailrace_log_syncs_total"),
  };
}

/** The packets with data on the connections to these ports. The kernel counts them, at no cost to the nodes. */
function packetsOn(ports: readonly number[]): number {
  const filter = ports.map((port) => `sport = :${port}`).join(" or ");
  const { status, stdout } = spawnSync("ss", ["-Htin", filter], { encoding: "utf8" });
  if (status !== 0) return Number.NaN;
  return [...stdout.matchAll(/data_segs_(?:in|out):(\d+)/g)].reduce((sum, [, count]) => sum + Number(count), 0);
}

/** Redis with its defaults. Undefined if it is missing. */
export async function startRelay(folder: string, mayInstall: boolean): Promise<System | undefined> {
  const program = found(redis, mayInstall);
  if (!program) return undefined;
  const [port = 0] = await freePorts(host, 1);
  const args = ["--bind", host, "--port", `${port}`, "--dir", folder];
  const server = new PeerProcess(program.path, { args, logFile: path.join(folder, "redis.log") });
  await server.waitUntilReady(() => pingRedis(port));
  return {
    name: `resumable-stream on Redis ${program.version}`,
    program: { ...program, version: `resumable-stream on Redis ${program.version}`, settings: "defaults" },
    target: { kind: "redis", url: `redis://${host}:${port}` },
    pids: [server.pid],
    tokenOf: async () => "",
    counts: async () => ({}),
    [Symbol.asyncDispose]: () => server.end("SIGKILL"),
  };
}

/** Three servers of NATS. Undefined if the program is missing. */
export async function startNats(folder: string, mayInstall: boolean): Promise<System | undefined> {
  const program = found(jetStream, mayInstall);
  if (!program) return undefined;
  const { urls, processes } = await startJetStreamCluster(program, folder, chatsStream);
  return {
    name: `${program.name} ${program.version} with three replicas`,
    program,
    target: { kind: "nats", urls: [...urls] },
    pids: processes.map(({ pid }) => pid),
    tokenOf: async () => "",
    counts: async () => ({}),
    [Symbol.asyncDispose]: async () => void (await Promise.all(processes.map((server) => server.end("SIGKILL")))),
  };
}

function found(program: Program, mayInstall: boolean): FoundProgram | undefined {
  if (mayInstall && !find(program)) install(program);
  const there = find(program);
  if (!there) console.log(`\n${program.name} is missing. Add --install, which runs: ${installHint(program)}`);
  return there;
}
