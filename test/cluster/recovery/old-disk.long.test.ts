/** More cases of `old-disk.test.ts`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { cliCommand } from "../../support/node-process.ts";
import { fourthReleasedCommit, needsRelease } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import {
  acknowledges,
  append,
  assertFormerSoleVoterFollows,
  assertRejected,
  succeed,
  takeSnapshot,
  valuesOf,
} from "../support/old-disks.ts";
import { serversAt, untilReported, votesIn } from "../support/servers.ts";

const options = { timeout: 600_000 };

test("nodes of an earlier release expose an old disk, which a repair makes a new cluster", {
  ...options,
  ...needsRelease(fourthReleasedCommit),
}, async () => {
  const program = releasedProgram(fourthReleasedCommit);
  await withCluster({ nodes: 3, voters: 1, start: 1, program }, async (cluster) => {
    const a = cluster.node("a");
    await append(a, "s", "1");
    const restore = await takeSnapshot(a);
    await cluster.start();
    await append(a, "s", "2");
    await restore();
    a.start({ program: cliCommand, seeds: [] });
    await assertRejected(a, "s");
    await cluster.end("SIGKILL");
    // A node without a majority, which has just started, is enough.
    const b = cluster.node("b");
    b.start();
    await until(() => b.process.output().includes("No node answers"));
    await restore();
    a.start({ seeds: [b.peerAddress] });
    await assertRejected(a, "s");

    await cluster.end("SIGKILL");
    await succeed(a, "repair", a.data, "--alone");
    await a.restart();
    assert.deepEqual(await valuesOf(a, "s"), ["1"]);
  });
});

test("a stream that has moved away waits for its new node, then continues there", options, async () => {
  await withCluster({ nodes: 4 }, async (cluster) => {
    await succeed(cluster.node("a"), "streams", "create", "s", "--replication-factor", "1");
    await append(cluster.node("a"), "s", "1");
    const old = await cluster.leaderOf("s");
    const restore = await takeSnapshot(old);
    await old.restart();
    await succeed(old, "cluster", "remove", old.id);
    await until(async () => !(await votesIn(old, "s")));
    await append(old, "s", "2");
    const holder = await cluster.leaderOf("s", cluster.others(old));
    await holder.end("SIGTERM");
    await restore();
    old.start();
    const waits = `later records may be on ${holder.id}`;
    await untilReported(old, waits, ({ servers }) => servers.some(({ healthReason }) => healthReason.includes(waits)));
    assert.equal(await acknowledges(old, "s"), false);

    await holder.restart();
    await append(old, "s", "3");
    assert.deepEqual(await valuesOf(old, "s"), ["1", "2", "3"]);
    await until(() => old.process.output().includes("the copy on this node was removed"));
  });
});

test("a cluster that has shrunk to one voter restarts beside a voter that missed its removal", options, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const a = cluster.node("a");
    await cluster.end("SIGTERM", ["c"]);
    for (const id of ["c", "b"]) await succeed(a, "cluster", "remove", id, "--force");
    await until(async () => (await serversAt(a))?.cluster?.voters.length === 1);
    await cluster.restart();
    await append(a, "s", "1");
    assert.deepEqual(await valuesOf(cluster.node("c"), "s"), ["1"]);
  });
});

test("the former sole voter of a stream that is awake follows its current voters", options, async () => {
  await withCluster({ nodes: 3 }, assertFormerSoleVoterFollows);
});
