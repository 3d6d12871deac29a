import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { connectTo } from "../../src/cli/common/connection.ts";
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

const groups = (...args: string[]) => run(["groups", ...args]);

before(
  async () => {
    node = await startNode({ data: path.join(folder, "data") });
    await run(["append", "orders"], "a\nb\nc\nd\ne\n");
    await run(["append", "failed"], "a\n");
  },
  { timeout },
);
after(async () => {
  await node?.end("SIGTERM");
});

test("groups are changed, shown with their lag, and deleted", { timeout }, async () => {
  const head = "STREAM  GROUP    LAG  OPEN  OLDEST  DELAYED  LEASE  DEAD LETTERS\n";
  assert.equal((await groups("ls")).stdout.replace(/ +/g, " "), head.replace(/ +/g, " "));
  const settings = ["--lease", "2m", "--dead-letters", "failed", "--deliveries", "5"];
  for (const change of [settings, ["--to", "-4"]]) {
    const { code, stdout, stderr } = await groups("set", "orders", "billing", ...change);
    assert.deepEqual([code, stdout], [0, "set billing of orders\n"], stderr);
  }
  const { client, close } = connectTo(present(node, "the node has started").url);
  await client.consumers.receiveRecords({ stream: "orders", group: "billing", maxRecords: 1 });
  close();
  const table = `${head}orders  billing  4    1     1       0        2 min  failed after 5\n`;
  for (const args of [["ls"], ["ls", "orders"], ["show", "orders", "billing"]]) {
    assert.equal((await groups(...args)).stdout, table);
  }
  const { streamId, ...shown } = JSON.parse((await groups("show", "orders", "billing", "--json")).stdout);
  assert.deepEqual(shown, {
    stream: "orders",
    name: "billing",
    lag: 4,
    open: 1,
    oldestOffset: 1,
    nextOffset: 2,
    deleted: 0,
    delayed: 0,
    leaseMs: 120_000,
    deadLetterStream: "failed",
    deliveriesMax: 5,
  });
  assert.equal(typeof streamId, "number");
  assert.equal((await groups("set", "orders", "billing", "--dead-letters", "")).code, 0);
  assert.match((await groups("ls")).stdout, / -\n$/);
  assert.match(
    (await groups("set", "orders", "billing", "--deliveries", "3")).stderr,
    /no effect until .* --dead-letters/,
  );
  const removed = await groups("rm", "orders", "none", "billing");
  assert.deepEqual([removed.code, removed.stdout], [4, "deleted billing of orders\n"]);
  assert.equal((await groups("ls", "--json")).stdout, "");
});

const failures = [
  { args: ["show", "orders", "none"], code: 4, says: /has no group "none"/ },
  { args: ["rm", "orders", "none"], code: 4, says: /has no group "none"/ },
  { args: ["ls", "none"], code: 4, says: /"none"/ },
  { args: ["set", "orders", "a", "--to", "6"], code: 1, says: /the next offset is 5/ },
  { args: ["set", "orders", "a", "--to", "soon"], code: 2, says: /soon is not a position/ },
  { args: ["set", "orders", "a", "--lease", "soon"], code: 2, says: /Give a time/ },
  { args: ["set", "orders", "a", "--lease", "60d"], code: 2, says: /Give a time from 1s to 12h/ },
  { args: ["set", "orders", "a", "--deliveries", "5000000000"], code: 2, says: /Give a whole number from 1 to 1000/ },
  { args: ["set", "orders", "a", "--dead-letters", "none"], code: 4, says: /"none"/ },
];
for (const { args, code, says } of failures) {
  test(`tailrace groups ${args.join(" ")} exits with ${code}`, { timeout }, async () => {
    const ended = await groups(...args);
    assert.deepEqual([ended.code, ended.stdout], [code, ""]);
    assert.match(ended.stderr, says);
  });
}
