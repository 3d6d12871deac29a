/** The Python client: its checks and its installation. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { read, root } from "../support/doc-pages.ts";
import { needs } from "../support/skip.ts";
import { downloads } from "../tools/downloads.ts";
import { run, source, tool } from "./commands.ts";

const options = { timeout: 900_000, ...needs(downloads.python) };
const folder = temporaryFolder();

test("it has the version of the npm package", () => {
  assert.ok(
    read("clients/python/pyproject.toml").includes(`\nversion = "${JSON.parse(read("package.json")).version}"`),
  );
});

test("ruff accepts all Python code, and strict mypy the source", options, async () => {
  await run([tool("ruff"), "check", "--no-cache", root]);
  await run([tool("ruff"), "format", "--no-cache", "--check", root]);
  await run([tool("mypy"), "--strict", `--cache-dir=${folder}/mypy`, `${source}/src`]);
});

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
