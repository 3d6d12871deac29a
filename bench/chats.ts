/**
 * `npm run bench -- chats`: pages ask questions in new chats, and a model answers at 60 tokens a second. This process is
 * the backend, the pages and the model. Another commit runs the same load with its own nodes and clients.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { concurrently } from "../src/base/concurrently.ts";
import { askInNewChat, type GuideCluster, startGuideCluster } from "../test/support/guide-cluster.ts";
import { repository, unpackReleased } from "../test/support/released.ts";
import { dependenciesAt } from "../test/tools/downloads.ts";
import { percentiles } from "./cluster/load.ts";
import { programIn, threeNodes } from "./cluster/setups.ts";
import { cpuS } from "./cluster/usage.ts";
import { machineFacts } from "./peers/machine.ts";

interface Options {
  readonly commit: string;
  readonly nodes: number;
  /** The numbers of chats at once. */
  readonly loads: readonly number[];
  readonly seconds: number;
  /** If set, the cluster gets this many idle streams, and each load also runs with pages that discover the nodes. */
  readonly idle: number | undefined;
}

interface Load {
  readonly chats: number;
  readonly seconds: number;
  readonly discovers: boolean;
}

const tokens = 300;
const answerS = tokens / 60;
const warmUp = { chats: 30, seconds: 25, discovers: false };

export async function benchChats(parent: string, options: Options): Promise<void> {
  for (const [fact, value] of Object.entries(await machineFacts(parent, 1))) console.log(`${fact}: ${value}`);
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  try {
    const other = fs.mkdtempSync(path.join(folder, "sources-"));
    await dependenciesAt(options.commit)?.install();
    unpackReleased(other, options.commit);
    // The AI SDK is a peer dependency.
    fs.symlinkSync(path.join(repository, "node_modules"), path.join(folder, "node_modules"));
    for (const [name, sources] of Object.entries({ "this checkout": repository, [options.commit]: other })) {
      console.log(`\n${name}, ${options.nodes} nodes. CPU in µs for each token, delays in ms.`);
      await measureVersion(fs.mkdtempSync(path.join(folder, "cluster-")), sources, options);
    }
  } finally {
    fs.rmSync(folder, { recursive: true });
  }
}

async function measureVersion(folder: string, sources: string, { nodes, loads, seconds, idle }: Options) {
  const args = ["--streams-max", "200000"];
  // Released nodes have no limits for users.
  const setup = { ...threeNodes, nodes, folder, args, program: programIn(sources), limitsUsers: false };
  await using guide = await startGuideCluster(setup);
  const names = Array.from({ length: idle ?? 0 }, (_, at) => `idle/${at}`);
  await concurrently(names, 64, async (name) => void (await guide.backend.services.streams.createStream({ name })));
  await measure(guide, sources, warmUp);
  for (const chats of loads) {
    for (const discovers of idle ? [false, true] : [false]) {
      const figures = await measure(guide, sources, { chats, seconds, discovers });
      const shown = Object.entries(figures).map(([name, value]) => `${name} ${value.toFixed(0)}`);
      console.log(`${chats} chats${discovers ? " that discover" : ""}: ${shown.join(", ")}`);
    }
  }
}

async function measure(guide: GuideCluster, sources: string, { chats, seconds, discovers }: Load) {
  const { connect }: typeof import("../src/client/index.ts") = await import(path.join(sources, "src/client/index.ts"));
  const adapter = await import(path.join(sources, "src/client/ai/index.ts"));
  const { cluster, backendToken } = guide;
  await using backend = connect(cluster.urls, { token: backendToken });
  const pids = [process.pid, ...cluster.nodes.map(({ pid }) => pid)];
  const beforeS = pids.map(cpuS);
  const answers: Awaited<ReturnType<typeof askInNewChat>>[] = [];
  const runPage = async (_: unknown, at: number) => {
    const user = `user${at}`;
    await sleep((1_000 * answerS * at) / chats);
    await using page = connect(cluster.urls, { token: discovers ? backendToken : await guide.tokenOf(user) });
    for (let left = seconds; left > 0; left -= answerS)
      answers.push(await askInNewChat({ backend, page, user, tokens, adapter }));
  };
  await Promise.all(Array.from({ length: chats }, runPage));
  const [own = 0, ...nodes] = pids.map(
    (pid, at) => (1e6 * (cpuS(pid) - (beforeS[at] ?? 0))) / (answers.length * tokens),
  );
  const { p50Ms, p99Ms } = percentiles(answers.flatMap(({ delaysMs }) => delaysMs));
  return {
    "nodes' CPU": nodes.reduce((sum, micros) => sum + micros, 0),
    "busiest node": Math.max(...nodes),
    "backend and pages": own,
    median: p50Ms,
    p99: p99Ms,
    "first token": percentiles(answers.map(({ firstTokenMs }) => firstTokenMs)).p50Ms,
  };
}
