/** Forks on three nodes. Each request goes to the next node. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { forkCases, JsonRpcs } from "../support/fork-cases.ts";
import { SlowFork } from "../support/slow-fork.ts";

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

// One of the three nodes leads the catalogue, one leads the draft, and one copies.
test("whichever node is killed during the copy, there is a whole fork or none", { timeout: 300_000 }, async () => {
  const slow = new SlowFork(rpcs, 60);
  await slow.createSource();
  for (const [killed, copier] of [
    [0, 0],
    [1, 2],
    [2, 0],
  ] as const) {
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
