/**
 * The steps of the release workflow that build its files, run in a copy of the checkout. Bun downloads its runtimes for
 * the other platforms.
 */
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { root } from "./support/executable.ts";
import { hasNamespaces } from "./support/image.ts";
import { append } from "./support/process-one.ts";
import { runStep, scriptOf, shell } from "./support/workflow.ts";

const timeout = 900_000;
const checkout = temporaryFolder();
const elsewhere = temporaryFolder();

/** The CPU type in the header of an ELF or Mach-O file, and the loader that the file names. */
const formats = {
  "linux-x64": { at: 18, processor: "3e00", loader: "/ld-linux-x86-64.so" },
  "linux-arm64": { at: 18, processor: "b700", loader: "/ld-linux-aarch64.so" },
  "linux-x64-musl": { at: 18, processor: "3e00", loader: "/ld-musl-x86_64.so" },
  "linux-arm64-musl": { at: 18, processor: "b700", loader: "/ld-musl-aarch64.so" },
  "darwin-x64": { at: 4, processor: "0700", loader: "/usr/lib/dyld" },
  "darwin-arm64": { at: 4, processor: "0c00", loader: "/usr/lib/dyld" },
};

function succeed(step: string, env: NodeJS.ProcessEnv = {}): void {
  const { status, stdout, stderr } = runStep(step, checkout, env);
  assert.equal(status, 0, stdout + stderr);
}

describe("a release", unless(process.platform === "linux", "releases are built on Linux"), () => {
  before(() => {
    const names = ["bin", "proto", "scripts", "src", "LICENSE", "package.json", "package-lock.json"];
    for (const name of [...names, "tsconfig.json", "tsconfig.build.json"]) {
      fs.cpSync(path.join(root, name), path.join(checkout, name), { recursive: true });
    }
    fs.symlinkSync(path.join(root, "node_modules"), path.join(checkout, "node_modules"));
    fs.mkdirSync(path.join(checkout, "release"));
  });

  test("has an executable for each platform", { timeout }, () => {
    succeed("Build the executables");
    succeed("Write the checksums");
    const sums = fs.readFileSync(path.join(checkout, "release/SHA256SUMS"), "utf8");
    const archives = Object.keys(formats).map((platform) => `tailrace-${platform}.tar.gz`);
    assert.deepEqual(sums.match(/tailrace\S+/g)?.sort(), [...archives, "tailrace.cdx.json"].sort());
    execFileSync("sha256sum", ["--check", "--strict", "SHA256SUMS"], { cwd: path.join(checkout, "release") });
    for (const [platform, { at, processor, loader }] of Object.entries(formats)) {
      const script = `tar -xzOf release/tailrace-${platform}.tar.gz tailrace | head -c 16384`;
      const head = execFileSync("sh", ["-c", script], { cwd: checkout });
      assert.deepEqual([head.toString("hex", at, at + 2), head.includes(loader)], [processor, true], platform);
    }
  });

  test("tries the executable of this machine", { timeout, ...unless(hasNamespaces, "namespaces need root") }, () => {
    // The step listens on port 8400, so it gets its own network namespace.
    const isolated = [
      "--net",
      "--pid",
      "--mount-proc",
      "--kill-child",
      "sh",
      "-c",
      'ip link set lo up && exec "$@"',
      "sh",
    ];
    const env = { ...process.env, PLATFORM: `linux-${process.arch}` };
    const args = [...isolated, ...shell, scriptOf("Append and read a record")];
    const { status, stdout, stderr } = spawnSync("unshare", args, { cwd: checkout, env, encoding: "utf8" });
    assert.equal(status, 0, stdout + stderr);
    // Check the output, because a script that does nothing would succeed, too.
    assert.match(stdout, /greetings[\s\S]*"msg":"Stopped"/);
  });

  test("has a package that npx runs in an empty folder", { timeout }, async () => {
    succeed("Pack the npm package");
    const tarball = path.join(checkout, "release/tailrace-npm.tgz");
    const npx = ["npx", "--yes", `--cache=${path.join(elsewhere, "cache")}`, `--package=${tarball}`, "tailrace"];
    const program = ["sh", "-c", 'cd "$0" && exec "$@"', elsewhere, ...npx];
    const doctor = ["doctor", "--listen", "127.0.0.1:0"];
    const { stdout, stderr } = spawnSync("sh", [...program.slice(1), ...doctor], { encoding: "utf8" });
    assert.match(stdout, /^ok +threads .*\nok +data-folder /m, stderr);
    const node = await startNode({ data: path.join(elsewhere, "data"), program });
    const status = await append(node.url, "one");
    await node.end("SIGTERM");
    assert.equal(status, 200);
    assert.match(node.output(), /"msg":"Stopped"/);
  });
});
