/** Part of `_meta` is corrupt on a node. The node fetches the log again from its peers, and logs that. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { withCluster } from "../support/with-cluster.ts";
import { flipByte } from "./support/spoil.ts";
import { smallJournal as args, corruptMeta, fill } from "./support/spoil-meta.ts";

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
