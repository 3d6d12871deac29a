import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../../../src/client/index.ts";
import { ServerState } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { runCli } from "../../support/cli.ts";
import { eventually } from "../../support/eventually.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { lead, untilReported } from "../support/servers.ts";

test("status and metrics report an under-replicated stream, and metrics report a node that is not ready", {
  timeout: 240_000,
}, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
    const status = async (...flags: string[]) =>
      (await runCli(b.url, ["cluster", "status", ...flags])).stdout.toString();
    const metrics = async () => await (await fetch(`${a.url}/metrics`)).text();
    await using client = connect(a.url);
    const { streams } = client.services;
    await c.end("SIGTERM");
    await untilReported(a, "c is gone", ({ servers }) =>
      servers.some(({ id, state }) => id === "c" && state !== ServerState.ALIVE),
    );
    for (const name of ["orders", "single"]) await streams.createStream({ name, settings: { replicationFactor: 1n } });
    await streams.updateStream({ name: "orders", settings: { replicationFactor: 3n } });
    // The status comes from node b, which doesn't lead the stream.
    await lead(a, "orders");
    await eventually(async () => {
      assert.match(await status(), /^warning: 1 stream has fewer replicas than it should: orders\. /m);
      const { underReplicated, underReplicatedStreams } = JSON.parse(await status("--json"));
      assert.deepEqual([underReplicated, underReplicatedStreams], [1, ["orders"]]);
      assert.match(await metrics(), /^tailrace_streams_under_replicated 1$/m);
    });

    c.start();
    await c.ready();
    await untilReported(a, "no stream lacks replicas", ({ cluster }) => cluster?.underReplicated === 0n);
    await eventually(async () => {
      assert.doesNotMatch(await status(), /fewer replicas/);
      assert.match(await metrics(), /^tailrace_streams_under_replicated 0$/m);

      assert.match(await metrics(), /^tailrace_ready 1$/m);
    });
    a.announceStop();
    await until(async () => /^tailrace_ready 0$/m.test(await metrics()));
  });
});
