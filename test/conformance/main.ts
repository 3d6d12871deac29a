/**
 * `npm run test:conformance [-- WORD…]`: runs the conformance programs of other projects against tailrace, on each
 * runtime. The arguments select programs (`h2spec`, `connect`) and runtimes (`bun`, `node`, `deno`). Prints the cases
 * that fail.
 * @module
 */
import { compileForNode, hasDeno, programsOf, type RuntimeProgram, removeCompiled } from "../support/runtimes.ts";
import { runConnectSuite } from "./connect.ts";
import { connectExceptions, type Exception, h2specExceptions } from "./exceptions.ts";
import { buildPrograms } from "./go-programs.ts";
import { runH2spec } from "./h2spec.ts";
import { judge, type Outcomes } from "./outcomes.ts";

interface Suite {
  readonly name: string;
  /** The program under test. */
  readonly source: string;
  readonly run: (program: RuntimeProgram) => Promise<Outcomes>;
  readonly exceptions: readonly Exception[];
}

const suites: readonly Suite[] = [
  { name: "h2spec", source: "src/cli/main.ts", run: runH2spec, exceptions: h2specExceptions },
  { name: "connect", source: "test/conformance/server.ts", run: runConnectSuite, exceptions: connectExceptions },
];
const runtimes = ["bun", "node", "deno"];

try {
  process.exitCode = (await main(process.argv.slice(2))) ? 0 : 1;
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exitCode = 1;
}

async function main(words: readonly string[]): Promise<boolean> {
  const names = suites.map(({ name }) => name);
  const unknown = words.find((word) => !names.includes(word) && !runtimes.includes(word));
  if (unknown !== undefined) throw new Error(`Unknown word "${unknown}": use ${[...names, ...runtimes].join(", ")}`);
  const chosenRuntimes = chosen(runtimes, words);
  if (!hasDeno && chosenRuntimes.includes("deno")) {
    throw new Error("npm did not install Deno, which is an optional package. Name the other runtimes: bun node");
  }
  buildPrograms();
  let isGood = true;
  try {
    for (const { name, source, run, exceptions } of suites) {
      if (!chosen(names, words).includes(name)) continue;
      if (chosenRuntimes.includes("node")) compileForNode(source);
      for (const program of programsOf(source)) {
        if (!chosenRuntimes.includes(program.runtime)) continue;
        const { summary, faults } = judge(await run(program), exceptions);
        console.log(`${name} on ${program.runtime}: ${summary}`);
        for (const fault of faults) console.log(fault.replace(/^/gm, "  "));
        if (faults.length > 0) isGood = false;
      }
    }
  } finally {
    removeCompiled();
  }
  return isGood;
}

/** The choices that the arguments name, or all if they name none. */
function chosen(all: readonly string[], words: readonly string[]): readonly string[] {
  const named = all.filter((one) => words.includes(one));
  return named.length === 0 ? all : named;
}
