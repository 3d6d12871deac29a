/** The runner behind `npm test`, on small test files. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { temporaryFolder } from "../support/data-folder.ts";

const root = fileURLToPath(new URL("../../", import.meta.url));
const folder = temporaryFolder();
const passes = `test("passes", () => {});`;
const fails = `test("fails", () => { throw new Error("it is broken"); });`;
const hangs = `test("hangs", { timeout: 10 }, () => new Promise(() => {}));`;
const imports = `
  import assert from "node:assert";
  import { existsSync, writeFileSync } from "node:fs";
  import { after, describe, test } from "node:test";
  import { unless } from "${root}test/support/skip.ts";
  import { until } from "${root}test/support/until.ts";`;

/** A file that runs `source` the first time, and passes from then on. */
function atFirst(source: string): string {
  return `
    const mark = import.meta.filename + ".ran";
    if (existsSync(mark)) { ${passes} } else { writeFileSync(mark, ""); ${source} }`;
}

/** Runs test files with the given sources. */
function run(name: string, sources: Readonly<Record<string, string>>, { flags = [] as string[], variables = {} } = {}) {
  const at = path.join(folder, name);
  fs.mkdirSync(at);
  for (const [file, source] of Object.entries(sources)) {
    fs.writeFileSync(path.join(at, `${file}.test.ts`), `${imports}\n${source}`);
  }
  const own = { TAILRACE_TEST_SEED: "", TAILRACE_TEST_NO_SKIPS: "", TAILRACE_TEST_EXECUTABLE: "unused" };
  const options = { cwd: root, encoding: "utf8", env: { ...process.env, ...own, ...variables } } as const;
  const { status, stdout } = spawnSync("node", ["scripts/test.mjs", ...flags, at], options);
  const [reruns, lastLine] = stdout.trimEnd().split("\n").slice(-2);
  return { status, stdout, reruns, lastLine };
}

const timeout = 120_000;

test("a test that fails only on its first run fails the run", { timeout }, () => {
  const { status, stdout, reruns, lastLine } = run("once", { a: atFirst(fails), b: passes });
  assert.deepEqual([status, reruns, lastLine], [1, "0 timed out and ran again", "1 passed, 1 failed"]);
  assert.match(stdout, /\nFailed:\n {2}.+once\/a\.test\.ts \(1\)\n.*it is broken/);
});

test("a file that merely timed out runs again, and the line before the last counts it", { timeout }, () => {
  const byDefault = `(await import("bun:test")).setDefaultTimeout(10); test("hangs", () => new Promise(() => {}));`;
  const { status, stdout, reruns, lastLine } = run("slow", { a: atFirst(hangs), b: atFirst(byDefault) });
  assert.deepEqual([status, reruns, lastLine], [0, "2 timed out and ran again", "2 passed, 0 failed"]);
  assert.match(stdout, /\nTimed out, and ran again.*\n {2}.+slow\/[ab]\.test\.ts\n/);
});

test("quick files share a process, and one that fails once or has no test is named", { timeout }, () => {
  const { status, stdout, lastLine } = run("shared", { "a.quick": passes, "b.quick": atFirst(fails), "c.quick": "" });
  assert.deepEqual([status, lastLine], [1, "1 passed, 2 failed"]);
  assert.match(stdout, /\nFailed:\n {2}\S+\/b\.quick\.test\.ts .*there is no test in \S+\/c\.quick\.test\.ts\n/s);
});

test("a file that times out twice fails", { timeout }, () => {
  const { status, reruns, lastLine } = run("hanging", { a: hangs });
  assert.deepEqual([status, reruns, lastLine], [1, "1 timed out and ran again", "0 passed, 1 failed"]);
});

test("any other fault fails its file at once, also beside a timeout", { timeout }, () => {
  const faults = {
    "failed-test": hangs + fails,
    "failed-hook": `${hangs} after(() => { throw new Error("it is broken"); });`,
    "unmet-condition": `test("waits", { timeout: 10 }, () => until(() => false));`,
    "late-assertion": `
      const { promise, resolve } = Promise.withResolvers();
      test("is late", { timeout: 10 }, () => promise.then(() => assert.equal(1, 2)));
      test("follows", () => resolve());`,
    "call-timeout": `test("calls", () => { throw new DOMException("The operation timed out.", "TimeoutError"); });`,
    "crashed-server": `
      const { ServerProcess } = await import("${root}test/support/node-process.ts");
      test("serves", () => new ServerProcess(["echo", "The node failed because of a bug"]).ended);`,
    crash: `${hangs} test("crashes", () => process.exit(3));`,
    "early-exit": `unless(false, "no moon"); ${fails} test("exits", () => process.exit(0));`,
    "missing-import": `await import("./missing.ts"); ${passes}`,
    "no-test": "",
  };
  const sources = Object.fromEntries(Object.entries(faults).map(([name, source]) => [name, atFirst(source)]));
  const { status, stdout, reruns } = run("faults", sources);
  assert.deepEqual([status, reruns, stdout.match(/^ok .*/gm)], [1, "0 timed out and ran again", null], stdout);
});

test("the long tier gives all files the seed that it prints, and runs none again", { timeout }, () => {
  const source = atFirst(`console.log("got", (await import("${root}test/support/seeded.ts")).seedOfRun); ${hangs}`);
  const { status, stdout, reruns } = run("long", { a: source, b: source }, { flags: ["--long"] });
  const [, seed] = /^TAILRACE_TEST_SEED=(\d+) repeats/m.exec(stdout) ?? [];
  assert.deepEqual([status, reruns], [1, "0 timed out and ran again"]);
  assert.deepEqual(stdout.match(/(?<=got )\d+/g), [seed, seed]);
  const repeated = run("repeated", { a: source }, { flags: ["--long"], variables: { TAILRACE_TEST_SEED: seed } });
  assert.deepEqual(repeated.stdout.match(/(?<=got )\d+/g), [seed]);
});

test("a process that a test leaves behind ends with its file", { timeout }, () => {
  const leaves = `
    import { spawn } from "node:child_process";
    test("leaves a process", () => spawn("sleep", ["600"], { stdio: "inherit" }).unref());`;
  // The process inherits the runner's pipe, and would keep the run alive.
  const { lastLine } = run("left", { a: leaves });
  assert.equal(lastLine, "1 passed, 0 failed");
});

const moon = `"needs a moon", unless(false, "there is no moon here")`;
const skipping = {
  test: `test(${moon}, () => {});`,
  suite: `describe(${moon}, () => { ${fails} });`,
  beside: `describe(${moon}, () => { ${fails} }); ${passes}`,
};

test("a skipped test or suite is listed with its reason", { timeout }, () => {
  const { status, stdout, lastLine } = run("skips", skipping);
  assert.deepEqual([status, lastLine], [0, "1 passed, 0 failed"], stdout);
  assert.match(stdout, /\nSkipped on this machine.*(\n {2}.+\.test\.ts: there is no moon here){3}\n/);
});

test("a skip fails where skips are forbidden", { timeout }, () => {
  const { status, lastLine } = run("no-skips", skipping, { variables: { TAILRACE_TEST_NO_SKIPS: "1" } });
  assert.deepEqual([status, lastLine], [1, "1 passed, 3 failed"]);
});

test("a run names its ten slowest files, the slowest first", { timeout }, () => {
  const { stdout } = run("slowest", Object.fromEntries([..."abcdefghijk"].map((name) => [name, passes])));
  const times = (pattern: RegExp) => [...stdout.matchAll(pattern)].map(([, seconds]) => Number(seconds));
  const all = times(/^ok .* \(([\d.]+) s\)$/gm).sort((a, b) => b - a);
  assert.equal(all.length, 11);
  assert.deepEqual(times(/^ +([\d.]+) s {2}.*\.test\.ts$/gm), all.slice(0, 10));
});

test("a folder without test files is an error", { timeout }, () => {
  const { status, lastLine } = run("empty", {});
  assert.equal(status, 1);
  assert.equal(lastLine, "0 passed, 1 failed");
});

test("idle cores get more files, but not those that a container may not use", { timeout }, () => {
  const script = `
    import { syncBuiltinESMExports } from "node:module";
    import os from "node:os";
    import { fillIdleTime } from "./scripts/idle-time.mjs";
    for (const foreignCores of [1, 0]) {
      os.cpus = () => Array(os.availableParallelism() + foreignCores).fill({ times: { idle: performance.now() } });
      syncBuiltinESMExports();
      await fillIdleTime([foreignCores], async (job) => console.log("ran beside", job, "foreign cores"));
    }`;
  const { stdout, stderr } = spawnSync("node", ["--input-type=module", "-e", script], { cwd: root, encoding: "utf8" });
  assert.equal(stdout + stderr, "ran beside 0 foreign cores\n");
});
