/** More nodes are killed than the cluster tolerates, and then come back. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { until } from "../../support/until.ts";
import { otherFamily, separateHosts } from "../support/hosts.ts";
import { caughtUp } from "../support/judge.ts";
import { serversAt } from "../support/servers.ts";
import { backMaxMs, passed, underLoad } from "../support/under-load.ts";

const timeout = 240_000;
/** Longer than any election takes. */
const waitMs = 3_000;

describe("with more nodes killed than the cluster tolerates", () => {
  test("nothing is acknowledged while a majority is dead, and appends resume when it is back", {
    timeout,
  }, async () => {
    await underLoad("majority killed", { nodes: 3 }, async ({ cluster, load, stream }) => {
      const leader = await cluster.leaderOf(stream);
      const [other] = cluster.others(leader);
      assert.ok(other);
      await Promise.all([leader.end("SIGKILL"), other.end("SIGKILL")]);
      await assert.rejects(load.nextAck(waitMs), "an append was acknowledged by a minority");
      for (const node of [leader, other]) node.start();
      await load.nextAck(backMaxMs);
    });
  });

  test("all are killed at once, and every acknowledged record is there after the restart", { timeout }, async () => {
    await underLoad("all killed", { nodes: 3 }, async ({ cluster, load }) => {
      for (let time = 0; time < 3; time++) {
        await Promise.all(cluster.nodes.map((node) => node.end("SIGKILL")));
        for (const node of cluster.nodes) node.start();
        console.log(
          `an append was acknowledged ${(await load.nextAck(backMaxMs)).toFixed(0)} ms after all were started`,
        );
        await passed(500);
      }
    });
  });

  test("five replicas continue without the leader and one follower", { timeout }, async () => {
    const options = { nodes: 5, replicationFactor: 5 };
    await underLoad("two of five replicas killed", options, async ({ cluster, load, stream }) => {
      for (let time = 0; time < 2; time++) {
        const leader = await cluster.leaderOf(stream);
        const other = cluster.others(leader)[time];
        assert.ok(other);
        await Promise.all([leader.end("SIGKILL"), other.end("SIGKILL")]);
        await load.nextAck(backMaxMs);
        for (const node of [leader, other]) node.start();
        for (const node of [leader, other]) await caughtUp(node, cluster.others(node), stream);
      }
    });
  });

  test("five nodes, over IPv6, continue without a stream's leader and a node that does not hold it", {
    timeout,
  }, async () => {
    const options = { nodes: 5, network: separateHosts, family: otherFamily } as const;
    await underLoad("two of five killed", options, async ({ cluster, load, stream }) => {
      for (let time = 0; time < 2; time++) {
        // Restarted nodes may still have a replica that has been replaced.
        let [leader, idle] = [await cluster.leaderOf(stream), ""];
        await until(async () => {
          leader = await cluster.leaderOf(stream);
          idle = (await serversAt(leader))?.servers.find(({ holds }) => holds === 0n)?.id ?? "";
          return idle !== "";
        });
        const other = cluster.node(idle);
        await Promise.all([leader.end("SIGKILL"), other.end("SIGKILL")]);
        await load.nextAck(backMaxMs);
        for (const node of [leader, other]) node.start();
        await Promise.all([leader.ready(), other.ready()]);
      }
    });
  });
});
