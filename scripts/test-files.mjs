/**
 * Runs test files, each in its own process, so that files share no state and a crash affects only one file.
 * @module
 */
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { report, run } from "./run.mjs";
import { hasTag, isDeterministic, isHeavy } from "./tiers.mjs";

/** A file that takes longer is killed and counts as failed. */
const fileTimeoutMs = 15 * 60_000;
const longFileTimeoutMs = 90 * 60_000;

/**
 * Runs several files at a time, because most of them spend half their time waiting. Half of the lanes run the heavy
 * files first. Unless it is deterministic, a file that fails runs again at the end, on its own. If it then passes,
 * `unstable` in its result holds the output of the first run.
 */
export async function runTestFiles(files, { isLong }) {
  const reports = await mkdtemp(join(tmpdir(), "tailrace-test-"));
  const timeoutMs = isLong ? longFileTimeoutMs : fileTimeoutMs;
  const isolation = await findIsolation();
  const runOne = (file) => runFile(file, { reports, timeoutMs, wrapper: hasTag(file, "online") ? [] : isolation });
  const results = [];
  const runNext = async (queue) => {
    for (let file = queue.shift(); file !== undefined; file = queue.shift()) {
      const result = await runOne(file);
      printResult(result);
      results.push(result);
    }
  };
  const solo = files.filter((file) => hasTag(file, "solo"));
  const heavy = files.filter((file) => isHeavy(file) && !solo.includes(file));
  const light = files.filter((file) => !isHeavy(file) && !solo.includes(file));
  const heavyLane = () => runNext(heavy).then(() => runNext(light));
  // The long suite has only two lanes, so both may run heavy files.
  const lanes = isLong
    ? [heavyLane(), runNext(light).then(heavyLane)]
    : [heavyLane(), runNext(light), heavyLane(), runNext(light)];
  await Promise.all(lanes);
  await runNext(solo);

  for (const first of results.filter((result) => result.failed > 0 && !isDeterministic(result.name))) {
    console.log(`${first.name} failed: running it again by itself`);
    const second = await runOne(first.name);
    printResult(second);
    results[results.indexOf(first)] = second.failed > 0 ? second : { ...second, unstable: first.output };
  }
  await rm(reports, { recursive: true });
  return results;
}

/**
 * The command that runs a file in a network namespace with only a loopback interface. Empty if this user can't create
 * one. There a test can't download anything, be reached by another machine, or take another file's port. Chromium
 * also needs it: it aborts its requests when another test adds or removes a network interface.
 */
async function findIsolation() {
  const args = ["--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"];
  return (await run("unshare", [...args, "true"])).status === 0 ? ["unshare", ...args] : [];
}

/** Runs one file. The counts come from the report that `bun test` writes, never from the tests' output. */
async function runFile(file, { reports, timeoutMs, wrapper }) {
  const junit = join(reports, `${file.replaceAll("/", "_")}.xml`);
  await rm(junit, { force: true });
  // The empty pattern overrides bunfig.toml, which hides all but the quick tier.
  const flags = ["--path-ignore-patterns=", "--reporter=junit", `--reporter-outfile=${junit}`];
  const [command, ...args] = [...wrapper, "bun", "test", `./${file}`, ...flags];
  const { status, output, seconds } = await run(command, args, { timeoutMs });
  const xml = await readFile(junit, "utf8").catch(() => "");
  const [, head = ""] = /<testsuites ([^>]*)>/.exec(xml) ?? [];
  const count = (attribute) => Number(new RegExp(`\\b${attribute}="(\\d+)"`).exec(head)?.[1] ?? 0);
  const [tests, failures, skipped] = [count("tests"), count("failures"), count("skipped")];
  // Bun reports no test of a skipped `describe`, so only the reasons that `unless()` printed show that there was one.
  const reasons = [...new Set([...output.matchAll(/^# skip: (.*)$/gm)].map(([, reason]) => reason))];
  const isEmpty = tests === 0 && status === 0 && reasons.length === 0;
  // A file that crashed ends with an error but has no failed test.
  const hasCrashed = (status !== 0 && failures === 0) || isEmpty;
  return {
    name: file,
    passed: tests - failures - skipped,
    failed: failures + (hasCrashed ? 1 : 0),
    skips: skipped > 0 && reasons.length === 0 ? ["no reason given"] : reasons,
    output: isEmpty ? `${output}\nerror: there is no test in this file\n` : output,
    seconds,
  };
}

function printResult({ name, passed, failed, skips, output, seconds }) {
  const counts = failed > 0 ? `${passed} passed, ${failed} failed` : `${passed} passed`;
  report(failed === 0, name, skips.length > 0 ? `${counts}, some skipped` : counts, seconds);
  if (failed > 0) console.log(output.replace(/^/gm, "    ").trimEnd());
}
