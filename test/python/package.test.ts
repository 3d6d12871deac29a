/** The Python client: its checks, its tests against real nodes, and its installation. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { read, root } from "../support/doc-pages.ts";
import { cliCommand, ServerProcess } from "../support/node-process.ts";
import { needsPostgres, startPostgres } from "../support/postgres.ts";
import { needs } from "../support/skip.ts";
import { downloads } from "../tools/downloads.ts";

const options = { timeout: 900_000, ...needs(downloads.python) };
const folder = temporaryFolder();
const source = path.join(root, "clients/python");
const tool = (name: string) => downloads.python.path(`bin/${name}`);

async function run(command: readonly string[], variables: Record<string, string> = {}): Promise<string> {
  const env = { ...process.env, NO_PROXY: "127.0.0.1", PYTHONDONTWRITEBYTECODE: "1", ...variables };
  const child = new ServerProcess(command, { env, lastSignal: "SIGTERM" });
  assert.equal(await child.ended, 0, child.output());
  return child.output();
}

test("it has the version of the npm package", () => {
  assert.ok(
    read("clients/python/pyproject.toml").includes(`\nversion = "${JSON.parse(read("package.json")).version}"`),
  );
});

test("ruff accepts all Python code, and strict mypy the source", options, async () => {
  await run([tool("ruff"), "check", "--no-cache", root]);
  await run([tool("ruff"), "format", "--no-cache", "--check", root]);
  await run([tool("mypy"), "--strict", "--python-version=3.11", `--cache-dir=${folder}/mypy`, `${source}/src`]);
});

for (const [name, python, tests, needed] of [
  ["Python 3.10", downloads.oldestPython.path("env/bin/python"), [], needs(downloads.oldestPython)],
  // Cancellation has changed in 3.11.
  ["the machine's Python", tool("python"), ["-k", "cancel or stop or deletion or exception"], needs(downloads.python)],
] as const) {
  test(`its tests pass on ${name}`, { timeout: options.timeout, ...needed, ...needsPostgres }, async (t) => {
    const postgres = await startPostgres();
    t.after(() => postgres.stop());
    const variables = { DATABASE_URL: postgres.url, TAILRACE_COMMAND: JSON.stringify(cliCommand) };
    const pytest = [python, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", source, ...tests];
    assert.match(await run(pytest, variables), /\n\d+ passed(, \d+ deselected)? in /);
  });
}

test("it installs outside the checkout, from a wheel and a git URL, with pip and uv", options, async () => {
  const repository = path.join(folder, "repository");
  fs.cpSync(source, path.join(repository, "clients/python"), { recursive: true });
  const git = ["git", "-C", repository, "-c", "user.name=test", "-c", "user.email=test@example.com"];
  for (const args of [["init"], ["add", "."], ["commit", "-m", "test"]]) await run([...git, ...args]);
  const offline = ["--no-index", "--find-links", downloads.python.path("wheels")];
  await run([tool("pip"), "wheel", ...offline, "--no-deps", "-w", `${folder}/dist`, `${repository}/clients/python`]);
  const [wheel = ""] = fs.readdirSync(`${folder}/dist`);
  const check = `import pathlib, tailrace
assert tailrace.encode_name("a|") == "a_7C" and (pathlib.Path(tailrace.__file__).parent / "py.typed").exists()
print(tailrace.__file__)`;
  for (const from of [`${folder}/dist/${wheel}`, `git+file://${repository}#subdirectory=clients/python`]) {
    for (const installer of ["pip", "uv"]) {
      const environment = fs.mkdtempSync(path.join(folder, "environment-"));
      const python = `${environment}/bin/python`;
      await run([tool("python"), "-m", "venv", "--without-pip", environment]);
      const install =
        installer === "pip"
          ? [tool("pip"), "--python", python, "install", "--no-compile"]
          : [tool("uv"), "pip", "install", "--python", python, "--cache-dir", `${folder}/uv`];
      await run([...install, ...offline, from]);
      assert.ok((await run([python, "-I", "-c", check])).includes(environment));
    }
  }
});
