/** Which command runs which test file, and what `.ci/run` makes of their results. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { run } from "../support/commands.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { read, root } from "../support/doc-pages.ts";

const folder = temporaryFolder();
const bun = path.join(root, "node_modules", ".bin", "bun");
const listed = (...args: string[]) =>
  run(root, "node", "scripts/test.mjs", "--list", ...args)
    .trim()
    .split("\n");
const all = listed("src", "test");
const quick = listed();

function write(file: string, text: string): void {
  fs.mkdirSync(path.dirname(path.join(folder, file)), { recursive: true });
  fs.writeFileSync(path.join(folder, file), text, { mode: 0o755 });
}

test("each file is quick, a system test or long, and has only known tags", () => {
  const onlyLong = listed("--long").filter((file) => file.endsWith(".long.test.ts"));
  assert.deepEqual([...quick, ...listed("--system"), ...onlyLong].sort(), all);
  const known = /^(src\/[^.]+(\.slow|\.quick)?|test\/[^.]+((\.scaled)?(\.quick|\.solo)?|(\.online)?\.long))\.test\.ts$/;
  assert.deepEqual(
    all.filter((file) => !known.test(file)),
    [],
  );
});

test("the nightly parts run each long file once", () => {
  const parts = [...read(".github/workflows/long.yml").matchAll(/test:long -- --part (\S+)/g)];
  const files = parts.flatMap(([, part = ""]) => listed("--long", "--part", part));
  assert.deepEqual(files.sort(), listed("--long"));
});

test("a part that doesn't exist is rejected", () => {
  for (const part of ["0/6", "7/6", "2"]) {
    const args = ["scripts/test.mjs", "--list", "--part", part];
    const { status, stderr } = spawnSync("node", args, { cwd: root, encoding: "utf8" });
    assert.equal(status, 2);
    assert.match(stderr, /--part must look like 2\/6/);
  }
});

test("plain bun test runs the files of npm test", () => {
  write("bunfig.toml", read("bunfig.toml").replace(/^preload.*/m, ""));
  for (const file of all) write(file, `console.log("${file}");`);
  assert.deepEqual(
    run(folder, bun, "test")
      .match(/^\S+\.test\.ts$/gm)
      ?.sort(),
    quick,
  );
});

test("a file that starts processes is in npm test only if its name says so", () => {
  const startsProcesses = /from "(node:child_process|.*\/support\/(node-process|cli|commands|(\w+-)?cluster)\.ts)"/;
  assert.deepEqual(
    quick.filter((file) => !file.includes(".quick.") && startsProcesses.test(read(file))),
    [],
  );
});

test("no file of npm test asks for a download, the Git history or a network beyond loopback", () => {
  const asks = /from ".*\/(downloads|tools|released|s3-servers|nginx|hosts)\.ts"|needsIsolation\(/;
  assert.deepEqual(
    quick.filter((file) => asks.test(read(file))),
    [],
  );
});

test("no test draws random inputs that the run's seed can't repeat, and only a scaled file asks for its tier", () => {
  const unseeded = /Math\.random|Date\.now\(\) %|from "fast-chec[k]"/;
  const long = listed("--long");
  const isWrong = (file: string) =>
    unseeded.test(read(file)) || (/support\/long\.ts"/.test(read(file)) && !long.includes(file));
  assert.deepEqual(all.filter(isWrong), []);
});

test("test:tools accepts a Firefox that is called firefox", () => {
  const env = { PATH: path.join(folder, "browsers"), XDG_CACHE_HOME: path.join(folder, "cache") };
  const plan = () => spawnSync(bun, ["test/tools/main.ts", "--dry-run"], { cwd: root, env, encoding: "utf8" }).stdout;
  assert.match(plan(), /firefox/);
  write("browsers/firefox", "");
  assert.doesNotMatch(plan(), /firefox/);
});

test("test:tools says what it will install before it runs an installer, and survives one that fails", () => {
  write("tools/go", "#!/bin/sh\necho no network; exit 1");
  fs.symlinkSync("/bin/sh", path.join(folder, "tools/sh"));
  const cache = path.join(folder, "cache");
  const env = { PATH: path.join(folder, "tools"), XDG_CACHE_HOME: cache };
  const tools = (...args: string[]) =>
    spawnSync(bun, ["test/tools/main.ts", ...args], { cwd: root, env, encoding: "utf8" });

  const plan = tools("--dry-run").stdout;
  assert.match(plan, /^To download to .*\n {2}the Go modules.*\n {2}h2spec.*grpcio: needs python3\n/s);
  assert.equal(fs.existsSync(path.join(cache, "tailrace-tests")), false);
  const { status, stdout } = tools();
  assert.equal(status, 0);
  assert.ok(stdout.startsWith(`${plan}Cannot install the Go modules of examples/go: no network\n`), stdout);
  assert.equal(tools("--dry-run").stdout, plan);
});

for (const [what, system, expected] of [
  ["pass", "echo 20 passed, 0 failed", [0, "1 timed out and ran again", "321 passed, 0 failed"]],
  ["fail", "echo 20 passed, 2 failed; exit 1", [1, "1 timed out and ran again", "321 passed, 2 failed"]],
  ["crash", "exit 137", [1, "1 timed out and ran again", "301 passed, 1 failed"]],
  ["end early", "exit 0", [1, "1 timed out and ran again", "301 passed, 1 failed"]],
  [
    "time out",
    "echo 2 timed out and ran again; echo 20 passed, 0 failed",
    [0, "3 timed out and ran again", "321 passed, 0 failed"],
  ],
] as const) {
  test(`the last lines of .ci/run count all tiers if the system tests ${what}`, () => {
    write(
      "bin/npm",
      `#!/bin/sh
      case "$*" in
        test) echo 1 timed out and ran again; echo 1 passed, 0 failed ;;
        "run test:system") ${system} ;;
        "run test:conformance -- bun cluster") echo 300 passed, 0 failed ;;
      esac`,
    );
    write(".ci/run", read(".ci/run"));
    const env = { PATH: `${path.join(folder, "bin")}:${process.env["PATH"]}` };
    const { status, stdout } = spawnSync("bash", [".ci/run"], { cwd: folder, env, encoding: "utf8" });
    assert.deepEqual([status, ...stdout.trimEnd().split("\n").slice(-2)], expected);
  });
}
