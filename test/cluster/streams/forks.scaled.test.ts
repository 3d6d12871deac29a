/** Forks on three nodes. Each request goes to the next node. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { forkCases, JsonRpcs } from "../../support/fork-cases.ts";
import { isLong, variantsOf } from "../../support/long.ts";
import { SlowFork } from "../../support/slow-fork.ts";

let cluster: Cluster;
let calls = 0;
before(
  async () => {
    cluster = await startCluster({ nodes: 3, args: ["--retention-interval", "1s"] });
  },
  { timeout: 120_000 },
);
after(() => cluster?.close());

const rpcs = new JsonRpcs(() => cluster.node(calls++ % 3).url);
forkCases(rpcs);

test("each node forks a source with one replica that saves and trims during the copy", {
  timeout: 120_000,
}, async () => {
  const slow = new SlowFork(rpcs, 60);
  await rpcs.create("busy", slow.values, { replicationFactor: 1 });
  await rpcs.setSnapshot("busy", 60, "60");
  await rpcs.trim("busy", 1);
  for (const [at, { url }] of variantsOf(cluster.nodes).entries()) {
    const [name, end] = [`busy/${at}`, 60 + at];
    const settings = { batchMaxBytes: 4_096, replicationFactor: 3 };
    const { answer } = await slow.begin(url, { name, source: "busy", settings }, 0.1);
    await rpcs.append("busy", ["more"]);
    await rpcs.setSnapshot("busy", end + 1, `${end + 1}`);
    await rpcs.trim("busy", at + 2);
    const { message, endOffset } = await answer;
    assert.equal(message, undefined);
    assert.equal(await rpcs.snapshot(name), `${endOffset}:${endOffset}`);
  }
});

// One of the three nodes leads the catalogue, one leads the draft, and one copies.
test("whichever node is killed during the copy, there is a whole fork or none", { timeout: 300_000 }, async () => {
  const slow = new SlowFork(rpcs, 60);
  await slow.createSource();
  const cases = [
    [0, 0],
    [1, 2],
    [2, 0],
  ] as const;
  for (const [killed, copier] of cases.slice(0, isLong ? cases.length : 2)) {
    const name = `killed/${killed}`;
    const { answer } = await slow.begin(cluster.node(copier).url, slow.request(name), 0.1 + 0.3 * killed);
    await cluster.node(killed).end("SIGKILL");
    const isAcknowledged = (await answer)?.stream !== undefined;
    await cluster.node(killed).restart();
    if (!(await slow.exists(name))) assert.equal(isAcknowledged, false);
    assert.equal((await rpcs.fork(slow.request(name))).endOffset, "60");
    assert.equal(await slow.exists(name), true);
  }
});
