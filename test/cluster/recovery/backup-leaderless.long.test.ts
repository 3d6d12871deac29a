/** A backup waits a minute for a leader, so this test belongs to the long suite. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, text } from "../../../src/client/index.ts";
import { backUp, run } from "../../support/backups.ts";
import { runCli } from "../../support/cli.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { withCluster } from "../../support/with-cluster.ts";

const place = temporaryFolder();

test("a backup of a cluster without a leader fails, and says what to do", { timeout: 300_000 }, async () => {
  await withCluster({ nodes: 2 }, async (cluster) => {
    await cluster.node("b").end("SIGKILL");
    const { code, stderr } = await runCli(cluster.node("a").url, ["backup", place]);
    assert.equal(code, 3, stderr);
    assert.match(stderr, /Cannot back up the cluster: no leader has answered .* Run "tailrace cluster status"/);
  });
});

test("streams on a dead node are named, and --exclude backs up the rest", { timeout: 300_000 }, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const client = connect(cluster.node("a").url);
    const names = ["s0", "s1", "s2", "s3", "s4", "s5"];
    for (const name of names) {
      await client.services.streams.createStream({ name, settings: { replicationFactor: 1n } });
      await client.stream(name, { codec: text }).append(name);
    }
    const dead = await cluster.leaderOf("s0");
    const lost: string[] = [];
    for (const name of names) if ((await cluster.leaderOf(name)) === dead) lost.push(name);
    await dead.end("SIGKILL");
    const { url } = cluster.others(dead)[0] ?? assert.fail();
    const { code, stderr } = await run(url, ["backup", place]);
    assert.deepEqual([code, stderr.includes(`add --exclude ${lost.join()}.`)], [3, true], stderr);
    const { streams } = await backUp({ url }, place, "--exclude", lost.join());
    assert.deepEqual(
      streams.map(({ name }: { name: string }) => name),
      names.filter((name) => !lost.includes(name)),
    );
  });
});
