/**
 * Runs tests, and ends with a summary whose last line is `N passed, N failed`. The exit status is 0 if nothing failed.
 *
 *     npm test               the static checks and the quick tier
 *     npm run test:system    the system tier
 *     npm run test:long      the long tier
 *     … -- PATH…             instead, the files at these paths, whatever their tier
 *     … -- --part 2/6        only the second of six parts of the files
 *     … -- --list            prints the files, and runs nothing
 */
import { randomInt } from "node:crypto";
import { rmSync } from "node:fs";
import { chmod, mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { staticChecks } from "./checks.mjs";
import { buildExecutable } from "./executable.mjs";
import { report, shortRunEnvironment } from "./run.mjs";
import { runTestFiles } from "./test-files.mjs";
import { printSummary } from "./test-summary.mjs";
import { filesAt, tiers } from "./tiers.mjs";

const { files, seed, isLong, isListing, hasStaticChecks } = await readArguments().catch((error) => {
  console.error(
    `Cannot run the tests: ${error.message.split(". ")[0]}\nUsage: npm test -- [--system | --long] [--part K/N] [--list] [PATH…]`,
  );
  process.exit(2);
});

if (isListing) console.log(files.join("\n"));
else {
  Object.assign(process.env, isLong ? { TAILRACE_TEST_LONG: "1" } : shortRunEnvironment);
  process.env.TAILRACE_TEST_SEED = seed;
  console.log(`TAILRACE_TEST_SEED=${seed}`);
  const [checks, tests] = await withExecutable(() =>
    Promise.all([hasStaticChecks ? runStaticChecks() : [], runTestFiles(files, { isLong })]),
  );
  process.exitCode = printSummary([...checks, ...tests]) ? 0 : 1;
}

async function readArguments() {
  const flag = { type: "boolean" };
  const options = { system: flag, long: flag, list: flag, part: { type: "string", default: "1/1" } };
  const { values, positionals: paths } = parseArgs({ options, allowPositionals: true });
  const tier = ["long", "system"].find((name) => values[name]) ?? "quick";
  // Only the long tier draws a seed, so that a push never fails because of an unrelated input.
  const seed = process.env.TAILRACE_TEST_SEED || String(tier === "long" ? randomInt(1, 1e9) : 1);
  if (!/^[1-9]\d{0,9}$/.test(seed)) throw new Error(`TAILRACE_TEST_SEED must be a positive integer, not "${seed}"`);
  const [, part = 0, parts = 0] = /^(\d+)\/(\d+)$/.exec(values.part)?.map(Number) ?? [];
  if (part < 1 || part > parts) throw new Error(`--part must look like 2/6, not "${values.part}"`);
  const files = paths.length > 0 ? await filesAt(paths) : (await filesAt(["src", "test"])).filter(tiers[tier]);
  return {
    seed,
    // Neighbours take similar times, so they go to different parts.
    files: files.filter((_, at) => at % parts === part - 1),
    isLong: tier === "long",
    isListing: values.list === true,
    hasStaticChecks: tier === "quick" && paths.length === 0 && part === 1,
  };
}

/** Tests run the executable instead of the sources: see test/support/node-process.ts. */
async function withExecutable(runTests) {
  // When a test starts this runner, everything is already built.
  if (process.env.TAILRACE_TEST_EXECUTABLE !== undefined) return await runTests();
  const folder = await mkdtemp(join(tmpdir(), "tailrace-executable-"));
  // A signal ends the run with an exit, too.
  process.once("exit", () => rmSync(folder, { recursive: true }));
  // Some tests run it as another user.
  await chmod(folder, 0o755);
  process.env.TAILRACE_TEST_EXECUTABLE = join(folder, "tailrace");
  await buildExecutable(process.env.TAILRACE_TEST_EXECUTABLE);
  return await runTests();
}

async function runStaticChecks() {
  const results = [];
  for (const { name, findProblems } of staticChecks) {
    const begin = performance.now();
    const output = await findProblems();
    const failed = output === "" ? 0 : 1;
    report(failed === 0, name, "", (performance.now() - begin) / 1000);
    if (failed > 0) console.log(output.trimEnd());
    results.push({ name, passed: 1 - failed, failed, skips: [], output });
  }
  return results;
}
