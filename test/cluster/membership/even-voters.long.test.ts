/** A running cluster warns if the number of voters stays even. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { runCli } from "../../support/cli.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { lead, untilReported } from "../support/servers.ts";

const warning =
  /"voters":\["a","b"\],"msg":"The cluster has two voters, a, b: if either goes down, nothing can be appended\. /g;

test("when one of three voters is removed, the leader's log and the status warn of the even number of voters", {
  timeout: 120_000,
}, async () => {
  await withCluster({ nodes: 3 }, async ({ nodes }) => {
    const [a, b, c] = nodes;
    assert.ok(a && b && c);
    await lead(a, "_meta");
    const { code, stderr } = await runCli(b.url, ["cluster", "remove", c.id]);
    assert.equal(code, 0, stderr);
    await untilReported(a, "there are two voters", ({ cluster }) => cluster?.voters.length === 2);
    const { stdout } = await runCli(c.url, ["cluster", "status"]);
    assert.match(stdout.toString(), /There are two voters: if either goes down, nothing can be appended/);
    // Check all nodes, because leadership may have moved on a busy machine.
    const warningCounts = () => nodes.map(({ output }) => output.match(warning)?.length ?? 0).sort();
    await until(() => warningCounts().at(-1) !== 0);
    assert.deepEqual(warningCounts(), [0, 0, 1]);
  });
});
