/** A backup waits a minute for a leader, so this test belongs to the long suite. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { withCluster } from "./support/cluster.ts";

const place = temporaryFolder();

test("a backup of a cluster without a leader fails, and says what to do", { timeout: 300_000 }, async () => {
  await withCluster({ nodes: 2 }, async (cluster) => {
    await cluster.node("b").end("SIGKILL");
    const { code, stderr } = await runCli(cluster.node("a").url, ["backup", place]);
    assert.equal(code, 3, stderr);
    assert.match(stderr, /Cannot back up the cluster: no leader has answered .* Run "tailrace cluster status"/);
  });
});
