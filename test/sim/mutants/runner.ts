/**
 * Runs mutants. A mutant is the source with one rule broken on purpose, and a test must fail because of it.
 * @module
 */
import { spawn } from "node:child_process";
import { join } from "node:path";
import type { SimulationName } from "../../../src/sim/runner/simulation.ts";
import { escaped } from "../../support/escaped.ts";
import type { Edits } from "./load.ts";
import { findMarkers } from "./markers.ts";
import { failureOf } from "./simulations.ts";

/** A change of one marked statement. */
export type Change = {
  /** The name in the marker above the statement. */
  readonly rule: string;
} & (
  | {
      /** Replaces the statement. If it is empty, the statement is removed. */
      readonly instead: string;
    }
  | {
      /** Is inserted above the statement, which is kept. It may be a guard such as `if (…)`. */
      readonly before: string;
    }
);

/** A broken rule, and the test or simulated runs that must detect it. */
export type Mutant = Change & {
  /** What is wrong in this mutant, in a sentence. */
  readonly broken: string;
  /** Changes to other statements that would otherwise still enforce the rule, or hide the violation. */
  readonly also?: readonly Change[];
  /** The test that must fail, as `FILE > NAME`. The first words of the name are enough if they match no other test. */
  readonly fails?: string;
  /** Simulated runs, one of which must fail. If `fails` is given, only `npm run test:long` tries them. */
  readonly runs?: {
    /** Number of seeds to try, starting at 1. */
    readonly seeds: number;
    /** The profile or steered run to use. By default, the runs are purely random. */
    readonly profile?: string;
    /**
     * A pattern that the failure message must match, such as an invariant's number or a message of the history checker.
     */
    readonly says?: RegExp;
  };
};

/** The mutants of one part of the source. */
export interface Mutants {
  readonly simulator: SimulationName;
  /**
   * A control test that must pass with every mutant, as `FILE > NAME`. If it fails, the mutant breaks more than its
   * rule.
   */
  readonly calm: string;
  readonly mutants: readonly Mutant[];
}

/** The result of running a mutant. */
export interface Outcome {
  /** Tests that failed, as they must. */
  readonly failed: readonly string[];
  /** Tests that passed, but should have failed. */
  readonly passed: readonly string[];
  readonly output: string;
}

const root = join(import.meta.dirname, "..", "..", "..");
const markers = await findMarkers(join(root, "src"));

/** A process that prints nothing for this long is considered hung, even on a slow machine. */
const silenceMaxMs = 60_000;

/**
 * Runs the test or the simulated runs that must detect a mutant.
 * @param options.withRuns Also simulates runs if the mutant has a test of its own. This takes much longer.
 * @throws {Error} if the mutant proves nothing: a marker or the test doesn't exist, or the control test fails, too.
 */
export async function tryMutant(of: Mutants, mutant: Mutant, { withRuns }: { withRuns: boolean }): Promise<Outcome> {
  const { fails, runs } = mutant;
  const edits = editsOf(mutant);
  const outcomes: Outcome[] = [];
  if (fails !== undefined) outcomes.push(await runTest(edits, fails, of.calm));
  if (runs && (withRuns || fails === undefined)) outcomes.push(await simulate(edits, of.simulator, runs));
  return {
    failed: outcomes.flatMap(({ failed }) => failed),
    passed: outcomes.flatMap(({ passed }) => passed),
    output: outcomes.map(({ output }) => output).join(""),
  };
}

function editsOf(mutant: Mutant): Edits {
  const edits: Record<string, Edits[string]> = {};
  for (const change of [mutant, ...(mutant.also ?? [])]) {
    const [marker, ...others] = markers.filter(({ rule }) => rule === change.rule);
    if (!marker || others.length > 0)
      throw new Error(`Exactly one marker must name the rule "${change.rule}": see npm run check`);
    const { path, begin, end } = marker;
    const edit = "before" in change ? { begin, end: begin, text: change.before } : { begin, end, text: change.instead };
    edits[path] = [...(edits[path] ?? []), edit].sort((a, b) => b.begin - a.begin);
  }
  return edits;
}

/** Runs the mutant's test and the control test in one process. */
async function runTest(edits: Edits, test: string, calm: string): Promise<Outcome> {
  const expected = locate(test);
  const other = locate(calm);
  const files = [...new Set([expected.file, other.file])];
  const pattern = `${expected.pattern.source}|${other.pattern.source}`;
  const { output, hangs } = await runBun(edits, ["test", "--path-ignore-patterns=", ...files, "-t", pattern]);
  const count = (what: string) => Number(new RegExp(`^ *(\\d+) ${what}$`, "m").exec(output)?.[1] ?? 0);
  const failures = [...output.matchAll(/^\(fail\) (.*)$/gm)].map(([, name = ""]) => name.replace(/ \[[\d.]+ms\]$/, ""));
  const error = (why: string) => new Error(`"${test}" proves nothing: ${why}\n${output}`);
  if (hangs) throw error("it never ends");
  if (usesUnknownName(output)) throw error("the mutant uses names that the source doesn't have");
  if (count("pass") + count("fail") !== 2) throw error("exactly one test must have this name");
  if (failures.some((name) => other.pattern.test(name))) throw error(`"${calm}" fails, too`);
  if (/ timed out after \d+ms/.test(output)) throw error("it ran out of time");
  return failures.length > 0 ? { failed: [test], passed: [], output } : { failed: [], passed: [test], output };
}

/** Whether a replaced statement uses names that the source lacks. If so, the test fails for the wrong reason. */
function usesUnknownName(output: string): boolean {
  return /^SyntaxError: | is not (?:defined|a function)\b/m.test(output);
}

function locate(test: string): { file: string; pattern: RegExp } {
  const [file, name] = test.split(" > ");
  if (name === undefined) throw new Error(`Write "FILE > NAME" instead of "${test}"`);
  return { file: `./${file}`, pattern: new RegExp(`(?:^| )${escaped(name)}(?![\\w-])`) };
}

/** Simulates seeds until a run fails as it must, then checks that the same run passes without the mutant. */
async function simulate(edits: Edits, simulator: SimulationName, runs: NonNullable<Mutant["runs"]>): Promise<Outcome> {
  const { seeds, profile, says } = runs;
  const what = `${seeds} runs${profile === undefined ? "" : ` of "${profile}"`}`;
  const script = join(import.meta.dirname, "first-failing-seed.ts");
  const args = [simulator, String(seeds), says?.source ?? "", ...(profile === undefined ? [] : [profile])];
  const { output, hangs } = await runBun(edits, ["run", script, ...args]);
  if (usesUnknownName(output)) throw new Error(`The mutant uses names that the source doesn't have:\n${output}`);
  const [, failing, why] = /^seed (\d+) fails: (.*)$/m.exec(output) ?? [];
  const hanging = hangs ? [...output.matchAll(/^seed (\d+) begins$/gm)].at(-1)?.[1] : undefined;
  const seed = failing ?? hanging;
  if (seed === undefined) return { failed: [], passed: [what], output };
  const failure = await failureOf(simulator, Number(seed), profile);
  if (failure) throw new Error(`Seed ${seed} of ${what} fails without the mutant, too: ${failure.message}`);
  return { failed: [`seed ${seed} of ${what} (${why ?? "it never ends"})`], passed: [], output };
}

/** Runs Bun with some of the source replaced. */
function runBun(edits: Edits, [command, ...args]: [string, ...string[]]): Promise<{ output: string; hangs: boolean }> {
  return new Promise((resolve, reject) => {
    const preload = join(import.meta.dirname, "load.ts");
    const child = spawn(join(root, "node_modules", ".bin", "bun"), [command, "--preload", preload, ...args], {
      cwd: root,
      // A test may need all its seeds to notice the mutant.
      env: { ...process.env, TAILRACE_TEST_LONG: "1", TAILRACE_MUTANT: JSON.stringify(edits) },
    });
    let output = "";
    let hangs = false;
    const kill = () => {
      hangs = true;
      // Use SIGKILL, because a process that is stuck in a microtask can't handle other signals.
      child.kill("SIGKILL");
    };
    let silence = setTimeout(kill, silenceMaxMs);
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding("utf8").on("data", (text: string) => {
        output += text;
        clearTimeout(silence);
        silence = setTimeout(kill, silenceMaxMs);
      });
    }
    child.on("error", reject);
    child.on("close", () => {
      clearTimeout(silence);
      resolve({ output, hangs });
    });
  });
}
