/** The health of a node as its peers report it: with a full disk, and while it is up but not ready. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { describe, test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { type Server, ServerHealth, ServerState } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { SmallVolume } from "../../durability/support/small-volume.ts";
import { runCli } from "../../support/cli.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { unless } from "../../support/skip.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { untilReported } from "../support/servers.ts";

const timeout = 120_000;
const mounted = SmallVolume.mount(64 << 20);
const skip = unless(mounted instanceof SmallVolume, `no tmpfs can be mounted: ${mounted}`);

describe("any node reports the health of another node", () => {
  test("whose disk is full: it accepts no appends until there is space", { ...skip, timeout }, async () => {
    assert.ok(mounted instanceof SmallVolume);
    const volume = mounted;
    volume.clear();
    const data = path.join(volume.folder, "data");
    await withCluster({ nodes: ["a", "b", { data }] }, async (cluster) => {
      const full = cluster.node("c");
      for (const asked of cluster.nodes) await untilAll(asked, 3, isWell);
      volume.fill();
      // A node notices that its disk is full when it writes.
      await append(full);
      for (const asked of cluster.others(full)) {
        await untilHealth(asked, "c", ({ health, healthReason: why }) => {
          return health === ServerHealth.DEGRADED && /^it accepts no appends: /.test(why);
        });
      }
      const { code, stdout } = await runCli(cluster.node("a").url, ["cluster", "status"]);
      assert.match(stdout.toString(), /problem: Node c is degraded: it accepts no appends: /);
      assert.equal(code, 1);
      volume.empty();
      for (const asked of cluster.others(full)) await untilHealth(asked, "c", isWell);
    });
  });

  test("that waits for a leader: it is starting, and says what it waits for", { timeout }, async () => {
    await withCluster({ nodes: 4, start: 3, voters: 3 }, async (cluster) => {
      const [a, b, asked] = cluster.nodes;
      const waiting = cluster.node("d");
      assert.ok(a && b && asked);
      for (const node of [a, b]) await node.end("SIGKILL");
      // If the remaining node was the leader, it would admit the new one until it steps down.
      await untilReported(asked, "there is no leader", ({ servers }) => !servers.some(({ isLeader }) => isLeader));
      waiting.start();
      await untilHealth(asked, "d", ({ state, health, healthReason: why }) => {
        const isStarting = state === ServerState.ALIVE && health === ServerHealth.STARTING;
        return isStarting && why === "waiting for a leader of the cluster";
      });
      const { stdout } = await runCli(asked.url, ["cluster", "status"]);
      assert.match(stdout.toString(), /warning: Node d is starting: waiting for a leader of the cluster/);
      for (const node of [a, b]) node.start();
      await waiting.ready();
      for (const node of cluster.nodes) await untilAll(node, 4, isWell);
    });
  });
});

const isWell = ({ health }: Server) => health === ServerHealth.SERVING;

async function untilHealth(asked: ClusterNode, id: string, holds: (server: Server) => boolean): Promise<void> {
  await untilReported(asked, `${id} has the expected health`, ({ servers }) =>
    servers.some((server) => server.id === id && holds(server)),
  );
}

async function untilAll(asked: ClusterNode, count: number, holds: (server: Server) => boolean): Promise<void> {
  await untilReported(
    asked,
    "all nodes are healthy",
    ({ servers }) => servers.length === count && servers.every(holds),
  );
}

/** The append may be rejected. It only has to run into the full disk. */
async function append({ url }: ClusterNode): Promise<void> {
  const { client, close } = connectTo(url);
  try {
    await client.log.append({ stream: "s", records: [{ value: new Uint8Array(100) }] }).catch(() => {});
  } finally {
    close();
  }
}
