/** Forks on three nodes. Each request goes to the next node. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { forkCases, JsonRpcs } from "../support/fork-cases.ts";
import { SlowFork } from "../support/slow-fork.ts";
import { Nodes } from "./support/nodes.ts";

const root = temporaryFolder();
let nodes: Nodes;
let calls = 0;
before(
  async () => {
    nodes = await Nodes.start(root);
  },
  { timeout: 120_000 },
);
after(() => nodes.kill());

const rpcs = new JsonRpcs(() => nodes.url(calls++ % 3));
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
    const { answer } = await slow.begin(nodes.url(copier), slow.request(name), 0.1 + 0.3 * killed);
    await nodes.running[killed]?.end("SIGKILL");
    const isAcknowledged = (await answer)?.stream !== undefined;
    await nodes.restart(killed);
    if (!(await slow.exists(name))) assert.equal(isAcknowledged, false);
    assert.equal((await rpcs.fork(slow.request(name))).endOffset, "60");
    assert.equal(await slow.exists(name), true);
  }
});
