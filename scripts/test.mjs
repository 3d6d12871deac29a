/**
 * Runs tests, and ends with a summary whose last line is `N passed, N failed`. The exit status is 0 if nothing failed.
 *
 *     npm test                      the static checks and all test files, except those that take long
 *     npm run test:long             the files that take long, and more random runs (scripts/suite.mjs lists them)
 *     node scripts/test.mjs PATH…   the test files at these paths, without the static checks
 */
import { chmod, mkdtemp, readdir, rm, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { isAbsolute, join, relative, sep } from "node:path";
import { staticChecks } from "./checks.mjs";
import { buildExecutable } from "./executable.mjs";
import { buildConsole, report, root, shortRunEnvironment } from "./run.mjs";
import { heavy, inProcess, isolated, long, longer, slowUnits } from "./suite.mjs";
import { runTestFiles } from "./test-files.mjs";
import { printSummary } from "./test-summary.mjs";
import { installTools } from "./tools.mjs";

const paths = process.argv.slice(2);
const isLong = paths[0] === "--long";
if (isLong) process.env.TAILRACE_TEST_LONG = "1";
else Object.assign(process.env, shortRunEnvironment);

installTools();
await buildConsole();
const results = isLong || paths.length > 0 ? [] : await runStaticChecks();
const files = isLong || paths.length === 0 ? await suiteFiles(isLong) : await filesAt(paths);
const isRepeatable = (file) => !isIn(inProcess)(file);
const options = { isHeavy: isIn(heavy), isIsolated: isIn(isolated), isRepeatable, isLong };
results.push(...(await withExecutable(() => runTestFiles(files, options))));
process.exitCode = printSummary(results) ? 0 : 1;

/** Tests run the executable instead of the sources: see test/support/node-process.ts. */
async function withExecutable(runTests) {
  // The long tests run the sources, so that both are tested. When a test starts this runner, the executable already
  // exists.
  if (isLong || process.env.TAILRACE_TEST_EXECUTABLE !== undefined) return await runTests();
  const folder = await mkdtemp(join(tmpdir(), "tailrace-executable-"));
  try {
    // Some tests run it as another user.
    await chmod(folder, 0o755);
    process.env.TAILRACE_TEST_EXECUTABLE = join(folder, "tailrace");
    await buildExecutable(process.env.TAILRACE_TEST_EXECUTABLE);
    return await runTests();
  } finally {
    await rm(folder, { recursive: true });
  }
}

function isIn(list) {
  return (file) => list.some((start) => file.startsWith(start));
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

async function suiteFiles(isLong) {
  const files = await filesAt(["src", "test"]);
  const gone = [...long, ...longer, ...heavy, ...inProcess, ...isolated, ...slowUnits].filter(
    (start) => !files.some((file) => file.startsWith(start)),
  );
  if (gone.length > 0) throw new Error(`scripts/suite.mjs lists paths that match no test file: ${gone.join(", ")}`);
  return files.filter((file) => (isLong ? isIn([...long, ...longer])(file) : !isIn(long)(file)));
}

/** Finds the test files at these paths, which may be outside the checkout. Returns paths relative to the checkout. */
async function filesAt(paths) {
  const found = [];
  for (const path of paths) {
    const start = isAbsolute(path) ? path : join(root, path);
    const names = (await stat(start)).isDirectory() ? await readdir(start, { recursive: true }) : [""];
    found.push(...names.map((name) => relative(root, join(start, name)).split(sep).join("/")));
  }
  return [...new Set(found)].filter((name) => name.endsWith(".test.ts")).sort();
}
