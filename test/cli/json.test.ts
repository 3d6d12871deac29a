/** `--json` on every command, for results and for errors. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import type { Command } from "commander";
import { createProgram } from "../../src/cli/program.ts";
import { runCli } from "../support/cli.ts";
import { cliCommand } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { inTerminal, restartingNode, temporaryFolder, withTerminal } from "./support.ts";

const timeout = 180_000;
const folder = temporaryFolder();
const node = restartingNode(path.join(folder, "data"));

/** The objects that a command prints. */
async function json(...args: string[]) {
  const { code, stdout, stderr } = await runCli(node.url(), [...args, "--json"]);
  assert.equal(code, 0, stderr);
  return stdout
    .toString()
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line));
}

test("every command that prints a result has --json", () => {
  const without = (command: Command, name: string): string[] => {
    if (command.commands.length > 0)
      return command.commands.flatMap((child) => without(child, `${name} ${child.name()}`));
    return command.options.some(({ long }) => long === "--json") ? [] : [name];
  };
  const program = createProgram(
    () => {},
    () => {},
  );
  // The first two print a log, and the last one a script.
  assert.deepEqual(without(program, "tailrace"), ["tailrace serve", "tailrace dev", "tailrace completion"]);
});

test("deletions print what they deleted", { timeout }, async () => {
  const { streamId } = await node.append("gone", "a");
  await node.client().consumers.commitCursor({ stream: "gone", cursor: "c", offset: 1n });
  await node.client().consumers.receiveRecords({ stream: "gone", group: "g" });
  assert.deepEqual(await json("cursors", "rm", "gone", "c"), [{ stream: "gone", name: "c" }]);
  assert.deepEqual(await json("groups", "rm", "gone", "g"), [{ stream: "gone", name: "g" }]);
  assert.deepEqual(await json("streams", "rm", "gone"), [{ name: "gone", id: Number(streamId) }]);
});

test("certs prints the files that it wrote", { timeout }, async () => {
  const out = path.join(folder, "certs");
  const [{ files, nodeId }] = await json("certs", "init", "--out", out, "--node-id", "a", "--host", "localhost");
  assert.deepEqual([nodeId, files.length, files.includes(`${out}/ca.crt`)], ["a", 8, true]);
  const [issued] = await json("certs", "issue", "client", "ana", "--out", out, "--expires", "1d");
  const [renewed] = await json("certs", "renew", issued.file, "--expires", "2d");
  assert.deepEqual([renewed.file, renewed.keyFile], [`${out}/client-ana.crt`, `${out}/client-ana.key`]);
  assert.ok(renewed.notAfter > issued.notAfter);
});

test("restore and repair print one object", { timeout }, async () => {
  const [location, restored] = [path.join(folder, "backups"), path.join(folder, "restored")];
  await node.append("saved", "a");
  const [{ copiedBytes, removed, replaced, ...backup }] = await json("backup", location);
  assert.deepEqual(await json("restore", location, restored), [
    { ...backup, folder: restored, damaged: [], expiring: [], retentionPaused: true },
  ]);
  const [{ needsRepair, check, report }] = await json("repair", restored);
  assert.deepEqual(
    [needsRepair, check.findings, report],
    [false, [], ["no corruption found: there is nothing to repair"]],
  );
});

test("with --json, an error is a line of JSON on stderr", { timeout }, async () => {
  const failure = async (...args: string[]) => {
    const { code, stdout, stderr } = await runCli(node.url(), [...args, "--json"]);
    const { message, ...rest } = JSON.parse(stderr).error;
    assert.match(message, /absent/);
    return { code, stdout: stdout.toString(), ...rest };
  };
  assert.deepEqual(await failure("read", "absent"), { code: 4, stdout: "", exitCode: 4, reason: "STREAM_NOT_FOUND" });
  assert.deepEqual(await failure("read", "a", "--absent"), { code: 2, stdout: "", exitCode: 2 });
});

test("errors don't pass on escape sequences", { timeout }, async () => {
  const { stderr } = await runCli(node.url(), ["read", "a", "--from", "\u001b[2J\u009b"]);
  assert.match(stderr, /^tailrace: --from \\x1b\[2J\\x9b is not a position/);
});

test("NO_COLOR turns off the colours of a node's log", { timeout, ...withTerminal() }, async () => {
  for (const NO_COLOR of ["", "1"]) {
    const serve = ["serve", "--data", path.join(folder, "colors"), "--listen", "127.0.0.1:0"];
    const run = inTerminal([...cliCommand, ...serve], { NO_COLOR });
    await until(() => run.screen().includes("http://"), run.screen);
    run.type("\u0003");
    await run.ended;
    assert.match(run.screen(), /INFO/);
    assert.equal(run.screen().includes("\u001b["), NO_COLOR === "");
  }
});
