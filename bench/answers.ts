/**
 * `npm run bench -- --peers answers`: many short streams at once, each with one writer and one reader. Idle nodes use
 * CPU too, so each system runs alone: it is started, warmed up, measured for all rounds, and stopped.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { repository, unpackReleased } from "../test/support/released.ts";
import { dependenciesAt } from "../test/tools/downloads.ts";
import { measureCapacity, measureOverload } from "./answers/capacity.ts";
import { measureCounts } from "./answers/counts.ts";
import { measureRoundTrips } from "./answers/far.ts";
import { type Figure, measureLives, measureSteady, type Running, withAnswers } from "./answers/steady.ts";
import { type Contender, contendersOf, type Version } from "./answers/systems.ts";
import { chosen } from "./chosen.ts";
import type { Rounds } from "./peers/compare.ts";
import type { FoundPrograms } from "./peers/programs.ts";
import type { Measurement } from "./peers/report.ts";
import type { WebOptions } from "./peers/web.ts";

export interface AnswersOptions extends WebOptions {
  /** An older commit, which is measured too. */
  readonly commit: string | undefined;
}

/** Loads with the same number of nodes share them. */
interface SharedLoad {
  readonly nodes: number;
  /** The streams of the earlier loads remain, and together with its own would reach `streams_max`. */
  readonly needsNewNodes?: true;
  readonly servers: readonly Contender["server"][];
  measure(running: Running, rounds: Rounds): Promise<Figure[]>;
}

/** Starts its own nodes of tailrace. */
interface SeparateLoad {
  readonly by: string;
  measure(sources: string, folder: string, rounds: Rounds): Promise<Figure[]>;
}

const replicated = ["durable-streams", "client", "ursula"] as const;
const loads: Readonly<Record<string, SharedLoad | SeparateLoad>> = {
  "three-100": { nodes: 3, servers: replicated, measure: measureSteady("three nodes", 100) },
  "three-40": { nodes: 3, servers: replicated, measure: measureSteady("three nodes", 40) },
  lives: { nodes: 3, servers: replicated, measure: measureLives },
  capacity: { nodes: 3, needsNewNodes: true, servers: ["durable-streams", "ursula"], measure: measureCapacity },
  overload: { nodes: 3, needsNewNodes: true, servers: ["durable-streams"], measure: measureOverload },
  "one-500": { nodes: 1, servers: [...replicated, "electric"], measure: measureSteady("one node", 500) },
  "five-40": { nodes: 5, servers: ["durable-streams"], measure: measureSteady("five nodes", 40) },
  far: { by: "client", measure: measureRoundTrips },
  counts: { by: "Durable Streams", measure: measureCounts },
};

interface Result extends Figure, Pick<Contender, "name" | "by"> {}

export async function compareAnswers(
  folder: string,
  programs: FoundPrograms,
  options: AnswersOptions,
): Promise<Measurement[]> {
  const due = chosen("loads", loads, options.loads);
  const versions = await versionsOf(options.commit, folder);
  const contenders = chosen("servers", contendersOf(versions, programs), options.servers).flat();
  if (!contenders.some(({ by }) => by)) throw new Error("--servers must include durable-streams or client");
  const newFolder = () => fs.mkdtempSync(path.join(folder, "run-"));
  const results: Result[] = [];
  const shared = due.filter((load) => "nodes" in load);
  for (const nodes of new Set(shared.map((load) => load.nodes))) {
    for (const { name, by, server, start } of contenders) {
      const own = shared.filter((load) => load.nodes === nodes && load.servers.includes(server));
      const apart = own.filter((load) => load.needsNewNodes).map((load) => [load]);
      for (const some of [own.filter((load) => !load.needsNewNodes), ...apart]) {
        if (some.length === 0) continue;
        console.error(`measuring: answers on ${nodes} × ${name}${by ? `, by ${by}` : ""}`);
        const figures = await measureAlone(await start(nodes, newFolder()), some, options);
        results.push(...figures.map((figure) => ({ ...figure, name, by })));
      }
    }
  }
  for (const { by, measure } of due.filter((load) => "by" in load)) {
    for (const { name, sources } of versions) {
      results.push(...(await measure(sources, newFolder(), options)).map((figure) => ({ ...figure, name, by })));
    }
  }
  return measurementsOf(results);
}

async function versionsOf(commit: string | undefined, folder: string): Promise<Version[]> {
  const current = { name: "tailrace", sources: repository };
  if (commit === undefined) return [current];
  const sources = fs.mkdtempSync(path.join(folder, "sources-"));
  await dependenciesAt(commit)?.install();
  unpackReleased(sources, commit);
  return [current, { name: `commit ${commit}`, sources }];
}

async function measureAlone(running: Running, own: readonly SharedLoad[], rounds: Rounds): Promise<Figure[]> {
  try {
    const warmUp = { count: running.nodes.length === 1 ? 500 : 100, rampMs: 2_000 * rounds.seconds };
    // Each node compiles its own code, on the same cores.
    await withAnswers(running, warmUp, (answers) => answers.sample(8_000 * running.nodes.length * rounds.seconds));
    const figures: Figure[] = [];
    for (const load of own) figures.push(...(await load.measure(running, rounds)));
    await running.protocol.close();
    return figures;
  } finally {
    await Promise.all(running.nodes.map(({ process }) => process.end("SIGKILL")));
  }
}

/** Puts each figure of tailrace beside those of the other systems, and of the older commit by the same protocol. */
function measurementsOf(results: readonly Result[]): Measurement[] {
  const measurements = new Map<string, Measurement>();
  for (const { work, unit, by } of results.filter(({ name }) => name === "tailrace")) {
    const same = results.filter((result) => result.work === work && (result.by ?? by) === by);
    const sides = [...new Set(same.map(({ name }) => name))].map((name) => ({
      name,
      figures: same.filter((result) => result.name === name).map(({ value }) => value),
    }));
    const title = `${work}, by ${by}`;
    measurements.set(title, { work: title, unit, isUnpaired: true, sides });
  }
  return [...measurements.values()];
}
