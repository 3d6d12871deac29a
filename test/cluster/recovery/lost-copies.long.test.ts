/**
 * Two of five disks are permanently lost. Once an operator accepts the loss, streams that had two of their three
 * replicas on those disks continue with the third. The lost disks never count toward a majority again.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { toRequestError } from "../../../src/client/common/errors.ts";
import { type Server, ServerState } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { Reason } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { Consistency } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { runCli } from "../../support/cli.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { untilReported } from "../support/servers.ts";

const streams = Array.from({ length: 12 }, (_, i) => `s${i}`);

test("streams continue without the copies on two lost disks", { timeout: 240_000 }, async () => {
  await withFiveNodes(async (cluster) => {
    const [asked, other] = [cluster.node("a"), cluster.node("b")];
    const lost = [cluster.node("d"), cluster.node("e")];
    await append(asked, streams, "first", 0);

    const early = await run(asked, ["cluster", "recover", "d", "e", "--accept-loss"], 1);
    assert.match(early.stderr, /node "d" is running and still has its data/);

    await Promise.all(lost.map((node) => node.end("SIGKILL")));
    const isDead = ({ id, state }: Server) => state === ServerState.DEAD && lost.some((node) => node.id === id);
    await untilReported(asked, "two nodes are dead", ({ servers }) => servers.filter(isDead).length === 2);
    const preview = await run(other, ["cluster", "recover", "d", "e", "--json"]);
    const stuck = preview.stdout
      .trim()
      .split("\n")
      .map((line): { stream: string } => JSON.parse(line));
    assert.ok(stuck.length > 0 && stuck.length < streams.length, preview.stdout);
    const names = stuck.map(({ stream }) => stream);
    const status = await run(asked, ["cluster", "status"], 1);
    assert.match(status.stdout, /A majority of (its|their) copies needs nodes that are down/);
    assert.match(status.stdout, /"tailrace cluster recover d e"/);

    const done = await run(other, ["cluster", "recover", "d", "e", "--accept-loss"]);
    for (const name of names) assert.match(done.stdout, new RegExp(`^${name} +[abc] .* recovered$`, "m"));
    await append(asked, streams, "second", 1);
    const { body } = await fetch(`${asked.url}/metrics`).then(async (answer) => ({ body: await answer.text() }));
    assert.match(body, /^tailrace_gossip_members\{state="dead"\} 0$/m, "nodes that were removed are not down");
    const again = await run(asked, ["cluster", "recover", "d", "e", "--accept-loss"]);
    assert.match(again.stdout, /^No stream was left to recover/);

    // The disks were not lost after all. Together they are a majority of these streams' old voters.
    for (const node of lost) node.start();
    await until(() => lost.every(({ output }) => output.includes("was declared lost by")));
    await append(other, names, "third", 2);
    for (const name of names) assert.deepEqual(await valuesOf(asked, name), ["first", "second", "third"]);
    await Promise.all(lost.map((node) => node.end("SIGKILL")));

    const [fresh] = lost;
    assert.ok(fresh);
    fs.rmSync(fresh.data, { recursive: true });
    fresh.start();
    await fresh.ready();
    // The response may say that the node has not caught up yet. The change then completes by itself.
    await runCli(asked.url, ["cluster", "add", "d"]);
    await untilReported(asked, "d is a voter", ({ cluster: view }) => view?.voters.includes("d") === true);
  });
});

test("streams continue when the nodes are back with empty disks", { timeout: 240_000 }, async () => {
  await withFiveNodes(async (cluster) => {
    const asked = cluster.node("a");
    const lost = [cluster.node("d"), cluster.node("e")];
    await append(asked, streams, "first", 0);
    await Promise.all(lost.map((node) => node.end("SIGKILL")));
    for (const node of lost) {
      fs.rmSync(node.data, { recursive: true });
      node.start();
    }
    // One of them may have led the cluster. The command needs a leader.
    const survivors = ["a", "b", "c"];
    await untilReported(asked, "a surviving node leads", ({ cluster: view }) => survivors.includes(view?.leader ?? ""));
    const isSuggested = async () =>
      (await runCli(asked.url, ["cluster", "status"])).stdout.includes("cluster recover d e");
    await until(isSuggested);
    await run(asked, ["cluster", "recover", "d", "e", "--accept-loss"]);
    await append(asked, streams, "second", 1);
    for (const node of lost) await node.ready();
    for (const name of streams) assert.deepEqual(await valuesOf(asked, name), ["first", "second"]);
  });
});

test("streams with one copy continue when new nodes reuse the addresses of the lost nodes", {
  timeout: 240_000,
}, async () => {
  await withFiveNodes(async (cluster) => {
    const asked = cluster.node("a");
    const lost = [cluster.node("d"), cluster.node("e")];
    for (const name of streams) await run(asked, ["streams", "create", name, "--replication-factor", "1"]);
    await append(asked, streams, "first", 0);
    await Promise.all(lost.map((node) => node.end("SIGKILL")));
    const seeds = [asked.peerAddress];
    await cluster.add(lost.map(({ port }, i) => ({ id: `new${i}`, port, seeds })));
    await cluster.start(["new0", "new1"]);

    const { stdout } = await run(asked, ["cluster", "recover", "d", "e", "--accept-loss"]);
    const recovered = streams.filter((name) => new RegExp(`^${name} .* recovered$`, "m").test(stdout));
    assert.ok(recovered.length > 0, stdout);
    await append(asked, recovered, "second", 0);
    const kept = streams.filter((name) => !recovered.includes(name));
    await append(asked, kept, "second", 1);
    const { stdout: status } = await run(asked, ["cluster", "status"]);
    assert.doesNotMatch(status, /tailrace cluster recover/);
  });
});

/** A node can be ready before gossip has found the others. Until then it would place no stream on them. */
async function withFiveNodes(body: (cluster: Cluster) => Promise<void>): Promise<void> {
  await withCluster({ nodes: 5 }, async (cluster) => {
    const isAlive = ({ state }: Server) => state === ServerState.ALIVE;
    for (const node of cluster.nodes) {
      await untilReported(node, "all nodes are alive", ({ servers }) => servers.filter(isAlive).length === 5);
    }
    await body(cluster);
  });
}

/** Appends the record at `offset` to each stream, and retries if the outcome is unknown. */
async function append({ url }: ClusterNode, names: readonly string[], text: string, offset: number): Promise<void> {
  const { client, close } = connectTo(url);
  const records = [{ value: new TextEncoder().encode(text) }];
  try {
    for (const stream of names) {
      await until(async () => {
        try {
          await client.log.append({ stream, records, expectedOffset: BigInt(offset) });
          return true;
        } catch (error) {
          return toRequestError(error).detail?.reason === Reason.OFFSET_TAKEN;
        }
      });
    }
  } finally {
    close();
  }
}

async function valuesOf({ url }: ClusterNode, stream: string): Promise<string[]> {
  const { client, close } = connectTo(url);
  try {
    const { batches } = await client.log.read({ stream, consistency: Consistency.LINEARIZABLE });
    return batches.flatMap(({ records }) => records.map(({ value }) => new TextDecoder().decode(value)));
  } finally {
    close();
  }
}

async function run({ url }: ClusterNode, args: readonly string[], expected = 0) {
  const { code, stdout, stderr } = await runCli(url, args);
  assert.equal(code, expected, `${args.join(" ")}: ${stdout}${stderr}`);
  return { stdout: stdout.toString(), stderr };
}
