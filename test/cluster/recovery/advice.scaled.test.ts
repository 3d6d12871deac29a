/** The advice of `cluster status` on real nodes: it is true, and following it loses nothing. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { connect } from "../../../src/client/index.ts";
import { runCli } from "../../support/cli.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { longTest } from "../../support/long.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { untilReplaced } from "../support/spoil-meta.ts";

const options = { timeout: 240_000 };
const streams = Array.from({ length: 10 }, (_, at) => `s${at}`);

longTest("with three of five nodes left, one on a new disk, status names only the missing ones", options, async () => {
  await withCluster({ nodes: 5, args: ["--voters-wanted", "5"] }, async (cluster) => {
    const [a, b] = [cluster.node("a"), cluster.node("b")];
    await statusWith(a, /5 nodes.*\nnothing is wrong/);
    await using client = connect(a.url);
    for (const stream of streams) await client.services.log.append({ stream, records: [{}] });
    await replaceDisk(b);
    await b.ready();
    await untilReplaced(cluster, b);
    await statusWith(a, /nothing is wrong\n\n.*BEHIND\n(.* -\n){5}/);

    await cluster.end("SIGKILL");
    for (const id of ["a", "b", "c"]) cluster.node(id).start();
    const status = await statusWith(a, /Start these nodes with their data\. Only if .*"tailrace cluster recover d e"/);
    assert.doesNotMatch(status, /empty data folder|cluster remove/);

    // Naming a running node costs nothing, whether the command is rejected or gives up the node's earlier disk.
    const recovers = async (...nodes: string[]) =>
      (await runCli(a.url, ["cluster", "recover", ...nodes, "--accept-loss"])).code === 0;
    await until(async () => (await recovers("b", "d", "e")) || (await recovers("d", "e")));
    for (const stream of streams) {
      const read = () => client.services.log.read({ stream }).catch(() => undefined);
      await until(async () => (await read())?.batches[0]?.records.length === 1);
    }
  });
});

test("status explains new disks on a majority, a wrong option, and a removed node", options, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
    await using client = connect(a.url);
    await client.services.log.append({ stream: "s", records: [{}] });
    await Promise.all([b, c].map(replaceDisk));
    for (const asked of [a, b]) {
      const status = await statusWith(asked, /no majority: .* b \(runs on a new disk\), c \(runs on a new disk\)/);
      assert.match(
        status,
        /Start b, c with the earlier data.*--alone --save-plan plan.json" on the most complete one \(still intact: a\)/,
      );
      assert.doesNotMatch(status, /peer port|cluster recover/);
      assert.match(status, /^b .* \(new disk\) +unknown +unknown /m);
    }

    await cluster.end("SIGKILL", ["b", "c"]);
    for (const node of [b, c]) {
      fs.rmSync(node.data, { recursive: true });
      fs.renameSync(`${node.data}.earlier`, node.data);
      node.start({ args: ["--archive", `${node.data}.archive`] });
    }
    await cluster.ready();
    await statusWith(a, /On node b, --archive differs from that of node c/);

    await until(async () => (await runCli(a.url, ["cluster", "remove", "c"])).code === 0);
    assert.doesNotMatch(await statusWith(a, /^c .* not a voter \(removed\)/m), /cluster add/);

    await cluster.end("SIGKILL", ["a", "c"]);
    await replaceDisk(b);
    await statusWith(b, /has no status yet.* the URLs of all nodes/);
  });
});

async function replaceDisk(node: ClusterNode): Promise<void> {
  await node.end("SIGKILL");
  fs.renameSync(node.data, `${node.data}.earlier`);
  node.start();
}

async function statusWith({ url }: ClusterNode, expected: RegExp): Promise<string> {
  let status = "";
  await until(async () => {
    const { stdout, stderr } = await runCli(url, ["cluster", "status"]);
    status = `${stdout}${stderr}`;
    return expected.test(status);
  }).catch(() => assert.match(status, expected));
  return status;
}
