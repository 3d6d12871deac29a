/**
 * `npm run test:conformance [-- WORD… [--only PATTERN]]`: runs the conformance programs of other projects against
 * tailrace, on each runtime, and prints the cases that fail. The words select programs (`h2spec`, `connect`,
 * `durable-streams`), runtimes (`bun`, `node`, `deno`) and the setups of `durable-streams` (`standalone`, `cluster`).
 * `--only` selects the cases of `durable-streams` whose names match a regular expression, and ignores the exceptions.
 * @module
 */
import "../support/aws-environment.ts";
import { parseArgs } from "node:util";
import { compileForNode, hasDeno, programsOf, type RuntimeProgram, removeCompiled } from "../support/runtimes.ts";
import { seedOfRun } from "../support/seeded.ts";
import { forbidsSkips } from "../support/skip.ts";
import type { Download } from "../tools/download.ts";
import { downloads } from "../tools/downloads.ts";
import { runConnectSuite } from "./connect.ts";
import { type RunOptions, runOnCluster, runOnStandaloneNode } from "./durable-streams/run.ts";
import { connectExceptions, durableStreamsExceptions, type Exception, h2specExceptions } from "./exceptions.ts";
import { runH2spec } from "./h2spec.ts";
import { judge, type Outcomes } from "./outcomes.ts";

interface Suite {
  readonly name: string;
  /** Distinguishes the runs of a suite that tests several deployments. */
  readonly setup?: string;
  /** The program under test. */
  readonly source: string;
  /** The suite's own program, unless `npm ci` installs it. */
  readonly download?: Download;
  readonly run: (options: RuntimeProgram & RunOptions) => Promise<Outcomes>;
  readonly exceptions: readonly Exception[];
}

const cli = "src/cli/main.ts";
const download = downloads.conformance;
const suites: readonly Suite[] = [
  { name: "h2spec", source: cli, download, run: runH2spec, exceptions: h2specExceptions },
  {
    name: "connect",
    source: "test/conformance/server.ts",
    download,
    run: runConnectSuite,
    exceptions: connectExceptions,
  },
  {
    name: "durable-streams",
    setup: "standalone",
    source: cli,
    run: runOnStandaloneNode,
    exceptions: durableStreamsExceptions,
  },
  { name: "durable-streams", setup: "cluster", source: cli, run: runOnCluster, exceptions: durableStreamsExceptions },
];
const names = [...new Set(suites.map(({ name }) => name))];
const setups = suites.flatMap(({ setup }) => setup ?? []);
const runtimes = ["bun", "node", "deno"];

try {
  const { positionals, values } = parseArgs({ allowPositionals: true, options: { only: { type: "string" } } });
  process.exitCode = (await main(positionals, values.only)) ? 0 : 1;
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exitCode = 1;
}

async function main(words: readonly string[], only: string | undefined): Promise<boolean> {
  const known = [...names, ...setups, ...runtimes];
  const unknown = words.find((word) => !known.includes(word));
  if (unknown !== undefined) throw new Error(`Unknown word "${unknown}": use ${known.join(", ")}`);
  const chosenRuntimes = chosen(runtimes, words);
  if (!hasDeno && chosenRuntimes.includes("deno")) {
    throw new Error("npm did not install Deno, which is an optional package. Name the other runtimes: bun node");
  }
  if (only !== undefined && chosen(names, words).some((name) => name !== "durable-streams")) {
    throw new Error("Only durable-streams can select cases: name it, or remove --only");
  }
  console.log(`TAILRACE_TEST_SEED=${seedOfRun}`);
  let [passed, failed] = [0, 0];
  try {
    for (const { name, setup, source, download, run, exceptions } of suites) {
      if (!chosen(names, words).includes(name)) continue;
      if (setup !== undefined && !chosen(setups, words).includes(setup)) continue;
      if (download?.isInstalled === false) {
        console.log(`${name} is skipped: ${download.hint}`);
        if (forbidsSkips) failed += 1;
        continue;
      }
      if (chosenRuntimes.includes("node")) compileForNode(source);
      for (const program of programsOf(source)) {
        if (!chosenRuntimes.includes(program.runtime)) continue;
        const outcomes = await run({ ...program, only });
        const { summary, faults } = judge(outcomes, only === undefined ? exceptions : []);
        console.log(`${name}${setup === undefined ? "" : ` (${setup})`} on ${program.runtime}: ${summary}`);
        for (const fault of faults) console.log(fault.replace(/^/gm, "  "));
        passed += outcomes.cases - outcomes.failures.size;
        failed += faults.length;
      }
    }
  } finally {
    removeCompiled();
  }
  if (passed + failed === 0) throw new Error("No case ran: each chosen suite was skipped");
  console.log(`\n${passed} passed, ${failed} failed`);
  return failed === 0;
}

/** The choices that the arguments name, or all if they name none. */
function chosen(all: readonly string[], words: readonly string[]): readonly string[] {
  const named = all.filter((one) => words.includes(one));
  return named.length === 0 ? all : named;
}
