/**
 * Runs many seeds of a simulator, shrinks the runs that fail, and prints the commands that repeat them.
 * @module
 */
import { appendFileSync } from "node:fs";
import type { Tally } from "../storage/disk.ts";
import { shrink } from "./shrink.ts";
import type { Simulation, SimulationOptions, SimulationReport } from "./simulation.ts";

/** Which seeds to run, and how. */
export interface Campaign<Profile extends string = string> {
  readonly from: number;
  readonly seeds: number;
  readonly nodes?: number | undefined;
  readonly profile?: Profile | undefined;
  /** Real time after which no further run starts. By default there is no limit. */
  readonly maxMs?: number | undefined;
  /** A file that receives each failing seed with its command. */
  readonly keep?: string | undefined;
}

export interface CampaignReport {
  readonly runs: number;
  /** How often each event occurred in all runs together. */
  readonly counts: Tally;
  /** For each seed that failed: the error message, and the command that repeats it. */
  readonly failed: readonly string[];
  /** Expected events that never occurred, if there were enough runs and no profile. */
  readonly missing: readonly string[];
  readonly seconds: number;
}

/** This many runs without a profile cover all expected events. The rarest events occur about once in 1,000 runs. */
const enoughRuns = 10_000;

/** Shrinking a run costs a few hundred runs, so only the first failures are shrunk. */
const shortenedMax = 5;

/** Runs the seeds in order, and prints each failure as soon as it is found. */
export async function runCampaign<Script, Profile extends string>(
  simulation: Simulation<Script, Profile>,
  campaign: Campaign<Profile>,
): Promise<CampaignReport> {
  const { from, seeds, nodes, profile, maxMs = Number.POSITIVE_INFINITY, keep } = campaign;
  const options = { nodes, profile };
  const counts: Tally = new Map();
  const failed: string[] = [];
  const beginMs = performance.now();
  let runs = 0;
  while (runs < seeds && performance.now() - beginMs < maxMs) {
    const report = await simulation.run(from + runs, options);
    runs += 1;
    for (const [event, count] of report.tally) counts.set(event, (counts.get(event) ?? 0) + count);
    if (!report.failure) continue;
    const short = failed.length < shortenedMax ? await shortened(simulation, report, options) : report;
    const text = `seed ${short.seed}: ${short.failure?.message}\n  repeat it: ${commandOf(simulation, short, options)}`;
    failed.push(text);
    console.log(text);
    if (keep !== undefined) appendFileSync(keep, `${text}\n`);
  }
  const expected = runs >= enoughRuns && profile === undefined ? simulation.expectedEvents : [];
  const missing = expected.filter((event) => !counts.has(event));
  return { runs, counts, failed, missing, seconds: (performance.now() - beginMs) / 1000 };
}

/** The shortest run found that fails in the same way. */
export function shortened<Script, Profile extends string>(
  simulation: Simulation<Script, Profile>,
  failed: SimulationReport<Script>,
  options: SimulationOptions<Script, Profile>,
): Promise<SimulationReport<Script>> {
  const run = (script: Script) => simulation.run(failed.seed, { ...options, script });
  return shrink(failed, run, (script) => simulation.shorter(script));
}

/** The command that repeats a run with a trace. */
export function commandOf<Script, Profile extends string>(
  simulation: Simulation<Script, Profile>,
  { seed, script }: SimulationReport<Script>,
  { nodes, profile }: SimulationOptions<Script, Profile>,
): string {
  const steered = `${nodes === undefined ? "" : `--nodes ${nodes} `}${profile === undefined ? "" : `--profile ${profile} `}`;
  return `npm run -s sim -- ${simulation.name} ${steered}--from ${seed} --run ${simulation.scriptText(script)} --trace`;
}

/** Formats the counts, one event per line. */
export function countsText(counts: Tally): string {
  const sorted = [...counts].sort(([a], [b]) => (a < b ? -1 : 1));
  return sorted.map(([event, count]) => `${String(count).padStart(9)}  ${event}`).join("\n");
}
