/**
 * deploy/systemd/tailrace.service: checks the unit with systemd-analyze, and runs its command under the unit's
 * restrictions.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { awsIsolationWords } from "../support/aws-environment.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { ServerProcess } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { executableIn, root } from "./support/executable.ts";
import { hasNamespaces, readyUrl } from "./support/image.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const executable = executableIn(folder);
const unit = fs.readFileSync(path.join(root, "deploy/systemd/tailrace.service"), "utf8");
const setting = (name: string) => new RegExp(`^${name}=(.*)$`, "m").exec(unit)?.[1] ?? "";
const [installed = "", ...args] = setting("ExecStart").split(" ");
const analyze = (...words: string[]) => spawnSync("systemd-analyze", words, { encoding: "utf8" });
const hasStrace = spawnSync("strace", ["-qq", "-o", "/dev/null", "true"]).status === 0;

test("systemd waits longer for a stop than the node takes", () => {
  const help = spawnSync(executable, ["serve", "--help"], { encoding: "utf8" }).stdout;
  const graceS = Number(/--shutdown-grace[^(]*\(default:\s+(\d+)s/.exec(help)?.[1]);
  assert.ok(Number(setting("TimeoutStopSec")) > graceS, `${graceS}`);
});

describe("the unit", unless(analyze("--version").status === 0, "systemd-analyze is not installed"), () => {
  const file = path.join(folder, "tailrace.service");
  fs.writeFileSync(file, unit.replace(installed, executable));

  test("is valid", { timeout }, () => {
    const { status, stderr } = analyze("verify", file);
    // Check stderr too, because unknown settings only cause warnings.
    assert.deepEqual([status, stderr.split("\n").filter((line) => line.includes("tailrace"))], [0, []]);
  });

  test("has an exposure score of at most 2 out of 10", { timeout }, () => {
    const { status, stdout, stderr } = analyze("security", "--offline=true", "--threshold=20", file);
    assert.equal(status, 0, stdout + stderr);
  });

  test("runs a node that writes only its state directory, and makes only the system calls that the unit allows", {
    timeout,
    ...unless(hasNamespaces && hasStrace, "the restrictions need Linux, root and strace"),
  }, async () => {
    const state = `/var/lib/${setting("StateDirectory")}`;
    // The script runs in a mount namespace, so this machine's folders stay as they are.
    const script = `
      mount -t tmpfs tmpfs ${path.dirname(installed)} && touch ${installed} && mount --bind "$0" ${installed}
      mount -t tmpfs tmpfs /var/lib && install -d -o 65534 -m ${setting("StateDirectoryMode")} ${state}
      mount -o remount,bind,ro / && umask ${setting("UMask")}
      exec "$@"`;
    const trace = path.join(folder, "trace");
    const node = new ServerProcess([
      ...["strace", "-f", "-qq", "-o", trace, "unshare", "--mount", "sh", "-ec", script, executable],
      ...["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "--no-new-privs", "--bounding-set=-all"],
      ...[
        "env",
        "-i",
        "PATH=/usr/bin:/bin",
        ...awsIsolationWords,
        setting("Environment"),
        "TAILRACE_LISTEN=127.0.0.1:0",
      ],
      ...["TAILRACE_PEER_LISTEN=127.0.0.1:0", installed, ...args],
    ]);
    const url = await readyUrl(node);
    const appended = await runCli(url, ["append", "s"], Buffer.from("one\n"), [executable]);
    process.kill(Number(/"pid":(\d+)/.exec(node.output())?.[1]), "SIGTERM");
    assert.deepEqual([appended.code, await node.ended], [0, 0], node.output());
    assert.ok(node.output().includes(`"dataFolder":"${state}"`));

    const traced = fs.readFileSync(trace, "utf8");
    const own = traced.slice(traced.indexOf(`execve("${installed}"`));
    const allowed = new Set(systemCalls(setting("SystemCallFilter")));
    const calls = new Set(own.match(/(?<=^\d+ +)\w+(?=\()/gm));
    assert.ok(calls.has("fdatasync"));
    assert.deepEqual(
      [...calls].filter((call) => !allowed.has(call)),
      [],
    );
    const families = [...new Set(own.match(/(?<=socket(?:pair)?\()AF_\w+/g))];
    assert.deepEqual(
      families.filter((family) => !setting("RestrictAddressFamilies").split(" ").includes(family)),
      [],
    );
  });
});

function systemCalls(group: string): string[] {
  const names = analyze("syscall-filter", group).stdout.match(/(?<=^ +)@?[\w-]+$/gm) ?? [];
  return names.flatMap((name) => (name.startsWith("@") ? systemCalls(name) : name));
}
