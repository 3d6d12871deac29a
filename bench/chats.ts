/**
 * `npm run bench -- chats`: pages ask questions, and a model answers at 60 tokens a second. bench/README.md describes the
 * load and the figures.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { startChild, startPythonBackend } from "./chats/child.ts";
import type { PagesLoad, PagesResult } from "./chats/pages.ts";
import { type System, startNodes, startRelay } from "./chats/systems.ts";
import { tokensPerS } from "./chats/tokens.ts";
import { chosen } from "./chosen.ts";
import { cpuS, residentBytes } from "./cluster/usage.ts";
import { machineFacts } from "./peers/machine.ts";
import { type Measurement, previousRelease, pythonBackend, type Unit } from "./peers/report.ts";
import { ourSystem, record } from "./peers.ts";

interface Options {
  readonly servers: readonly string[] | undefined;
  readonly commit: string;
  readonly install: boolean;
  readonly nodes: readonly number[];
  readonly loads: readonly Load[] | undefined;
  readonly json: string | undefined;
  readonly seconds: number;
  readonly warmUpS: number;
  /** If set, the cluster gets this many idle streams, and each load also runs with pages that discover the nodes. */
  readonly idle: number | undefined;
}

/** The number of chats at once. "most" searches on from the loads before it. */
type Load = number | "most";
type Figure = readonly [work: string, value: number, unit: Unit];

interface Processes {
  readonly system: System;
  readonly backend: Awaited<ReturnType<typeof startChild>>;
  readonly pages: Processes["backend"];
}

/** The length of most answers, so that questions are spread evenly. */
const rampMs = 5_000;
const lightChats = 10;
const usualChats = 30;
const p99MaxMs = 250;
/** A page that waits for its first token gets no others, which would hide an overload. */
const rateMin = 0.9;
const searchPrecision = 1.2;

export async function benchChats(parent: string, options: Options): Promise<void> {
  const { commit, idle, json } = options;
  const onNodes = (side: string, version: { commit?: string; isPython?: boolean }) =>
    options.nodes.map((nodes) => ({
      side,
      nodes,
      start: (folder: string) => startNodes(folder, { nodes, idle, ...version }),
    }));
  const starts: Record<string, { side: string; nodes: number; start(folder: string): Promise<System | undefined> }[]> =
    {
      checkout: onNodes("tailrace", {}),
      python: onNodes(pythonBackend, { isPython: true }).filter(({ nodes }) => nodes === 3),
      released: onNodes(previousRelease, { commit }),
      redis: [{ side: "Redis relay", nodes: 3, start: (folder) => startRelay(folder, options.install) }],
    };
  const machine = await machineFacts(parent, 1);
  for (const [fact, value] of Object.entries(machine)) console.log(`${fact}: ${value}`);
  const systems = new Map([["tailrace", ourSystem()]]);
  const measured = new Map<string, Measurement>();
  // The sides of a comparison run one after the other.
  const runs = chosen("servers", starts, options.servers)
    .flat()
    .sort((a, b) => a.nodes - b.nodes);
  for (const { side, nodes, start } of runs) {
    const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
    try {
      await using system = await start(folder);
      if (!system) continue;
      const version = side === previousRelease ? `commit ${commit}` : system.name;
      if (!systems.has(side)) systems.set(side, { name: side, version, settings: "defaults" });
      const loads = options.loads ?? (nodes === 3 ? [lightChats, usualChats, "most" as const] : [lightChats]);
      for await (const [figure, value, unit] of measureSystem(system, loads, options)) {
        const work = `${nodes} ${nodes === 1 ? "node" : "nodes"}, ${figure}`;
        const sides = [...(measured.get(work)?.sides ?? []), { name: side, figures: [value] }];
        measured.set(work, { work, unit, sides });
      }
    } finally {
      fs.rmSync(folder, { recursive: true });
    }
  }
  const command = `npm run bench -- chats --warm-up ${options.warmUpS} --seconds ${options.seconds}`;
  const report = { command, machine, systems: [...systems.values()], measurements: [...measured.values()] };
  if (json !== undefined) record(json, "chats", report);
}

async function* measureSystem(
  system: System,
  loads: readonly Load[],
  { seconds, warmUpS, idle }: Options,
): AsyncGenerator<Figure> {
  console.log(`\n${system.name}, after a warm-up of ${warmUpS} s`);
  const { target } = system;
  await using backend = await (target.kind === "python"
    ? startPythonBackend(target)
    : startChild("backend.ts", target));
  // Real pages don't share Bun's limit of 256 requests at once.
  await using pages = await startChild("pages.ts", system.target, { BUN_CONFIG_MAX_HTTP_REQUESTS: "10000" });
  const processes = { system, backend, pages };
  if (warmUpS > 0) await measure(processes, { chats: usualChats, seconds: Math.max(warmUpS - rampMs / 1_000, 0) });
  let carried = 0;
  let tooMany = Number.POSITIVE_INFINITY;
  const run = async (chats: number) => {
    const { lines, figures, isCarried } = await measure(processes, { chats, seconds });
    console.log(`${chats} chats: ${lines}`);
    if (isCarried) carried = Math.max(carried, chats);
    else tooMany = Math.min(tooMany, chats);
    return figures;
  };
  for (const chats of loads) {
    if (chats === "most") {
      while (tooMany > carried * searchPrecision + 1) {
        await run(Number.isFinite(tooMany) ? Math.round((carried + tooMany) / 2) : 2 * carried || usualChats);
      }
      console.log(`Most chats with a p99 below ${p99MaxMs} ms: ${carried}. ${tooMany} were too many.`);
      yield [`most chats at once with 99 % of tokens within ${p99MaxMs} ms`, carried, ""];
      continue;
    }
    yield* await run(chats);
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
  const [ofBackend = Number.NaN, ofPages, ...nodes] = after.cpu.map((total, at) =>
    Math.round(1e6 * perToken(total, before.cpu[at])),
  );
  const ofAll = nodes.reduce((sum, micros) => sum + micros);
  const ofNodes = `nodes ${ofAll} (${nodes.toSorted((a, b) => b - a).join(" ")})`;
  const steps = Object.entries(after.counts ?? {}).map(([name, total]) => ({
    name,
    count: perToken(total, before.counts?.[name]),
  }));
  const counts = steps.map(({ name, count }) => `${name} ${count.toFixed(3)}`);
  const rate = result.arrived / (chats * tokensPerS * seconds);
  const answersPerCore = Math.round(1e6 / (ofBackend * tokensPerS));
  const failures = Object.entries(result.failures);
  for (const [error, count] of failures) console.log(`FAILED at ${chats} chats, ${count} times: ${error}`);
  const lines = [
    `${Math.round(100 * rate)} % of the model's rate`,
    `delay, ms: median ${result.p50Ms}, p99 ${result.p99Ms}, first token ${result.firstTokenMs}`,
    `CPU for a token, µs: ${ofNodes}, backend ${ofBackend}, pages ${ofPages}`,
    `answers that would fill one core of the backend: ${answersPerCore}`,
    ...(counts.length > 0 ? [`for a token: ${counts.join(", ")}`] : []),
    `memory of the largest node, MiB: ${Math.round(Math.max(...system.pids.map(residentBytes)) / 2 ** 20)}`,
  ];
  const figures: Figure[] = [
    [`${chats} chats: servers' CPU for a token`, ofAll, "µs"],
    [`${chats} chats: the busiest one's`, Math.max(...nodes), "µs"],
    [`${chats} chats: the backend's`, ofBackend, "µs"],
    [`${chats} chats: from the question to the first token`, result.firstTokenMs, "ms"],
    [`${chats} chats: from the model to the page, median`, result.p50Ms, "ms"],
    [`${chats} chats: 99th percentile`, result.p99Ms, "ms"],
    ...steps.map(({ name, count }): Figure => [`${chats} chats, steps of 100 tokens: ${name}`, 100 * count, ""]),
  ];
  return {
    lines: lines.join("\n  "),
    figures,
    isCarried: failures.length === 0 && result.p99Ms < p99MaxMs && rate >= rateMin,
  };
}
