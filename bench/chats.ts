/**
 * `npm run bench -- chats`: pages ask questions, and a model answers at 60 tokens a second. bench/README.md describes the
 * load and the figures.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { type Figure, measure, type Processes, p99MaxMs, rampMs, withClients } from "./chats/measure.ts";
import { measureSlowAnswers } from "./chats/slow-answers.ts";
import { type System, startNats, startNodes, startRelay } from "./chats/systems.ts";
import { chosen } from "./chosen.ts";
import { jetStream } from "./peers/jetstream.ts";
import { machineFacts } from "./peers/machine.ts";
import { type Measurement, previousRelease, pythonBackend, redisRelay } from "./peers/report.ts";
import { ourSystem, record } from "./peers.ts";

interface Options {
  readonly servers: readonly string[] | undefined;
  readonly commit: string;
  readonly install: boolean;
  readonly nodes: readonly number[];
  readonly loads: readonly Load[] | undefined;
  readonly json: string | undefined;
  readonly seconds: number;
  /** Each value is a run of its own. With 0, each load gets new processes, and so shows their first minute. */
  readonly warmUpsS: readonly number[];
  /** If set, the cluster gets this many idle streams, and each load also runs with pages that discover the nodes. */
  readonly idle: number | undefined;
}

/**
 * A number of chats at once. "most" searches on from the loads before it. "overload" offers a multiple of the previous
 * release's result, and "surge" the same multiple of its own.
 */
export type Load = number | (typeof namedLoads)[number];
export const namedLoads = ["most", "overload", "surge", "slow", "slow-5000"] as const;

/** One system, with one warm-up. */
interface Run {
  readonly side: string;
  readonly nodes: number;
  readonly warmUpS: number;
  readonly loads: readonly Load[];
  start(folder: string): Promise<System | undefined>;
}

const lightChats = 10;
const usualChats = 90;
const warmUpChats = 60;
const overloadFactor = 4;
const searchPrecision = 1.2;

export async function benchChats(parent: string, options: Options): Promise<void> {
  const machine = await machineFacts(parent, 1);
  for (const [fact, value] of Object.entries(machine)) console.log(`${fact}: ${value}`);
  const systems = new Map([["tailrace", ourSystem()]]);
  const measured = new Map<string, Measurement>();
  /** By setup: the capacity of the first side, which is the previous release if that runs. */
  const capacities = new Map<string, number>();
  for (const run of runsOf(options)) {
    const { side, nodes, warmUpS } = run;
    const setup = `${nodes} ${nodes === 1 ? "node" : "nodes"}${warmUpS > 0 ? "" : ", first minute"}`;
    const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
    const start = async () => {
      const system = await run.start(fs.mkdtempSync(path.join(folder, "run-")));
      const version =
        side === previousRelease ? `commit ${options.commit}` : (system?.program?.version ?? system?.name);
      if (version && !systems.has(side))
        systems.set(side, { name: side, version, settings: system?.program?.settings ?? "defaults" });
      return system;
    };
    const baseCapacity = (own: number) => capacities.get(setup) ?? (capacities.set(setup, own) && own);
    try {
      for await (const [figure, value, unit] of measureRun({ ...run, start, baseCapacity }, options)) {
        const work = `${setup}, ${figure}`;
        const [others, own] = [measured.get(work)?.sides ?? [], { name: side, figures: [value] }];
        measured.set(work, { work, unit, sides: side === "tailrace" ? [own, ...others] : [...others, own] });
      }
    } finally {
      fs.rmSync(folder, { recursive: true });
    }
  }
  const command = `npm run bench -- chats --warm-up ${options.warmUpsS} --seconds ${options.seconds}`;
  const report = { command, machine, systems: [...systems.values()], measurements: [...measured.values()] };
  if (options.json !== undefined) record(options.json, "chats", report);
}

/** The sides of a comparison run one after the other. */
function runsOf(options: Options): Run[] {
  const { commit, idle, install } = options;
  return options.nodes.flatMap((nodes) =>
    options.warmUpsS.flatMap((warmUpS) => {
      const isMain = nodes === 3;
      // Six new processes would spend a small machine's whole first minute compiling.
      if (nodes > 3 && warmUpS === 0 && options.warmUpsS.length > 1) return [];
      const runOf = (side: string, start: Run["start"], loads: readonly Load[]) => [
        { side, nodes, warmUpS, start, loads: options.loads ?? loads },
      ];
      const ours = (version: { commit?: string; isPython?: boolean }) => (folder: string) =>
        startNodes(folder, { nodes, idle, ...version });
      const usual = [lightChats, usualChats, "most"] as const;
      const all: readonly Load[] = isMain ? [...usual, "slow", "overload"] : [usualChats];
      const hasPeers = isMain && warmUpS === options.warmUpsS[0];
      const runs = {
        released: runOf(previousRelease, ours({ commit }), all),
        checkout: runOf("tailrace", ours({}), isMain ? [...all, "surge"] : all),
        nats: isMain
          ? runOf(jetStream.name, (folder) => startNats(folder, install), hasPeers ? usual : [usualChats])
          : [],
        python: hasPeers ? runOf(pythonBackend, ours({ isPython: true }), usual) : [],
        redis: hasPeers ? runOf(redisRelay, (folder) => startRelay(folder, install), usual) : [],
      };
      return chosen("servers", runs, options.servers).flat();
    }),
  );
}

interface StartedRun extends Omit<Run, "start"> {
  start(): Promise<System | undefined>;
  /** The capacity of which overload offers a multiple. */
  baseCapacity(own: number): number;
}

async function* measureRun(run: StartedRun, { seconds, idle }: Options): AsyncGenerator<Figure> {
  const { loads, warmUpS } = run;
  const system = await run.start();
  if (!system) return;
  console.log(`\n${system.name}, ${warmUpS > 0 ? `after a warm-up of ${warmUpS} s` : "in its first minute"}`);
  let current = await withClients(system);
  let isUsed = false;
  const processes = async (): Promise<Processes> => {
    if (isUsed && warmUpS === 0) {
      await current[Symbol.asyncDispose]();
      current = await withClients((await run.start()) ?? system);
    }
    isUsed = true;
    return current;
  };
  let carried = 0;
  let tooMany = Number.POSITIVE_INFINITY;
  const offer = async (chats: number, windowS = seconds) => {
    const result = await measure(await processes(), { chats, seconds: windowS });
    console.log(`${chats} chats: ${result.lines}`);
    if (result.isCarried) carried = Math.max(carried, chats);
    else tooMany = Math.min(tooMany, chats);
    return result;
  };
  try {
    if (warmUpS > 0) await measure(current, { chats: warmUpChats, seconds: Math.max(warmUpS - rampMs / 1_000, 0) });
    for (const load of loads) {
      if (load === "most") {
        while (tooMany > carried * searchPrecision + 1)
          await offer(Number.isFinite(tooMany) ? Math.round((carried + tooMany) / 2) : 2 * carried || usualChats);
        console.log(`Most chats with a p99 below ${p99MaxMs} ms: ${carried}. ${tooMany} were too many.`);
        run.baseCapacity(carried);
        yield [`most chats at once with 99 % of tokens within ${p99MaxMs} ms`, carried, ""];
      } else if (load === "overload" || load === "surge") {
        if (carried === 0) throw new Error(`--loads must have "most" before "${load}"`);
        const offered = overloadFactor * (load === "surge" ? carried : run.baseCapacity(carried));
        const { chats, p99Ms, unfinished, elections, residentMb } = (await offer(offered, 2 * seconds)).overload;
        yield [`${load}: chats that are offered`, offered, ""];
        yield [`${load}: tokens that arrive, in chats`, chats, ""];
        yield [`${load}: 99th percentile`, p99Ms, "ms"];
        yield [`${load}: begun answers that don't finish`, unfinished, ""];
        yield [`${load}: elections`, elections, ""];
        yield [`${load}: memory of the largest node`, residentMb, "MB"];
      } else if (typeof load === "string") {
        const answers = load === "slow" ? 400 : 5_000;
        const { p50Ms, p99Ms, maxMs } = await measureSlowAnswers((await processes()).system, answers, seconds);
        console.log(`beside ${answers} slow answers, delay in ms: median ${p50Ms}, p99 ${p99Ms}, longest ${maxMs}`);
        yield [`${answers} slow answers of one backend: longest delay`, maxMs, "ms"];
      } else {
        yield* (await offer(load)).figures;
        if (idle === undefined || !("sources" in system.target)) continue;
        const { lines } = await measure(current, { chats: load, seconds, discovers: true });
        console.log(`${load} chats that discover: ${lines}`);
      }
    }
  } finally {
    await current[Symbol.asyncDispose]();
  }
}
