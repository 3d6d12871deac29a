/**
 * A cluster goes from a released version to this one and back, one node at a time, as docs/reference/upgrades.md
 * describes. Only `test:long` starts from the releases before the latest.
 */

import assert from "node:assert/strict";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { appendBatch } from "../../../src/client/append/append.ts";
import { connect, text } from "../../../src/client/index.ts";
import { runCli } from "../../support/cli.ts";
import { startCluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { longTest, variantsOf } from "../../support/long.ts";
import { cliCommand } from "../../support/node-process.ts";
import {
  fifthReleasedCommit,
  fourthReleasedCommit,
  needsRelease,
  releasedCommit,
  thirdReleasedCommit,
} from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { payloadOf } from "../../support/streams.ts";
import { until } from "../../support/until.ts";
import { SteadyWriter } from "../support/steady-writer.ts";

const options = { ...needsRelease(), timeout: 480_000 };
const nodes = ["n0", "n1", "n2"];

for (const commit of variantsOf([fifthReleasedCommit, fourthReleasedCommit, thirdReleasedCommit])) {
  test(`a cluster of ${commit} is upgraded under load, and a node can go back until it is finalized`, {
    ...needsRelease(commit),
    timeout: options.timeout,
  }, async () => {
    const released = releasedProgram(commit);
    await using cluster = await startCluster({ nodes, program: released });
    const [first, last] = [cluster.node(0), cluster.node(2)];
    const writers = cluster.urls.map((url, at) => writerAt(url, `from/n${at}`));
    const progress = () => Promise.all(writers.map((writer) => writer.appendMore()));
    const change = async (node: ClusterNode, program: readonly string[]) => {
      await restart(node, program);
      await progress();
      await createThroughEach(cluster.urls);
      await createSpread(cluster.urls);
    };
    await progress();
    for (const node of cluster.nodes) await change(node, cliCommand);
    await change(last, released);
    await untilPrints(first, ["streams", "create", "typed", "--content-type", "text/plain"], /created/);
    const finalize = ["cluster", "finalize"];
    assert.match((await runCli(first.url, finalize)).stderr, /these nodes can't: n2 \(version /);
    await change(last, cliCommand);
    await untilPrints(first, ["cluster", "status"], /nothing is wrong\n[\s\S]*run "tailrace cluster finalize"/);
    await untilPrints(last, finalize, /rules out a downgrade/);
    await untilPrints(
      first,
      ["cluster", "status", "--json"],
      /"isFinalized":true,"downgrade":\{[^}]*"isPossible":false/,
    );
    await progress();
    await assertAllStored(writers, cluster.urls);

    await last.end("SIGTERM");
    await untilPrints(first, ["streams", "fork", "typed", "forked"], /forked/);
    await assert.rejects(restart(last, released), /Cannot read the catalogue of streams in _meta/);
    await restart(last, cliCommand);
  });
}

longTest("a cluster is upgraded, downgraded and upgraded again, and no append fails", options, async () => {
  const released = releasedProgram(releasedCommit);
  await using cluster = await startCluster({ nodes, program: released });
  const writers = cluster.urls.map((url, at) => writerAt(url, `from/n${at}`));
  const progress = () => Promise.all(writers.map((writer) => writer.appendMore()));
  const roll = async (program: readonly string[], afterEach = async (_at: number) => {}) => {
    for (const at of [0, 1, 2]) {
      await restart(cluster.node(at), program);
      await progress();
      await createThroughEach(cluster.urls);
      await afterEach(at);
    }
  };
  await progress();
  await roll(cliCommand, async (at) => {
    // Node 2 still runs the released version and doesn't report whether a downgrade is possible, but the others do.
    if (at < 2)
      await untilPrints(cluster.node(2), ["cluster", "status"], /run versions 0\.1\.0 and [\s\S]*0\.1\.0: possible\n$/);
  });
  await untilPrints(cluster.node(0), ["cursors", "set", "from/n0", "billing", "7"], /^set billing/);
  await untilPrints(cluster.node(0), ["groups", "set", "from/n1", "packers", "--lease", "1m"], /packers/);
  await untilPrints(
    cluster.node(0),
    ["cluster", "status"],
    /nothing is wrong\n[\s\S]*downgrade to 0\.1\.0: possible\n$/,
  );
  await roll(released);
  await untilPrints(cluster.node(0), ["cluster", "members"], /(?:0\.1\.0 .*\n.*){3}/);
  await roll(cliCommand);
  await untilPrints(cluster.node(0), ["cluster", "status"], /nothing is wrong\n[\s\S]*downgrade to/);
  await assertAllStored(writers, cluster.urls);
  await untilPrints(cluster.node(1), ["cursors", "show", "from/n0", "billing", "--json"], /"offset":7,/);
  await untilPrints(cluster.node(1), ["groups", "ls"], /packers/);
});

longTest("a downgrade is not possible after cluster recover", options, async () => {
  const released = releasedProgram(releasedCommit);
  await using cluster = await startCluster({ nodes: ["n0", "n1", { id: "n2", program: released }] });
  await restart(cluster.node(2), cliCommand);
  for (const name of ["a", "b", "c"]) {
    await untilPrints(cluster.node(0), ["streams", "create", name, "--replication-factor", "1"], /created/);
  }
  await cluster.node(2).end("SIGKILL");
  await untilPrints(cluster.node(0), ["cluster", "recover", "n2", "--accept-loss"], / recovered$/m);
  const blocked = /downgrade to 0\.1\.0: not possible, because disks were declared lost/;
  await untilPrints(cluster.node(1), ["cluster", "status"], blocked);
  await assert.rejects(restart(cluster.node(2), cliCommand), /was declared lost/);
});

let createdCount = 0;

/** Creates three streams through each node, so that old and new nodes lead and follow, and appends to each. */
async function createThroughEach(urls: readonly string[]): Promise<void> {
  for (const url of urls) {
    const { client, close } = connectTo(url);
    try {
      for (let count = 0; count < 3; count++) {
        const stream = `new/${createdCount++}`;
        const producer = { id: new Uint8Array(16).fill(1), epoch: 0, sequence: 0 };
        const { nextOffset } = await appendBatch(client, { stream, payload: payloadOf("first"), producer });
        assert.equal(nextOffset, 1n);
      }
    } finally {
      close();
    }
  }
}

/** Writes and reads as a client that may not list the nodes. A new node names old ones as near, too. */
async function createSpread(urls: readonly string[]): Promise<void> {
  await using client = connect(urls, {
    async *resolver() {
      yield urls.map((url) => ({ url, isNear: true }));
    },
  });
  for (let count = 0; count < 4; count++) {
    const stream = client.stream(`new/${createdCount++}`, { codec: text });
    await stream.append("first");
    assert.equal((await stream.read({ linearizable: true }).next()).value?.value, "first");
  }
}

/** Stops the writers. Each node must have each acknowledged record once. */
async function assertAllStored(writers: readonly SteadyWriter[], urls: readonly string[]): Promise<void> {
  for (const writer of writers) await writer.stop();
  for (const { stream, acknowledged } of writers) {
    const expected = Array.from({ length: acknowledged }, (_, number) => `${number}\n`).join("");
    for (const url of urls) {
      const { stdout } = await runCli(url, ["read", stream, "--consistency", "linearizable"]);
      assert.equal(stdout.toString(), expected);
    }
  }
}

/** Resolves when the node is ready again. A running node must stop cleanly. */
async function restart(node: ClusterNode, program: readonly string[]): Promise<void> {
  if (node.isUp) assert.equal(await node.end("SIGTERM"), 0, node.output);
  await node.restart({ program });
}

/** Runs a command until it prints the expected text. It may have to wait for an election, or for gossip. */
async function untilPrints({ url }: ClusterNode, args: readonly string[], expected: RegExp): Promise<void> {
  let output = "";
  const isPrinted = async () => {
    const { stdout, stderr } = await runCli(url, args);
    output = `${stdout}${stderr}`;
    // Match only stdout, because an error message may contain the expected words too.
    return expected.test(stdout.toString());
  };
  await until(isPrinted, () => output);
}

/** Appends numbers at one node, as a producer with the client's usual retries. */
function writerAt(url: string, stream: string): SteadyWriter {
  const { client, close } = connectTo(url);
  return new SteadyWriter(
    stream,
    (producer) => appendBatch(client, { stream, payload: payloadOf(`${producer.sequence}`), producer }),
    close,
  );
}
