/** Voters are added and removed under load. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { runCli } from "../../support/cli.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { caughtUp } from "../support/judge.ts";
import { lead, untilReported } from "../support/servers.ts";
import { backMaxMs, passed, underLoad } from "../support/under-load.ts";

const timeout = 180_000;
const changeMaxMs = 30_000;

describe("voters are", () => {
  test("added and removed by hand: all three nodes are replaced, and appends continue", { timeout }, async () => {
    // The clients know all nodes from the start, including those that don't run yet.
    const followAt = ({ nodes }: Cluster) => nodes.slice(3);
    await underLoad(
      "voters replaced",
      { nodes: 6, start: 3, voters: 3, followAt },
      async ({ cluster, load, stream }) => {
        for (const [i, old] of cluster.nodes.slice(0, 3).entries()) {
          const fresh = cluster.nodes[i + 3];
          assert.ok(fresh);
          fresh.start();
          await fresh.ready();
          await change(fresh, "add", fresh);
          await change(fresh, "remove", old);
          await untilReported(fresh, `${old.id} holds nothing`, ({ servers }) =>
            servers.some(({ id, holds, isVoter }) => id === old.id && holds === 0n && !isVoter),
          );
          await caughtUp(
            fresh,
            cluster.others(fresh).filter(({ isUp }) => isUp),
            stream,
          );
          assert.equal(await old.end("SIGTERM"), 0);
          await load.nextAck(backMaxMs);
        }
      },
    );
  });

  test("removed even if they lead the catalogue: they transfer leadership first. A new node finds the remaining voters", {
    timeout,
  }, async () => {
    await withCluster({ nodes: 5, start: 3, voters: 3 }, async ({ nodes }) => {
      const [fourth, fifth] = nodes.slice(3);
      assert.ok(fourth && fifth);
      fourth.start();
      await fourth.ready();
      const founders = nodes.slice(0, 3);
      for (const { id } of founders) {
        // On a slow machine the response arrives before the change is complete.
        await runCli(fourth.url, ["cluster", "remove", id]);
        await untilReported(
          fourth,
          `${id} is no longer a voter`,
          ({ cluster }) => cluster?.voters.includes(id) === false,
        );
      }
      await untilReported(
        fourth,
        "the new node is the only voter",
        ({ cluster }) => cluster?.voters.join() === fourth.id,
      );
      for (const founder of founders) assert.equal(await founder.end("SIGTERM"), 0);
      // The new node learns of the founding voters, none of which is left.
      fifth.start();
      await fifth.ready();
    });
  });

  test("added automatically: a cluster grows from one node to three under load, then the first node dies", {
    timeout,
  }, async () => {
    const followAt = ({ nodes }: Cluster) => nodes.slice(1);
    await underLoad("one grows", { nodes: 3, start: 1, voters: 1, followAt }, async ({ cluster, load, stream }) => {
      const [first, ...others] = cluster.nodes;
      assert.ok(first);
      for (const node of others) node.start();
      for (const node of others) await node.ready();
      await untilReported(first, "all three vote", ({ cluster }) => cluster?.voters.length === 3);
      // The stream's voters are added one at a time, and a node can't lead before it votes.
      for (const node of others) await lead(node, stream);
      await first.end("SIGKILL");
      await load.nextAck(backMaxMs);
      first.start();
      await first.ready();
    });
  });
});

/** Adds or removes a voter. Retries, because a node that has just started may not know the leader yet. */
async function change(asked: ClusterNode, what: "add" | "remove", node: ClusterNode): Promise<void> {
  const begin = performance.now();
  for (;;) {
    const { code, stderr } = await runCli(asked.url, ["cluster", what, node.id]);
    if (code === 0) return;
    assert.match(stderr, /Try again/);
    assert.ok(performance.now() - begin < changeMaxMs, stderr);
    await passed(500);
  }
}
