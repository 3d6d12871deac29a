/** A deletion stops its stream's move, so the placement may name only nodes that never get a vote. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { variantsOf } from "../../support/long.ts";
import { useManyStreams } from "../../support/many-streams.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { callRpc } from "../support/dormancy.ts";
import { catalogueLeader } from "../support/servers.ts";

for (const hasDormancy of variantsOf([true, false])) {
  test(
    `${hasDormancy ? "dormant " : ""}streams with one replica are deleted while they move`,
    { timeout: 180_000 },
    () =>
      withCluster({ nodes: 4, args: ["--voters-wanted", "4"] }, async (cluster) => {
        if (hasDormancy) await useManyStreams(cluster.urls);
        const leader = cluster.node(await catalogueLeader(cluster.node("a")));
        const [holder = assert.fail()] = cluster.others(leader);
        const names = Array.from({ length: 24 }, (_, at) => `s${at}`);
        for (const name of names)
          await callRpc(holder, "StreamService/CreateStream", { name, settings: { replicationFactor: 1 } });
        const status = () => callRpc(leader, "ClusterService/GetServers", {});
        await callRpc(leader, "ClusterService/RemoveVoter", { nodeId: holder.id });
        await holder.end("SIGKILL");
        await until(async () => {
          let placed = 0;
          for (const { id, holds = 0 } of (await status()).servers) if (id !== holder.id) placed += Number(holds);
          return placed >= names.length;
        });
        const deletions = Promise.allSettled(
          names.map((name) => callRpc(leader, "StreamService/DeleteStream", { name })),
        );
        await until(async () => !Number((await status()).cluster.streams));
        holder.start();
        await deletions;
        await until(async () => !(await callRpc(leader, "StreamService/ListStreams", { prefix: "s" })).streams?.length);
      }),
  );
}
