import assert from "node:assert/strict";
import { assertServesConsole } from "../../console/support/served.ts";
import { runCli } from "../../support/cli.ts";
import { startNode } from "../../support/node-process.ts";

/** Checks that an installed `tailrace` starts a node that takes an append, returns it and serves the console. */
export async function assertServes(program: string, data: string): Promise<void> {
  const node = await startNode({ data, program: [program] });
  const input = Buffer.from("one\ntwo\n");
  const appended = await runCli(node.url, ["append", "greetings"], input, [program]);
  assert.equal(appended.code, 0, appended.stderr);
  const read = await runCli(node.url, ["read", "greetings"], undefined, [program]);
  assert.deepEqual(read.stdout, input);
  await assertServesConsole(node.url);
  assert.equal(await node.end("SIGTERM"), 0, node.output());
}
