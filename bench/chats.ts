/**
 * `npm run bench -- chats`: pages ask questions, and a model answers at 60 tokens a second. bench/README.md describes the
 * load and the figures.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { startChild } from "./chats/child.ts";
import type { PagesLoad, PagesResult } from "./chats/pages.ts";
import { type System, startNodes, startRelay } from "./chats/systems.ts";
import { tokensPerS } from "./chats/tokens.ts";
import { chosen } from "./chosen.ts";
import { cpuS, residentBytes } from "./cluster/usage.ts";
import { machineFacts } from "./peers/machine.ts";

interface Options {
  readonly servers: readonly string[] | undefined;
  readonly commit: string;
  readonly install: boolean;
  readonly nodes: readonly number[];
  /** The numbers of chats at once. "most" searches on from the loads before it. */
  readonly loads: readonly (number | "most")[];
  readonly seconds: number;
  readonly warmUpS: number;
  /** If set, the cluster gets this many idle streams, and each load also runs with pages that discover the nodes. */
  readonly idle: number | undefined;
}

interface Processes {
  readonly system: System;
  readonly backend: Awaited<ReturnType<typeof startChild>>;
  readonly pages: Processes["backend"];
}

/** The length of most answers, so that questions are spread evenly. */
const rampMs = 5_000;
const usualChats = 30;
const p99MaxMs = 250;
/** A page that waits for its first token gets no others, which would hide an overload. */
const rateMin = 0.9;
const searchPrecision = 1.2;

export async function benchChats(parent: string, options: Options): Promise<void> {
  const { commit, idle } = options;
  const starts: Record<string, ((folder: string) => Promise<System | undefined>)[]> = {
    checkout: options.nodes.map((nodes) => (folder) => startNodes(folder, { nodes, idle })),
    released: options.nodes.map((nodes) => (folder) => startNodes(folder, { nodes, idle, commit })),
    redis: [(folder) => startRelay(folder, options.install)],
  };
  for (const [fact, value] of Object.entries(await machineFacts(parent, 1))) console.log(`${fact}: ${value}`);
  for (const start of chosen("servers", starts, options.servers).flat()) {
    const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
    try {
      await using system = await start(folder);
      if (system) await measureSystem(system, options);
    } finally {
      fs.rmSync(folder, { recursive: true });
    }
  }
}

async function measureSystem(system: System, { loads, seconds, warmUpS, idle }: Options): Promise<void> {
  console.log(`\n${system.name}, after a warm-up of ${warmUpS} s`);
  await using backend = await startChild("backend.ts", system.target);
  // Real pages don't share Bun's limit of 256 requests at once.
  await using pages = await startChild("pages.ts", system.target, { BUN_CONFIG_MAX_HTTP_REQUESTS: "10000" });
  const processes = { system, backend, pages };
  if (warmUpS > 0) await measure(processes, { chats: usualChats, seconds: Math.max(warmUpS - rampMs / 1_000, 0) });
  let carried = 0;
  let tooMany = Number.POSITIVE_INFINITY;
  const run = async (chats: number) => {
    const { lines, isCarried } = await measure(processes, { chats, seconds });
    console.log(`${chats} chats: ${lines}`);
    if (isCarried) carried = Math.max(carried, chats);
    else tooMany = Math.min(tooMany, chats);
  };
  for (const chats of loads) {
    if (chats === "most") {
      while (tooMany > carried * searchPrecision + 1) {
        await run(Number.isFinite(tooMany) ? Math.round((carried + tooMany) / 2) : 2 * carried || usualChats);
      }
      console.log(`Most chats with a p99 below ${p99MaxMs} ms: ${carried}. ${tooMany} were too many.`);
      continue;
    }
    await run(chats);
    if (idle === undefined || system.target.kind === "redis") continue;
    const { lines } = await measure(processes, { chats, seconds, discovers: true });
    console.log(`${chats} chats that discover: ${lines}`);
  }
}

async function measure(
  { system, backend, pages }: Processes,
  { chats, seconds, discovers = false }: { chats: number; seconds: number; discovers?: boolean },
) {
  const users = Array.from({ length: chats }, () => crypto.randomUUID());
  const signed = await Promise.all(users.map(async (user) => ({ user, token: await system.tokenOf(user, discovers) })));
  const api = await backend.ask<string>({});
  const startMs = Date.now() + rampMs;
  const endMs = startMs + 1_000 * seconds;
  const sample = async (atMs: number) => {
    await sleep(atMs - Date.now());
    const cpu = [backend.pid, pages.pid, ...system.pids].map(cpuS);
    // An overloaded node may reject the scrape.
    return { cpu, counts: await system.counts().catch(() => undefined) };
  };
  const [result, before, after] = await Promise.all([
    pages.ask<PagesResult>({ api, pages: signed, discovers, startMs, endMs } satisfies PagesLoad),
    sample(startMs),
    sample(endMs),
  ]);
  const perToken = (total: number, earlier = Number.NaN) => (total - earlier) / result.arrived;
  const [ofBackend, ofPages, ...nodes] = after.cpu.map((total, at) =>
    Math.round(1e6 * perToken(total, before.cpu[at])),
  );
  const ofNodes = `nodes ${nodes.reduce((sum, micros) => sum + micros)} (${nodes.toSorted((a, b) => b - a).join(" ")})`;
  const counts = Object.entries(after.counts ?? {}).map(
    ([name, total]) => `${name} ${perToken(total, before.counts?.[name]).toFixed(3)}`,
  );
  const rate = result.arrived / (chats * tokensPerS * seconds);
  const failures = Object.entries(result.failures);
  for (const [error, count] of failures) console.log(`FAILED at ${chats} chats, ${count} times: ${error}`);
  const lines = [
    `${Math.round(100 * rate)} % of the model's rate`,
    `delay, ms: median ${result.p50Ms}, p99 ${result.p99Ms}, first token ${result.firstTokenMs}`,
    `CPU for a token, µs: ${ofNodes}, backend ${ofBackend}, pages ${ofPages}`,
    ...(counts.length > 0 ? [`for a token: ${counts.join(", ")}`] : []),
    `memory of the largest node, MiB: ${Math.round(Math.max(...system.pids.map(residentBytes)) / 2 ** 20)}`,
  ];
  return { lines: lines.join("\n  "), isCarried: failures.length === 0 && result.p99Ms < p99MaxMs && rate >= rateMin };
}
