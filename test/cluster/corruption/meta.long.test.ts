/** Part of `_meta` is corrupt on a node. The node fetches the log again from its peers, and logs that. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { flipByte } from "../support/spoil.ts";
import { smallJournal as args, corruptMeta, fill, segmentOfMeta } from "../support/spoil-meta.ts";

test("_meta is truncated on one node and has a flipped byte on another: each fetches it again", {
  timeout: 120_000,
}, async () => {
  await withCluster({ nodes: 3, args }, async (cluster) => {
    const [first, second, third] = cluster.nodes;
    assert.ok(first && second && third);
    await fill(first);
    await corruptMeta(cluster, third, (file) => fs.truncateSync(file, fs.statSync(file).size / 2));
    await corruptMeta(cluster, second, (file) => flipByte(file, Math.floor(fs.statSync(file).size / 2)));
  });
});

for (const count of [2, 3]) {
  test(`_meta is kept if it is corrupt on ${count} of three nodes`, { timeout: 120_000 }, async () => {
    await withCluster({ nodes: 3, args }, async ({ nodes }) => {
      await fill(nodes[0] ?? assert.fail());
      const corrupt = nodes.slice(0, count);
      const files = await Promise.all(corrupt.map(segmentOfMeta));
      await Promise.all(nodes.map((node) => node.end("SIGKILL")));
      for (const file of files) flipByte(file, Math.floor(fs.statSync(file).size / 2));
      for (const node of nodes) node.start();
      const areKept = () => files.every((file) => fs.existsSync(file));
      await until(() => !areKept() || corrupt.every(({ output }) => output.includes("offers an intact list")));
      assert.ok(areKept());
    });
  });
}
