/** A log that can't be opened may still have the last copies of its intact records. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect, text } from "../../../src/client/index.ts";
import { all } from "../../client/support/all.ts";
import { segmentsOf } from "../../offline/folders.ts";
import { runCli } from "../../support/cli.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import { votesIn } from "../support/servers.ts";
import { assertValues, fillStream, readByRest, values } from "../support/stored-batches.ts";

const stream = "orders";
const options = { timeout: 180_000 };

/** Kills one replica, and restarts another without its second segment. Checks that its other segments stay. */
async function loseMajority(cluster: Cluster, replicas: bigint) {
  const id = await fillStream(cluster.node("a").url, stream, replicas);
  const votes = await Promise.all(cluster.nodes.map((node) => votesIn(node, stream)));
  const holders = cluster.nodes.filter((_, at) => votes[at]);
  await agreed(holders, stream);
  const [corrupt = assert.fail(), down = assert.fail()] = holders;
  await corrupt.end("SIGTERM");
  await down.end("SIGKILL");
  fs.rmSync(path.join(corrupt.data, segmentsOf(corrupt.data, id)[1] ?? assert.fail()));
  const intact = segmentsOf(corrupt.data, id);
  corrupt.start();
  await until(() => /The corrupt log of .* is kept|copying it again/.test(corrupt.output));
  assert.deepEqual(segmentsOf(corrupt.data, id), intact);
  await corrupt.ready();
  const isQuarantined = () => intact.every((segment) => fs.existsSync(path.join(corrupt.data, "aside/1", segment)));
  return { corrupt, down, isQuarantined };
}

async function recover(at: ClusterNode, lost: ClusterNode): Promise<string> {
  const run = (...flags: string[]) => runCli(at.url, ["cluster", "recover", lost.id, ...flags]);
  await until(async () => (await run()).code === 0);
  const { code, stdout, stderr } = await run("--accept-loss");
  assert.equal(code, 0, `${stdout}${stderr}`);
  return String(stdout);
}

async function assertContinuesAfter(node: ClusterNode, kept: readonly string[]): Promise<void> {
  await using client = connect(node.url);
  const orders = client.stream(stream, { codec: text });
  await orders.append("next");
  const found = (await all(orders.read())).map(({ value }) => value);
  assert.ok(found.join() === [...kept, "next"].join(), `${found.length} records`);
}

test("a corrupt log is rebuilt only once a majority of intact copies is up", options, () =>
  withCluster({ nodes: 3 }, async (cluster) => {
    const { corrupt, down } = await loseMajority(cluster, 3n);
    down.start();
    await until(() => /copying it again/.test(corrupt.output));
    await until(() => votesIn(corrupt, stream));
    assertValues(await readByRest(corrupt.url, stream), stream);
  }),
);

test("a recovery continues with the intact copy beside a corrupt one", options, () =>
  withCluster({ nodes: 3 }, async (cluster) => {
    const { corrupt, down, isQuarantined } = await loseMajority(cluster, 3n);
    assert.match(await recover(corrupt, down), /^orders +\w +records from offset 10 on/m);
    await until(() => /copying it again/.test(corrupt.output));
    await assertContinuesAfter(corrupt, values);
    assert.ok(isQuarantined());
  }),
);

test("a repair saves the start of a corrupt last copy for the recovery", options, () =>
  withCluster({ nodes: 3 }, async (cluster) => {
    const { corrupt, down } = await loseMajority(cluster, 2n);
    await corrupt.end("SIGTERM");
    const repaired = await runCli("", ["repair", corrupt.data, "--accept-loss"]);
    assert.match(String(repaired.stdout), /this replica has no vote until/);
    corrupt.start();
    await corrupt.ready();
    assert.match(await recover(corrupt, down), /^orders +\w +records from offset 4 on/m);
    await assertContinuesAfter(corrupt, values.slice(0, 4));
  }),
);

test("without a repair, a recovery gives up a corrupt last copy, and says so", options, () =>
  withCluster({ nodes: 3 }, async (cluster) => {
    const { corrupt, down, isQuarantined } = await loseMajority(cluster, 2n);
    assert.match(await recover(corrupt, down), /^orders +none +all records/m);
    await assertContinuesAfter(corrupt, []);
    // The stream may continue on the third node, which has a blank copy too. The corrupt log is then rebuilt later.
    await until(() => /the earlier copy on this node is now in aside\/1/.test(corrupt.output));
    assert.ok(isQuarantined());
  }),
);
