/** The release workflow, as far as it can be checked quickly. release-build.online.long.test.ts runs its builds. */
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { unless } from "../support/skip.ts";
import { toolPath } from "../support/tools.ts";
import { root } from "./support/executable.ts";
import { runStep, workflow, workflowFile } from "./support/workflow.ts";

const timeout = 60_000;
const folder = temporaryFolder();
const actionlint = toolPath("actionlint");
const helm = toolPath("helm");
const workflows = fs.readdirSync(path.dirname(workflowFile)).map((name) => path.join(path.dirname(workflowFile), name));
const chart = "deploy/helm/tailrace";

test("actionlint finds nothing", {
  timeout,
  ...unless(actionlint !== undefined, "actionlint is not installed"),
}, () => {
  const { status, stdout, stderr } = spawnSync(actionlint ?? "", workflows, { cwd: root, encoding: "utf8" });
  assert.equal(status, 0, stdout + stderr);
});

test("each platform's executable is tried before it is published", () => {
  const platforms = (text: string) => [...new Set(text.match(/(?:linux|darwin)-(?:x64|arm64)(?:-musl)?/g))];
  assert.deepEqual(platforms(workflow), platforms(fs.readFileSync(path.join(root, "scripts/executable.mjs"), "utf8")));
  assert.match(
    workflow,
    /^ {2}publish:\n {4}if: github.event_name == 'push'\n {4}needs: \[test, build, try, image\]$/m,
  );
});

for (const { tag, manifest, source, python = manifest, channel } of [
  { tag: "v1.2.3", manifest: "1.2.3", source: "1.2.3", channel: "latest" },
  { tag: "v1.2.3-rc.1", manifest: "1.2.3-rc.1", source: "1.2.3-rc.1", channel: "next" },
  { tag: "v1.2.4", manifest: "1.2.3", source: "1.2.3", channel: undefined },
  { tag: "v1.2.3", manifest: "1.2.3", source: "1.2.3-dev", channel: undefined },
  { tag: "v1.2.3", manifest: "1.2.3", source: "1.2.3", python: "1.2.2", channel: undefined },
]) {
  const versions = `${manifest}, ${source} and ${python}`;
  test(`the tag ${tag} with the versions ${versions} is ${channel ?? "rejected"}`, { timeout }, () => {
    const versionFile = fs.readFileSync(path.join(root, "src/base/version.ts"), "utf8");
    fs.mkdirSync(path.join(folder, "src/base"), { recursive: true });
    fs.writeFileSync(path.join(folder, "src/base/version.ts"), versionFile.replace(/"\d[^"]*"/, `"${source}"`));
    fs.writeFileSync(path.join(folder, "package.json"), JSON.stringify({ version: manifest }));
    fs.mkdirSync(path.join(folder, "clients/python"), { recursive: true });
    fs.writeFileSync(path.join(folder, "clients/python/pyproject.toml"), `[project]\nversion = "${python}"\n`);
    const output = path.join(folder, "output");
    fs.writeFileSync(output, "");
    const env = {
      GITHUB_EVENT_NAME: "push",
      GITHUB_REF_NAME: tag,
      GITHUB_REPOSITORY_OWNER: "Owner",
      GITHUB_OUTPUT: output,
    };
    const { status } = runStep("Check the version", folder, env);
    const expected = channel ? [0, `version=${manifest}\nchannel=${channel}\nregistry=ghcr.io/owner\n`] : [1, ""];
    assert.deepEqual([status, fs.readFileSync(output, "utf8")], expected);
  });
}

test("both npm packages are published, and a second run skips one that already is", { timeout }, () => {
  const npm = '#!/bin/sh\ncase "$1 $2" in "view $PUBLISHED") echo 1.2.3;; publish*) echo "$2";; *) exit 1;; esac\n';
  fs.writeFileSync(path.join(folder, "npm"), npm, { mode: 0o755 });
  const env = { VERSION: "1.2.3", CHANNEL: "latest", PATH: `${folder}:${process.env["PATH"]}` };
  assert.deepEqual(
    ["", "tailrace@1.2.3"].map(
      (PUBLISHED) => runStep("Publish the npm packages", folder, { ...env, PUBLISHED }).stdout,
    ),
    ["./release/tailrace-npm.tgz\n./release/tailrace-client-npm.tgz\n", "./release/tailrace-client-npm.tgz\n"],
  );
});

test("the packed chart has the version and the image of the release", {
  timeout,
  ...unless(helm !== undefined && process.platform === "linux", "the step needs Helm and GNU sed"),
}, () => {
  fs.cpSync(path.join(root, chart), path.join(folder, chart), { recursive: true });
  fs.mkdirSync(path.join(folder, "release"));
  const PATH = `${path.dirname(helm ?? "")}:${process.env["PATH"]}`;
  const { status, stderr } = runStep("Pack the chart", folder, { VERSION: "1.2.3", REGISTRY: "ghcr.io/owner", PATH });
  assert.equal(status, 0, stderr);
  const shown = execFileSync(helm ?? "", ["show", "all", "release/tailrace-chart.tgz"], {
    cwd: folder,
    encoding: "utf8",
  });
  for (const line of [
    "version: 1.2.3",
    "appVersion: 1.2.3",
    "  repository: ghcr.io/owner/tailrace",
    '  tag: "1.2.3"',
  ]) {
    assert.ok(shown.split("\n").includes(line), `no "${line}" in\n${shown}`);
  }
});

test("the SBOM has Bun, each dependency and the console's libraries, and no development tool", { timeout }, () => {
  const sbom = JSON.parse(execFileSync("node", ["scripts/describe-executable.mjs"], { cwd: root, encoding: "utf8" }));
  const listed: string[] = sbom.components.map(({ purl }: { purl: string }) => decodeURIComponent(purl));
  const { dependencies, devDependencies } = JSON.parse(fs.readFileSync(path.join(root, "package.json"), "utf8"));
  const inSbom = (packages: object) =>
    Object.entries(packages).flatMap(([name, version]) => (listed.includes(`pkg:npm/${name}@${version}`) ? name : []));
  // Only users of the library need connect-node, to create transports. The executable doesn't contain it.
  const bundled = Object.keys(dependencies).filter((name) => name !== "@connectrpc/connect-node");
  assert.deepEqual(inSbom(dependencies), bundled);
  const ofConsole = ["@connectrpc/connect-web", "jsonc-parser", "lucide-preact", "preact", "uplot"];
  assert.deepEqual(
    inSbom(devDependencies).filter((name) => !ofConsole.includes(name)),
    ["bun"],
  );
  assert.ok(inSbom(devDependencies).includes("preact"));
});
