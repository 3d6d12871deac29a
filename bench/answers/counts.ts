/**
 * Counts the steps that one record and one stream's life cause, summed over all nodes. The loads are light, so that
 * few records share a step.
 * @module
 */
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { text } from "node:stream/consumers";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { Metrics } from "../../test/support/metrics.ts";
import { repository } from "../../test/support/released.ts";
import type { Rounds } from "../peers/compare.ts";
import { type Figure, figuresOf, type Row, withAnswers } from "./steady.ts";
import { overDurableStreams, startNodes } from "./systems.ts";

const shapes = {
  "a record": { count: 10, records: Number.MAX_SAFE_INTEGER },
  "a stream's life": { count: 3, records: 1 },
};

export async function measureCounts(sources: string, folder: string, { rounds, seconds }: Rounds): Promise<Figure[]> {
  console.error("measuring: counts");
  fs.symlinkSync(path.join(sources, "node_modules"), path.join(folder, "node_modules"));
  const counter = bundle(path.join(repository, "bench/answers/counter.ts"), folder);
  const program = ["node", "--import", counter, bundle(path.join(sources, "src/cli/main.ts"), folder)];
  const figures: Figure[] = [];
  for (const [setup, count] of Object.entries({ "three nodes": 3, "one node": 1 })) {
    const running = await startNodes(program, count, fs.mkdtempSync(path.join(folder, "n")));
    const nodes = running.map(({ process }) => process);
    for (const [subject, shape] of Object.entries(shapes)) {
      const rows: Row[] = [];
      await withAnswers(overDurableStreams(running), { ...shape, rampMs: 550 * seconds }, async (answers) => {
        await answers.sample(500 * seconds);
        for (let round = 0; round < rounds; round++) {
          const before = await totalsOf(nodes);
          const { length } = (await answers.sample(1_000 * seconds)).delaysMs;
          for (const [name, total] of await totalsOf(nodes)) {
            if (total > 0) rows.push([name, "", (total - (before.get(name) ?? 0)) / length]);
          }
        }
      });
      figures.push(...figuresOf(`${setup}, steps of ${subject}`, rows));
    }
    await Promise.all(nodes.map((node) => node.end("SIGKILL")));
  }
  return figures;
}

function bundle(source: string, folder: string): string {
  const file = path.join(folder, `${path.basename(source, ".ts")}.mjs`);
  execFileSync(process.execPath, ["build", source, "--target=node", "--packages=external", "--outfile", file]);
  return file;
}

async function totalsOf(nodes: readonly ClusterNode[]): Promise<Map<string, number>> {
  const totals = new Map<string, number>();
  const add = async ({ data, url }: ClusterNode) => {
    const [counts, metrics] = await Promise.all([text(net.connect(`${data}.counts`)), Metrics.of(url)]);
    for (const [name, count] of Object.entries<number>({ ...JSON.parse(counts), syncs: metrics.allSyncs() })) {
      totals.set(name, (totals.get(name) ?? 0) + count);
    }
  };
  await Promise.all(nodes.map(add));
  return totals;
}
