/** New nodes are ready only when the cluster can rely on them, because a rollout then stops an old node at once. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "../../../src/client/index.ts";
import { type Cluster, patientArgs } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { isLong, longTest, variantsOf } from "../../support/long.ts";
import { useManyStreams } from "../../support/many-streams.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { callRpc } from "../support/dormancy.ts";
import { serversAt } from "../support/servers.ts";
import { storedEnds } from "../support/stored-ends.ts";

const options = { timeout: 600_000 };
const names = Array.from({ length: isLong ? 2_000 : 20 }, (_, at) => `s${at}`);
const callsAtOnce = 50;
/** A new voter's start includes moving streams to it, a few at a time. */
const processOptions = () => ({ startMaxMs: 240_000 });
const wanting = (voters: number) => ({ args: ["--voters-wanted", String(voters), ...patientArgs], processOptions });

test("a node that has just become a voter knows the leader, so its requests don't wait for one", options, async () => {
  await withCluster({ nodes: 3, voters: 1 }, async ({ nodes }) => {
    for (const node of nodes) assert.match((await serversAt(node))?.cluster?.leader ?? "", /^[abc]$/);
  });
});

longTest(
  "one node grows to three and to five, and can be killed as soon as the new nodes are ready",
  options,
  async () => {
    const nodes = [wanting(1), wanting(3), wanting(3), wanting(5), wanting(5), wanting(5)];
    await withCluster({ nodes, voters: 1, start: 1 }, async (cluster) => {
      const [a, b] = [cluster.node("a"), cluster.node("b")];
      await appendToAll(a, names);
      await callRpc(a, "ConsumerService/CommitCursor", { stream: "s0", cursor: "mine", offset: "1" });
      await callRpc(a, "StreamService/CreateStream", { name: "single", settings: { replicationFactor: "1" } });

      const created = await startWhileCreating(cluster, ["b", "c"]);
      await a.end("SIGKILL");
      await appendToAll(b, [...names, ...created, "new"]);
      await callRpc(b, "ConsumerService/CommitCursor", { stream: "s0", cursor: "mine", offset: "2" });

      await cluster.start(["a"]);
      // One of the three remains a spare.
      await cluster.start(["d", "e", "f"]);
      // A single follower may not have the last change yet.
      const views = await Promise.all(cluster.nodes.map(serversAt));
      const voters = [...new Set(views.flatMap((view) => view?.cluster?.voters ?? []))].sort();
      assert.equal(voters.length, 5);
      await cluster.end("SIGKILL");
      for (const id of voters.slice(3)) {
        const copied = (await storedEnds(cluster.node(id).data)).filter((end) => end === 2);
        assert.ok(copied.length >= names.length / 2, `${id} has ${copied.length} streams`);
      }
      for (const { output } of cluster.nodes) assert.doesNotMatch(output, /waits no longer/);
    });
  },
);

for (const kind of variantsOf(["dormant", "awake"])) {
  test(
    `a new observer and new voters have a standalone node's ${kind} streams when they are ready`,
    options,
    async () => {
      const nodes = [{ standalone: true }, "b", "c", { id: "o", role: "observer" }] as const;
      await withCluster({ nodes, voters: 1, start: 1 }, async (cluster) => {
        const [a, observer] = [cluster.node("a"), cluster.node("o")];
        await appendToAll(a, names);
        await a.restart({ standalone: false });
        if (kind === "dormant") {
          await useManyStreams([a.url]);
          await a.restart();
        }

        await cluster.start(["o"]);
        await observer.end("SIGKILL");
        assert.deepEqual(await storedEnds(observer.data), Array(names.length).fill(1));

        await cluster.start(["b", "c"]);
        await a.end("SIGKILL");
        await appendToAll(cluster.node("b"), names);
      });
    },
  );
}

/** Creates streams until these nodes are ready, and returns their names. */
async function startWhileCreating(cluster: Cluster, ids: readonly string[]): Promise<string[]> {
  const created: string[] = [];
  const ready = cluster.start(ids).then(() => true);
  while (!(await Promise.race([ready, sleep(400, false)]))) {
    const name = `young${created.length}`;
    await appendToAll(cluster.node("a"), [name]);
    created.push(name);
  }
  return created;
}

/** Each stream must have a majority. The client retries during elections. */
async function appendToAll(node: ClusterNode, streams: readonly string[]): Promise<void> {
  await using client = connect(node.url);
  for (let at = 0; at < streams.length; at += callsAtOnce) {
    await Promise.all(streams.slice(at, at + callsAtOnce).map((name) => client.stream(name).append(Uint8Array.of(1))));
  }
}
