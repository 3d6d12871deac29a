/** A catalogue that can't be read to its end must not pass the later streams off as deleted. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { all } from "../client/support/all.ts";
import { flipByte } from "../cluster/support/spoil.ts";
import { smallJournal as args, fill, segmentOfMeta } from "../cluster/support/spoil-meta.ts";
import { runCli } from "../support/cli.ts";
import { variantsOf } from "../support/long.ts";
import { until } from "../support/until.ts";
import { withCluster } from "../support/with-cluster.ts";

for (const [kind, standalone] of [
  ["a standalone node", true],
  ["the only voter", false],
] as const) {
  for (const [change, corrupt] of variantsOf([
    ["a flipped byte", flipByte],
    ["a truncated segment", fs.truncateSync],
  ] as const)) {
    test(
      `${kind} with ${change} in its catalogue doesn't start, and a repair keeps its streams`,
      { timeout: 120_000 },
      () =>
        withCluster({ nodes: 1, args, standalone }, async (cluster) => {
          const node = cluster.node("a");
          await fill(node);
          const file = await segmentOfMeta(node);
          await node.end("SIGTERM");
          corrupt(file, Math.floor(fs.statSync(file).size / 2));
          const groups = () => fs.readdirSync(path.join(node.data, "groups"));
          const before = groups();
          node.start();
          await until(() => !node.isUp || groups().length < before.length);
          assert.deepEqual(groups(), before);
          await until(() => /The list of streams is corrupt in this data folder.*tailrace repair/.test(node.output));

          assert.equal((await runCli("", ["repair", node.data, "--accept-loss"])).code, 0);
          await cluster.start();
          await using client = connect(node.url);
          assert.equal((await all(client.stream("s23").read())).length, 2);
        }),
    );
  }
}
