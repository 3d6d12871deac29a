/**
 * Runs test files, each in its own process, so that files share no state and a crash affects only one file.
 * @module
 */
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { report, run, testTimeout } from "./run.mjs";

/** A file that takes longer is killed and counts as failed. */
const fileTimeoutMs = 15 * 60_000;
const longFileTimeoutMs = 90 * 60_000;

/**
 * Runs several files at a time, because most of them spend half their time waiting. Half of the lanes run the heavy
 * files first. A repeatable file that fails runs again at the end, on its own. If it then passes, `unstable` in its
 * result holds the output of the first run.
 */
export async function runTestFiles(files, { isHeavy, isIsolated, isRepeatable, isLong }) {
  const reports = await mkdtemp(join(tmpdir(), "tailrace-test-"));
  const timeoutMs = isLong ? longFileTimeoutMs : fileTimeoutMs;
  const runOne = (file) => runFile(file, { reports, timeoutMs, isIsolated: isIsolated(file) });
  const results = [];
  const runNext = async (queue) => {
    for (let file = queue.shift(); file !== undefined; file = queue.shift()) {
      const result = await runOne(file);
      printResult(result);
      results.push(result);
    }
  };
  const heavy = files.filter(isHeavy);
  const light = files.filter((file) => !isHeavy(file));
  const heavyLane = () => runNext(heavy).then(() => runNext(light));
  // The long suite has only two lanes, so both may run heavy files.
  const lanes = isLong
    ? [heavyLane(), runNext(light).then(heavyLane)]
    : [heavyLane(), runNext(light), heavyLane(), runNext(light)];
  await Promise.all(lanes);

  for (const first of results.filter((result) => result.failed > 0 && isRepeatable(result.name))) {
    console.log(`${first.name} failed: running it again by itself`);
    const second = await runOne(first.name);
    printResult(second);
    results[results.indexOf(first)] = second.failed > 0 ? second : { ...second, unstable: first.output };
  }
  await rm(reports, { recursive: true });
  return results;
}

/** An isolated file gets a network namespace with only a loopback interface, if this machine can create one. */
async function runBun(args, { timeoutMs, isIsolated }) {
  const inNamespace = ["--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"];
  const hasNamespace = isIsolated && (await run("unshare", [...inNamespace, "true"])).status === 0;
  return await (hasNamespace
    ? run("unshare", [...inNamespace, "bun", ...args], { timeoutMs })
    : run("bun", args, { timeoutMs }));
}

/** Runs one file. The counts come from the report that `bun test` writes, never from the tests' output. */
async function runFile(file, { reports, ...options }) {
  const junit = join(reports, `${file.replaceAll("/", "_")}.xml`);
  await rm(junit, { force: true });
  const args = ["test", `./${file}`, testTimeout, "--reporter=junit", `--reporter-outfile=${junit}`];
  const { status, output, seconds } = await runBun(args, options);
  const xml = await readFile(junit, "utf8").catch(() => "");
  const [, head = ""] = /<testsuites ([^>]*)>/.exec(xml) ?? [];
  const count = (attribute) => Number(new RegExp(`\\b${attribute}="(\\d+)"`).exec(head)?.[1] ?? 0);
  const [tests, failures, skipped] = [count("tests"), count("failures"), count("skipped")];
  // A file that crashed ends with an error but has no failed test. A file without tests ends without an error.
  const hasCrashed = (status !== 0 && failures === 0) || tests === 0;
  const isEmpty = tests === 0 && status === 0;
  return {
    name: file,
    passed: tests - failures - skipped,
    failed: failures + (hasCrashed ? 1 : 0),
    skips: skipped === 0 ? [] : skipsIn(output),
    output: isEmpty ? `${output}\nerror: there is no test in this file\n` : output,
    seconds,
  };
}

/** The skipped tests, each with the reason that `unless()` of test/support/skip.ts printed. */
function skipsIn(output) {
  const reasons = [...output.matchAll(/^# skip: (.*)$/gm)].map(([, reason]) => reason);
  const why = reasons.length === 0 ? "no reason given" : [...new Set(reasons)].join("; ");
  const names = [...output.matchAll(/^\((?:skip|todo)\) (.*?)(?: \[[\d.]+ms\])?$/gm)].map(([, name]) => name);
  return names.map((name) => `${name}: ${why}`);
}

function printResult({ name, passed, failed, output, seconds }) {
  const counts = failed > 0 ? `${passed} passed, ${failed} failed` : `${passed} passed`;
  report(failed === 0, name, counts, seconds);
  if (failed > 0) console.log(output.replace(/^/gm, "    ").trimEnd());
}
