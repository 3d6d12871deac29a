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
/** The first run leaves a marker file, so that the second run passes. */
const failsOnce = `
  import { existsSync, writeFileSync } from "node:fs";
  test("fails once", () => {
    const mark = import.meta.filename + ".ran";
    if (existsSync(mark)) return;
    writeFileSync(mark, "");
    throw new Error("it came too early");
  });`;

/** Runs test files with the given sources. */
function run(name: string, sources: Readonly<Record<string, string>>) {
  const at = path.join(folder, name);
  fs.mkdirSync(at);
  for (const [file, source] of Object.entries(sources)) {
    fs.writeFileSync(path.join(at, `${file}.test.ts`), `import { test } from "node:test";\n${source}`);
  }
  const { status, stdout } = spawnSync("node", ["scripts/test.mjs", at], { cwd: root, encoding: "utf8" });
  const [, summary = ""] = stdout.split(/\n(?=\n(?:Skipped|Unstable|Failed|\d+ passed))/);
  return { status, stdout, summary, lastLine: stdout.trimEnd().split("\n").at(-1) };
}

const timeout = 60_000;

test("a file that fails once and then passes counts as passed and is named as unstable", { timeout }, () => {
  const { status, stdout, summary, lastLine } = run("unstable", { a: failsOnce, b: passes });
  assert.equal(status, 0, stdout);
  assert.equal(lastLine, "2 passed, 0 failed");
  assert.match(summary, /^\nUnstable: 1 .*\n {2}.+unstable\/a\.test\.ts\n.*it came too early/);
  assert.doesNotMatch(stdout, /\nFailed:/);
});

test("a file that always fails is run twice and counts as failed once", { timeout }, () => {
  const { status, stdout, lastLine } = run("broken", { a: fails, b: passes });
  assert.equal(status, 1);
  assert.equal(lastLine, "1 passed, 1 failed");
  assert.equal(stdout.match(/^FAILED {2}.+a\.test\.ts: 0 passed, 1 failed/gm)?.length, 2);
  assert.match(stdout, /\nFailed:\n {2}.+broken\/a\.test\.ts \(1\)\n.*it is broken/);
  assert.doesNotMatch(stdout, /\nUnstable/);
});

for (const { what, source } of [
  { what: "ends in its middle", source: `${passes} test("crashes", () => process.exit(3));` },
  { what: "can't be loaded", source: `import "./missing.ts"; ${passes}` },
  { what: "has no test", source: "" },
]) {
  test(`a file that ${what} counts as failed`, { timeout }, () => {
    const { status, lastLine } = run(what.replaceAll(/\W/g, "-"), { a: source });
    assert.equal(status, 1);
    assert.match(lastLine ?? "", /^\d passed, 1 failed$/);
  });
}

test("a process that a test leaves behind ends with its file", { timeout }, () => {
  const leaves = `
    import { spawn } from "node:child_process";
    test("leaves a process", () => spawn("sleep", ["600"], { stdio: "inherit" }).unref());`;
  // The process inherits the runner's pipe, and would keep the run alive.
  const { lastLine } = run("left", { a: leaves });
  assert.equal(lastLine, "1 passed, 0 failed");
});

const moon = `"needs a moon", unless(false, "there is no moon here")`;
for (const [what, source, passed] of [
  ["test", `test(${moon}, () => {});`, 0],
  ["suite", `describe(${moon}, () => { ${fails} });`, 0],
  ["suite beside a test", `describe(${moon}, () => { ${fails} }); ${passes}`, 1],
] as const) {
  test(`a skipped ${what} is listed with its reason`, { timeout }, () => {
    const imports = `import { describe } from "node:test"; import { unless } from "${root}test/support/skip.ts";`;
    const { status, summary, lastLine } = run(what, { a: imports + source });
    assert.deepEqual([status, lastLine], [0, `${passed} passed, 0 failed`]);
    assert.match(summary, /^\nSkipped on this machine.*\n {2}.+a\.test\.ts: there is no moon here$/);
  });
}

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
