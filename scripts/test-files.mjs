/**
 * Runs test files. A *job* is the files of one process: see `jobsOf`.
 * @module
 */
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { fillIdleTime } from "./idle-time.mjs";
import { report, root, run } from "./run.mjs";
import { hasTag, isDeterministic, isHeavy, jobsOf, mayRunAgain, measuresMemory } from "./tiers.mjs";

/** A file that takes longer is killed and counts as failed. */
const fileTimeoutMs = 15 * 60_000;
const longFileTimeoutMs = 90 * 60_000;
/** Bun's compilers take a fifth of a short test's CPU time, mostly for code that rarely runs again. */
const lateCompilers = {
  BUN_JSC_thresholdForJITAfterWarmUp: "3000",
  BUN_JSC_thresholdForOptimizeAfterWarmUp: "30000",
  BUN_JSC_thresholdForOptimizeAfterLongWarmUp: "30000",
  BUN_JSC_thresholdForOptimizeSoon: "30000",
};
/**
 * Bun's periodic garbage collections take a quarter of the CPU time of a node that has little to do. With a larger first
 * heap, most commands end before any collection.
 */
const rareCollections = { BUN_GC_TIMER_DISABLE: "1", BUN_JSC_largeHeapSize: String(64 << 20) };
/** How the report says that a test or hook has exceeded the default time limit, or its own. */
const timeoutPattern = /<failure type="(Timeout)?Error" message="test timed out( after \d+ms)?"/g;

/**
 * Runs several files at a time, because most of them spend half their time waiting. Some lanes run the heavy
 * files first. Except in the long tier, a file that merely timed out runs again at the end, on its own. Then
 * `firstOutput` in its result holds the output of the first run.
 */
export async function runTestFiles(files, { isLong }) {
  const reports = await mkdtemp(join(tmpdir(), "tailrace-test-"));
  const isolation = await findIsolation();
  const runOne = (job) => runJob(job, { reports, isLong, wrapper: hasTag(job[0], "online") ? [] : isolation });
  const results = [];
  const record = async (job) => {
    const result = await runOne(job);
    printResult(result);
    results.push(result);
  };
  const runNext = async (queue) => {
    while (queue.length > 0) await record(queue.shift());
  };
  const jobs = isLong ? files.map((file) => [file]) : jobsOf(files);
  const solo = jobs.filter(([file]) => hasTag(file, "solo"));
  const heavy = jobs.filter((job) => isHeavy(job[0]) && !solo.includes(job));
  const light = jobs.filter((job) => !isHeavy(job[0]) && !solo.includes(job));
  const heavyLane = () => runNext(heavy).then(() => runNext(light));
  const lanes = [heavyLane(), runNext(light).then(heavyLane)];
  // With more fixed lanes on two slow cores, a cluster of six nodes gets too little CPU time to finish its elections.
  if (!isLong) lanes.push(heavyLane(), runNext(light).then(heavyLane), fillIdleTime(light, record));
  await Promise.all(lanes);
  await runNext(solo);

  for (const first of results.filter((result) => result.hasMerelyTimedOut && !isLong)) {
    console.log(`${first.name} timed out: running it again by itself`);
    const second = await runOne(first.job);
    printResult(second);
    results[results.indexOf(first)] = { ...second, firstOutput: first.output };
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

/** Runs one job. The counts come from the report that `bun test` writes, never from the tests' output. */
async function runJob(job, { reports, isLong, wrapper }) {
  const [file] = job;
  const junit = join(reports, `${file.replaceAll("/", "_")}.xml`);
  await rm(junit, { force: true });
  // The empty pattern overrides bunfig.toml, which hides all but the quick tier.
  const flags = ["--path-ignore-patterns=", "--reporter=junit", `--reporter-outfile=${junit}`];
  const [command, ...args] = [...wrapper, "bun", "test", ...job.map((each) => `./${each}`), ...flags];
  const timeoutMs = isLong ? longFileTimeoutMs : fileTimeoutMs;
  // Simulations repeat their code, so they gain from the compilers.
  const compilers = isDeterministic(file) ? {} : lateCompilers;
  const env = isLong || job.some(measuresMemory) ? {} : { ...rareCollections, ...compilers };
  const { status, output, seconds } = await run(command, args, { timeoutMs, env });
  const xml = await readFile(junit, "utf8").catch(() => "");
  const [, head = ""] = /<testsuites ([^>]*)>/.exec(xml) ?? [];
  const count = (attribute) => Number(new RegExp(`\\b${attribute}="(\\d+)"`).exec(head)?.[1] ?? 0);
  const [tests, failures, skipped] = [count("tests"), count("failures"), count("skipped")];
  // Bun reports no test of a skipped `describe`, so only the reasons that `unless()` printed show that there was one.
  const reasons = [...new Set([...output.matchAll(/^# skip: (.*)$/gm)].map(([, reason]) => reason))];
  const skips = skipped > 0 && reasons.length === 0 ? ["no reason given"] : reasons;
  const reported = [...xml.matchAll(/^ {2}<testsuite name="([^"]*)"[^>]* tests="[1-9]/gm)].map(([, name]) =>
    resolve(root, name),
  );
  const empty = job.filter((each) => !reported.includes(resolve(root, each)));
  const failing = [...xml.matchAll(/^ {2}<testsuite name="([^"]*)"[^>]* failures="[1-9]/gm)].map(([, name]) => name);
  const fault = faultOf({ hasReport: head !== "", status, empty, failures, skips });
  const timeouts = xml.match(timeoutPattern)?.length ?? 0;
  const hasOnlyTimeouts = timeouts > 0 && timeouts === xml.match(/<(failure|error)\b/g).length;
  return {
    job,
    name: failing.join(", ") || (job.length === 1 ? file : `${file} and ${job.length - 1} more`),
    passed: tests - failures - skipped,
    failed: failures + (fault === undefined ? 0 : 1),
    // test/support/timeouts.mjs prints these lines.
    hasMerelyTimedOut: hasOnlyTimeouts && fault === undefined && !/^# unmet: /m.test(output) && mayRunAgain(file),
    skips,
    output: fault === undefined ? output : `${output}\nerror: ${fault}\n`,
    seconds,
  };
}

/** The faults of a job's run, apart from its failed tests. */
function faultOf({ hasReport, status, empty, failures, skips }) {
  if (!hasReport) return `the process ended before its tests, with status ${status}`;
  if (status !== (failures === 0 ? 0 : 1)) return `the process ended with status ${status}`;
  if (skips.length === 0) return empty.length > 0 ? `there is no test in ${empty.join(", ")}` : undefined;
  if (process.env.TAILRACE_TEST_NO_SKIPS === "1") return `TAILRACE_TEST_NO_SKIPS forbids skips: ${skips.join("; ")}`;
}

function printResult({ name, passed, failed, skips, output, seconds }) {
  const counts = failed > 0 ? `${passed} passed, ${failed} failed` : `${passed} passed`;
  report(failed === 0, name, skips.length > 0 ? `${counts}, some skipped` : counts, seconds);
  if (failed > 0) console.log(output.replace(/^/gm, "    ").trimEnd());
}
