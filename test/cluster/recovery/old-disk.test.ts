/** A node starts on a disk snapshot from when it was the only voter of the cluster, or of a stream. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { runCli } from "../../support/cli.ts";
import { useManyStreams } from "../../support/many-streams.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import {
  acknowledges,
  append,
  assertFormerSoleVoterFollows,
  assertRejected,
  succeed,
  takeSnapshot,
  valuesOf,
} from "../support/old-disks.ts";

const options = { timeout: 300_000 };

test("a folder from before the cluster grew acknowledges nothing, and an empty one cures it", options, async () => {
  await withCluster({ nodes: [{ standalone: true }, "b", "c"], voters: 1, start: 1 }, async (cluster) => {
    const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
    const seeds = [b.peerAddress, c.peerAddress];
    for (const stream of ["s", "quiet"]) await append(a, stream, "1");
    await succeed(a, "streams", "create", "single", "--replication-factor", "1");
    const restoreStandalone = await takeSnapshot(a);
    await a.restart({ standalone: false, seeds: [] });
    const restoreClusterOfOne = await takeSnapshot(a);
    // Seeds that are down don't keep the true sole voter from starting.
    await a.restart({ seeds });
    await cluster.start(["b", "c"]);
    await append(b, "s", "2");

    await restoreStandalone();
    a.start();
    await assertRejected(a, "s");
    await restoreClusterOfOne();
    a.start({ seeds: [] });
    await assertRejected(a, "s");

    // Frozen seeds hold the start for longer than their first probes take.
    await restoreClusterOfOne();
    for (const node of [b, c]) node.pause();
    a.start({ seeds });
    const thawAtMs = performance.now() + 10_000;
    await until(async () => {
      assert.equal(await acknowledges(a, "s"), false);
      return performance.now() > thawAtMs;
    });
    for (const node of [b, c]) node.resume();
    await assertRejected(a, "s");

    // The folder remembers.
    for (const node of [b, c]) node.pause();
    a.start({ seeds: [] });
    await assertRejected(a, "s");
    // A node that reaches no other can't know. It must still not harm them when they return.
    await restoreClusterOfOne();
    await a.restart();
    assert.ok(await acknowledges(a, "s"));
    for (const node of [b, c]) node.resume();
    await until(() => !a.isUp);
    await assertRejected(a, "s");

    fs.rmSync(a.data, { recursive: true });
    a.start({ seeds });
    // This stream had no placement, and its only replica was on the lost disk.
    await until(async () => /no leader.*single/.test(`${(await runCli(b.url, ["cluster", "status"])).stdout}`));
    await until(() => /Serving at|Ready at/.test(a.process.output()));
    assert.match(await succeed(b, "cluster", "recover", "a"), /^single +none +all records/m);
    await succeed(b, "cluster", "recover", "a", "--accept-loss");
    await append(b, "single", "1");
    await a.ready();
    await succeed(a, "cluster", "status");
    await b.end("SIGKILL");
    for (const stream of ["s", "quiet"]) await append(a, stream, "3");
    assert.deepEqual(
      [await valuesOf(a, "s"), await valuesOf(a, "quiet")],
      [
        ["1", "2", "3"],
        ["1", "3"],
      ],
    );
    assert.doesNotMatch(b.output + c.output, /is stopped on this node/);
  });
});

test("the former sole voter of a stream follows its current voters", options, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    // No leader announces itself in a dormant stream.
    await useManyStreams(cluster.urls);
    await assertFormerSoleVoterFollows(cluster);
  });
});

test(
  "an only voter that is behind its observer doesn't start, or else a stopped catalogue is a problem in the status",
  options,
  async () => {
    await withCluster({ nodes: ["a", { role: "observer" }] }, async (cluster) => {
      const [a, observer] = [cluster.node("a"), cluster.node("b")];
      const restore = await takeSnapshot(a);
      await a.restart();
      await append(a, "lost", "1");
      await agreed(cluster.nodes, "lost");
      await restore();
      await assert.rejects(a.restart());
      await until(() => /is an old copy.*most complete one/s.test(a.output));

      await observer.end("SIGTERM");
      await restore();
      await a.restart();
      observer.start();

      await until(() => /catalogue is stopped on this node/.test(a.output + observer.output));
      await until(async () => {
        const { code, stdout } = await runCli(a.url, ["cluster", "status"]);
        return code !== 0 && /its\s+catalogue\s+is\s+stopped/.test(`${stdout}`);
      });
    });
  },
);
