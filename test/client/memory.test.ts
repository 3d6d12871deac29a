import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, before, test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, programsOf, removeCompiled } from "../support/runtimes.ts";
import { waitMaxMs } from "../support/until.ts";

const source = "test/client/support/rereading-client.ts";
const data = temporaryFolder();
let node: NodeProcess;
before(async () => {
  compileForNode(source);
  node = await startNode({ data });
});
after(async () => {
  removeCompiled();
  await node.end("SIGTERM");
});

test("a client on Node frees the responses that it has read", { timeout: 120_000 }, async () => {
  await using tailrace = connect(node.url);
  const records = Array.from({ length: 10 }, () => ({ value: new Uint8Array(100_000) }));
  await tailrace.stream("large").appendAll(records);
  const [command = "", ...args] = programsOf(source).find(({ runtime }) => runtime === "node")?.program ?? [];
  const read = execFileSync(command, ["--expose-gc", ...args, node.url, "50"]);
  assert.ok(Number(read) < 25, `${read} MiB are left`);
});

test("a tail on Node can still be aborted after a garbage collection", { timeout: 120_000 }, () => {
  const reader = "test/client/support/collected-reader.ts";
  compileForNode(reader);
  const [command = "", ...args] = programsOf(reader).find(({ runtime }) => runtime === "node")?.program ?? [];
  assert.equal(String(execFileSync(command, ["--expose-gc", ...args, node.url], { timeout: waitMaxMs })), "ended\n");
});
