import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { runCli } from "../support/cli.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();
let node: NodeProcess | undefined;

/** Runs `tailrace ARGS`. */
async function run(args: string[], input?: string): Promise<{ code: number | null; stdout: string; stderr: string }> {
  const { url } = present(node, "the node has started");
  const { code, stdout, stderr } = await runCli(url, args, input === undefined ? undefined : Buffer.from(input));
  return { code, stdout: stdout.toString(), stderr };
}

const cursors = (...args: string[]) => run(["cursors", ...args]);
const withoutTime = (text: string) => text.replaceAll(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, "TIME");

before(
  async () => {
    node = await startNode({ data: path.join(folder, "data") });
    await run(["append", "orders"], "a\nb\nc\nd\ne\n");
  },
  { timeout },
);
after(async () => {
  await node?.end("SIGTERM");
});

test("cursors are set, shown with their lag, and deleted", { timeout }, async () => {
  assert.equal((await cursors("ls")).stdout, "STREAM  CURSOR  OFFSET  LAG  COMMITTED\n");
  const positions = [
    ["2", 2],
    ["latest", 5],
    ["-1", 4],
    ["earliest", 0],
    ["1h", 0],
    ["3", 3],
  ] as const;
  for (const [position, offset] of positions) {
    const { code, stdout } = await cursors("set", "orders", "billing", position);
    assert.deepEqual([code, stdout], [0, `set billing of orders to offset ${offset}\n`]);
  }
  const table = "STREAM  CURSOR   OFFSET  LAG  COMMITTED\norders  billing  3       2    TIME\n";
  for (const args of [["ls"], ["ls", "orders"], ["show", "orders", "billing"]]) {
    assert.equal(withoutTime((await cursors(...args)).stdout), table);
  }
  const { committed, streamId, ...shown } = JSON.parse((await cursors("show", "orders", "billing", "--json")).stdout);
  assert.deepEqual(shown, { stream: "orders", name: "billing", offset: 3, lag: 2 });
  assert.deepEqual([typeof committed, typeof streamId], ["string", "number"]);
  const removed = await cursors("rm", "orders", "none", "billing");
  assert.deepEqual([removed.code, removed.stdout], [4, "deleted billing of orders\n"]);
  assert.equal((await cursors("ls", "--json")).stdout, "");
});

const failures = [
  { args: ["show", "orders", "none"], code: 4, says: /has no cursor "none"/ },
  { args: ["rm", "orders", "none"], code: 4, says: /has no cursor "none"/ },
  { args: ["ls", "none"], code: 4, says: /"none"/ },
  { args: ["set", "orders", "a", "6"], code: 1, says: /the next offset is 5/ },
  { args: ["set", "orders", "a", "soon"], code: 2, says: /soon is not a position/ },
];
for (const { args, code, says } of failures) {
  test(`tailrace cursors ${args.join(" ")} exits with ${code}`, { timeout }, async () => {
    const ended = await cursors(...args);
    assert.deepEqual([ended.code, ended.stdout], [code, ""]);
    assert.match(ended.stderr, says);
  });
}
