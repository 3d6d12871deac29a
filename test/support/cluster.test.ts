import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { startCluster } from "./cluster.ts";
import type { ClusterNode } from "./cluster-node.ts";
import { temporaryFolder } from "./data-folder.ts";

const folder = path.join(temporaryFolder(), "with spaces");

test("a cluster whose last node fails to start leaves no process", { timeout: 120_000 }, async () => {
  const started: ClusterNode[] = [];
  const processOptions = (node: ClusterNode) => {
    started.push(node);
    return {};
  };
  const nodes = ["a", { args: ["--no-such-flag"] }];
  await assert.rejects(startCluster({ nodes, voters: 1, folder, processOptions }), /no-such-flag/);
  assert.deepEqual(
    started.map(({ process }) => process.ending),
    ["SIGKILL", 2],
  );
});
