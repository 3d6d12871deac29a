/**
 * Installing from the repository with several versions of npm: in a clean clone, and as a dependency of another
 * project.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { temporaryFolder } from "../support/data-folder.ts";
import { unless } from "../support/skip.ts";
import { assertServes } from "./support/installed.ts";

/** Generous, because npm installs a git dependency together with its build tools. */
const timeout = 900_000;
const root = fileURLToPath(new URL("../../", import.meta.url));
const { version } = JSON.parse(fs.readFileSync(path.join(root, "package.json"), "utf8"));
const folder = temporaryFolder();
const options = { ...unless(fs.existsSync(path.join(root, ".git")), "this is not a clone of the repository"), timeout };

for (const { npm, flags } of [
  { npm: "11", flags: [] },
  // npm 12 rejects git dependencies without this flag.
  { npm: "12", flags: ["--allow-git=all"] },
]) {
  describe(`npm ${npm}`, () => {
    const program = path.join(folder, `npm-${npm}`, "node_modules", "npm", "bin", "npm-cli.js");
    const runNpm = (cwd: string, ...args: string[]) => run(cwd, "node", program, ...args);

    test("is installed", options, () => {
      run(folder, "npm", "install", "--prefix", path.join(folder, `npm-${npm}`), `npm@${npm}`);
    });

    test("installs a clean clone that starts, without a warning", options, () => {
      const clone = path.join(folder, `clone-${npm}`);
      run(folder, "git", "clone", "--quiet", root, clone);
      assert.doesNotMatch(runNpm(clone, "ci"), /EBADENGINE|install-scripts|allowScripts/);
      assert.ok(runNpm(clone, "run", "-s", "tailrace", "--", "--version").includes(version));
      // Without development dependencies there is no compiler, but the install must still succeed.
      runNpm(clone, "ci", "--omit=dev");
      fs.rmSync(clone, { recursive: true });
    });

    for (const omitted of [[], ["--omit=dev"]]) {
      test(`as a dependency, the repository serves: npm install ${omitted.join(" ")}`, options, async () => {
        const user = fs.mkdtempSync(path.join(folder, "user-"));
        fs.writeFileSync(path.join(user, "package.json"), '{ "private": true }');
        runNpm(user, "install", ...flags, ...omitted, `git+file://${root}`);
        const tailrace = path.join(user, "node_modules", ".bin", "tailrace");
        assert.equal(run(user, tailrace, "--version"), `${version}\n`);
        await assertServes(tailrace, path.join(user, "data"));
        fs.rmSync(user, { recursive: true });
      });
    }
  });
}

/** Returns the output of a command. */
function run(cwd: string, command: string, ...args: string[]): string {
  const { status, stdout, stderr, error } = spawnSync(command, args, { cwd, encoding: "utf8" });
  assert.equal(status, 0, `${command} ${args.join(" ")}: ${error?.message ?? ""}\n${stdout}${stderr}`);
  return stdout + stderr;
}
