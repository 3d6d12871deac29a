/** Records with escape codes, on a terminal and in a pipe. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { runCli } from "../support/cli.ts";
import { cliCommand } from "../support/node-process.ts";
import { inTerminal, restartingNode, temporaryFolder, withTerminal } from "./support.ts";

const node = restartingNode(temporaryFolder());

test("a terminal gets control characters as text, and a pipe gets the bytes", {
  ...withTerminal(),
  timeout: 60_000,
}, async () => {
  const values = [Buffer.from("\x1b]0;title\x07ä\tb\r"), Buffer.from("a\rb\u009b2J"), Buffer.of(0x9b, 0x41)];
  await node.append("codes", ...values);
  const screenOf = async (...flags: string[]) => {
    const run = inTerminal([...cliCommand, "read", "codes", "--server", node.url(), ...flags]);
    await run.ended;
    return run.screen().replaceAll("\r\n", "\n");
  };
  assert.equal(await screenOf(), "\\x1b]0;title\\x07ä\tb\na\\x0db\\x9b2J\n\ufffdA\n");
  assert.equal(await screenOf("--raw"), "\\x1b]0;title\\x07ä\tb\\x0da\\x0db\\x9b2J\ufffdA");
  assert.deepEqual((await runCli(node.url(), ["read", "codes", "--raw"])).stdout, Buffer.concat(values));
});
