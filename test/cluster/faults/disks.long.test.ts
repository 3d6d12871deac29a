/** A node's disk is lost or full. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { SmallVolume } from "../../durability/support/small-volume.ts";
import type { Cluster } from "../../support/cluster.ts";
import { Metrics } from "../../support/metrics.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { caughtUp } from "../support/judge.ts";
import { lead } from "../support/servers.ts";
import { backMaxMs, passed, underLoad } from "../support/under-load.ts";

const timeout = 120_000;
const fullMs = 4_000;

const mounted = SmallVolume.mount(64 << 20);
const skip = unless(mounted instanceof SmallVolume, `no tmpfs can be mounted: ${mounted}`);

describe("a node's disk", () => {
  for (const which of ["a follower", "the leader"]) {
    test(`is wiped: ${which} comes back as a new replica, and catches up`, { timeout }, async () => {
      await underLoad(`${which} wiped`, { nodes: 3 }, async ({ cluster, load, stream }) => {
        const leader = await cluster.leaderOf(stream);
        const node = which === "the leader" ? leader : cluster.others(leader)[0];
        assert.ok(node);
        await node.end("SIGKILL");
        fs.rmSync(node.data, { recursive: true });
        await load.nextAck(backMaxMs);
        node.start();
        await node.ready();
        await caughtUp(node, cluster.others(node), stream);
        // Only a voter can lead, so this shows that the node is a voter again.
        await lead(node, stream);
        await load.nextAck(backMaxMs);
        assert.match(
          node.output,
          /was a voter of this cluster with another disk\. It now has an empty disk, so it joins as a new replica/,
        );
        // The replacement is logged and counted once for each log in which the node voted: the stream and `_meta`.
        for (const of of ["the cluster", "the stream with id \\d+"]) {
          const removed = `${node.id} came back without its data: its old replica is no longer a voter of ${of}`;
          await untilLogged(cluster, `${removed}[^]*${node.id} is now a voter of ${of}`);
        }
        await until(async () => (await replaced(cluster)) === 2);
      });
    });
  }

  for (const which of ["a follower's", "the leader's"]) {
    test(`is full (${which} disk): all responses are correct, and the node catches up when there is space`, {
      ...skip,
      timeout,
    }, async () => {
      assert.ok(mounted instanceof SmallVolume);
      const volume = mounted;
      volume.clear();
      const nodes = [{ data: path.join(volume.folder, "data") }, "b", "c"];
      await underLoad(`${which} disk is full`, { nodes }, async ({ cluster, load, stream }) => {
        const [full, other] = cluster.nodes;
        assert.ok(full && other);
        await lead(which === "the leader's" ? full : other, stream);
        volume.fill();
        const until = passed(fullMs);
        const before = load.acks;
        if (which === "a follower's") await load.nextAck(backMaxMs);
        await until;
        console.log(`${load.acks - before} appends were acknowledged in ${fullMs} ms`);
        assert.ok(full.isUp, "a full disk must not end the process");
        volume.empty();
        await load.nextAck(backMaxMs);
        await caughtUp(full, cluster.others(full), stream);
      });
    });
  }
});

/** Resolves when a node has logged a matching line. */
async function untilLogged({ nodes }: Cluster, line: string): Promise<void> {
  await until(() => nodes.some(({ output }) => new RegExp(line).test(output)));
}

/** The number of voters that a new replica has replaced, over all groups and nodes. */
async function replaced({ nodes }: Cluster): Promise<number> {
  const counts = await Promise.all(
    nodes.map(async ({ url }) => (await Metrics.of(url)).get("tailrace_replicas_replaced_total")),
  );
  return counts.reduce((sum, count) => sum + count);
}
