/**
 * `npm run sim -- [node|log|cluster|…]`: simulates one part of tailrace, `cluster` by default. `--help` lists the
 * options.
 * @module
 */
import { Argument, Command, InvalidArgumentError } from "commander";
import { countsText, runCampaign } from "../runner/campaign.ts";
import { profileNamed, type SimulationName, simulationNames } from "../runner/simulation.ts";
import { loadSimulation } from "./load-simulation.ts";

interface Flags {
  readonly seeds: number;
  readonly from: number;
  readonly nodes?: number;
  readonly profile?: string;
  readonly hours?: number;
  readonly keep: string;
  readonly run?: string;
  readonly trace?: true;
}

const simulations = await Promise.all(simulationNames.map(loadSimulation));
const profiles = simulations.map(({ name, profiles }) => `  ${name.padEnd(11)}${profiles.join(", ") || "none"}`);

const program = new Command("npm run sim --")
  .description("Runs a part of tailrace in virtual time, with faults. A seed determines the whole run.")
  .addArgument(new Argument("[simulator]", "the part to simulate").choices(simulationNames).default("cluster"))
  .option("--seeds <count>", "number of runs", wholeNumberFrom(1), 100)
  .option("--from <seed>", "first seed", wholeNumberFrom(0), 1)
  .option("--nodes <count>", "nodes of each cluster; by default, the seed determines it", wholeNumberFrom(1))
  .option("--profile <name>", "make some faults more frequent; for node, run this workload alone, without incidents")
  .option("--hours <hours>", "run for this time instead of a number of seeds", hoursIn)
  .option("--keep <file>", "with --hours: append the seeds that fail to this file", "sim-failures.txt")
  .option("--run <word>", "repeat a shortened run from the word that its failure printed; give its seed with --from")
  .option("--trace", "run only the seed given with --from, and print every event")
  .addHelpText("after", `\nProfiles:\n${profiles.join("\n")}`)
  .action(async (name: SimulationName, flags: Flags) => {
    process.exitCode = (await simulate(name, flags)) ? 0 : 1;
  });
await program.parseAsync();

/** Resolves with whether all runs passed. */
async function simulate(name: SimulationName, flags: Flags): Promise<boolean> {
  const simulation = await loadSimulation(name);
  const { from, nodes, hours, trace } = flags;
  if (nodes !== undefined && !simulation.hasNodes) program.error(`error: the ${name} simulator has no option --nodes`);
  if (nodes === 1 && name !== "node") program.error(`error: the ${name} simulator needs at least 2 nodes`);
  const profile = parsed(flags.profile, (text) => profileNamed(simulation, text));
  const script = parsed(flags.run, (text) => simulation.readScript(text));
  if (script !== undefined || trace) {
    const print = trace && ((line: string) => console.log(line));
    const { failure } = await simulation.run(from, { nodes, profile, script, trace: print });
    console.log(failure ? `seed ${from} fails: ${failure.message}` : `seed ${from} passes`);
    return failure === undefined;
  }
  const limits = hours === undefined ? { seeds: flags.seeds } : { seeds: Infinity, maxMs: hours * 3_600_000 };
  const keep = hours === undefined ? undefined : flags.keep;
  const report = await runCampaign(simulation, { from, nodes, profile, keep, ...limits });
  const { runs, counts, failed, missing, seconds } = report;
  console.log(countsText(counts));
  for (const event of missing) console.log(`expected in ${runs} runs, but never occurred: ${event}`);
  console.log(`${runs - failed.length} runs passed, ${failed.length} failed, in ${seconds.toFixed(1)} s`);
  return failed.length + missing.length === 0;
}

/** Parses an option. Exits with a message if it is invalid. */
function parsed<T>(text: string | undefined, parse: (text: string) => T): T | undefined {
  if (text === undefined) return undefined;
  try {
    return parse(text);
  } catch (error) {
    if (error instanceof RangeError) program.error(`error: ${error.message}`);
    throw error;
  }
}

function wholeNumberFrom(min: number): (text: string) => number {
  return (text) => {
    const number = /^\d+$/.test(text) ? Number(text) : -1;
    if (number >= min && Number.isSafeInteger(number)) return number;
    throw new InvalidArgumentError(`Expected a whole number of at least ${min}.`);
  };
}

function hoursIn(text: string): number {
  const hours = Number(text);
  if (hours > 0) return hours;
  throw new InvalidArgumentError("Expected a number above 0.");
}
