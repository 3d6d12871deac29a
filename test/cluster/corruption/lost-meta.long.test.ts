/**
 * Corruption has destroyed even the cluster id on a node's disk. The node learns it from its seeds, and fetches `_meta`
 * again.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { describe, test } from "node:test";
import { withCluster } from "../../support/with-cluster.ts";
import { untilReported } from "../support/servers.ts";
import { flipByte } from "../support/spoil.ts";
import { smallJournal as args, corruptMeta, fill } from "../support/spoil-meta.ts";

const timeout = 120_000;
/** A position in the first batch, which contains the cluster id. */
const firstBatchAt = 200;

describe("the start of _meta is lost", () => {
  test("on a node that bootstrapped the cluster: it rejoins, and all nodes have the same data", {
    timeout,
  }, async () => {
    await withCluster({ nodes: 3, args }, async (cluster) => {
      const [first] = cluster.nodes;
      assert.ok(first);
      await fill(first);
      await corruptMeta(cluster, first, (file) => flipByte(file, firstBatchAt));
    });
  });

  test("on a node that had joined: it rejoins, and all nodes have the same data", { timeout }, async () => {
    await withCluster({ nodes: 3, voters: 1, args }, async (cluster) => {
      const [first, , last] = cluster.nodes;
      assert.ok(first && last);
      await untilReported(first, "all three vote", ({ cluster: view }) => view?.voters.length === 3);
      await fill(first);
      await corruptMeta(cluster, last, (file) => fs.rmSync(file));
    });
  });
});
