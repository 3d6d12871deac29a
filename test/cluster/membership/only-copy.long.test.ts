/**
 * A node with the only copy of a stream is removed. The stream has moved before, so new replicas know only former
 * voters.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { connect } from "../../../src/client/index.ts";
import { runCli } from "../../support/cli.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { lead, untilReported, votesIn } from "../support/servers.ts";

const stream = "single";

test("the only copy of a stream is never abandoned silently", { timeout: 400_000 }, async () => {
  await withCluster({ nodes: 4, args: ["--voters-wanted", "5"] }, async (cluster) => {
    const holder = async () => {
      let found: ClusterNode[] = [];
      await until(async () => {
        const up = cluster.nodes.filter(({ isUp }) => isUp);
        const votes = await Promise.all(up.map((node) => votesIn(node, stream)));
        found = up.filter((_, at) => votes[at]);
        return found.length === 1;
      });
      return found[0] ?? assert.fail();
    };
    const leaves = (node: ClusterNode) => until(() => node.output.includes("the copy on this node was removed"));
    await using client = connect(cluster.node("a").url);
    await client.services.streams.createStream({ name: stream, settings: { replicationFactor: 1n } });
    await client.services.log.append({ stream, records: [{}] });
    const first = await holder();
    await run(first, ["remove", first.id]);
    await leaves(first);
    const second = await holder();
    const others = cluster.others(second).filter((node) => node !== first);
    const [asked = assert.fail()] = others;
    await lead(asked, "_meta");

    await second.end("SIGTERM");
    for (const flags of [[], ["--force"]]) {
      const rejected = await run(asked, ["remove", second.id, ...flags], 1);
      assert.match(
        rejected,
        /it does not answer, and it may have the only copy of single\. Start the node with its data/,
      );
    }
    await untilReported(asked, "the stream has no leader", ({ cluster: view }) => view?.leaderless === 1n);
    assert.match(await run(asked, ["status"], 1), new RegExp(`"tailrace cluster recover ${second.id}"`));
    assert.match(await run(asked, ["recover", second.id]), /^single +none +all records/m);

    second.start();
    await second.ready();
    await run(asked, ["add", first.id]);
    // The removed node goes down before the stream has moved, and comes back without a vote.
    await using remover = connect(asked.url);
    await remover.services.cluster.removeVoter({ nodeId: second.id });
    await second.end("SIGKILL");
    second.start();
    await leaves(second);
    const third = await holder();
    await append(asked, 1n);

    const left = [first, ...others].find((node) => node !== third) ?? assert.fail();
    await lead(left, "_meta");
    await third.end("SIGKILL");
    await untilReported(left, "the stream has no leader", ({ cluster: view }) => view?.leaderless === 1n);
    await until(async () => (await runCli(left.url, ["cluster", "recover", third.id])).code === 0);
    assert.match(await run(left, ["recover", third.id, "--accept-loss"]), /^single +none .* recovered$/m);
    await append(left, 0n);
  });
});

test("a blank copy waits until a removed node is named, even one that gossip has forgotten", {
  timeout: 400_000,
}, async () => {
  await withCluster({ nodes: 4, args: ["--voters-wanted", "5"] }, async (cluster) => {
    const [a, d] = [cluster.node("a"), cluster.node("d")];
    await until(async () => (await runCli(a.url, ["cluster", "remove", "d"])).code === 0);
    await runCli(a.url, ["streams", "create", stream, "--replication-factor", "1"]);
    await append(a, 0n);
    const left = cluster.others(d);
    const votes = await Promise.all(left.map((node) => votesIn(node, stream)));
    const holder = left[votes.indexOf(true)] ?? assert.fail();
    await cluster.end("SIGKILL");
    fs.rmSync(holder.data, { recursive: true });
    for (const node of left) node.start();

    await until(async () => (await runCli(a.url, ["cluster", "recover", holder.id])).stdout.includes("waiting for d"));
    await until(async () => (await runCli(a.url, ["cluster", "recover", "d", holder.id, "--accept-loss"])).code === 0);
    await append(a, 0n);
  });
});

test("a stream that has moved to a disk that is set aside is emptied only if that node is named", {
  timeout: 400_000,
}, async () => {
  await withCluster({ nodes: 4, args: ["--voters-wanted", "5"] }, async (cluster) => {
    await runCli(cluster.node("a").url, ["streams", "create", stream, "--replication-factor", "1"]);
    await append(cluster.node("a"), 0n);
    const first = await holderAmong(cluster.nodes);
    await until(async () => (await runCli(first.url, ["cluster", "remove", first.id])).code === 0);
    await until(() => first.output.includes("the copy on this node was removed"));
    const second = await holderAmong(cluster.others(first));
    await first.end("SIGKILL");
    await second.end("SIGTERM");
    fs.renameSync(second.data, `${second.data}-aside`);
    second.start();
    await until(() => votesIn(second, "_meta").catch(() => false));

    const recover = async (...args: string[]) =>
      String((await runCli(second.url, ["cluster", "recover", first.id, ...args])).stdout);
    await until(async () => (await recover()).includes("all records"));
    assert.match(await recover("--accept-loss"), new RegExp(`^single .* waiting for ${second.id}$`, "m"));
    assert.match(await recover(second.id, "--accept-loss"), /^single .* recovered$/m);
    await append(second, 0n);
  });
});

test("a stream that was moving off a disk that is set aside waits for that node", {
  timeout: 400_000,
}, async () => {
  await withCluster({ nodes: 5, args: ["--voters-wanted", "5"] }, async (cluster) => {
    const remove = (asked: ClusterNode, { id }: ClusterNode) =>
      until(async () => (await runCli(asked.url, ["cluster", "remove", id])).code === 0);
    await runCli(cluster.node("a").url, ["streams", "create", stream, "--replication-factor", "1"]);
    await append(cluster.node("a"), 0n);
    const first = await holderAmong(cluster.nodes);
    await remove(first, first);
    await until(() => first.output.includes("the copy on this node was removed"));
    const second = await holderAmong(cluster.others(first));
    await second.end("SIGTERM");
    fs.renameSync(second.data, `${second.data}-aside`);
    second.start();
    await until(() => votesIn(second, "_meta").catch(() => false));
    await remove(first, second);

    // The stream's new node never gets the records. It is lost with other streams, which wait too.
    const voters = cluster.others(first).filter((node) => node !== second);
    let placed: ClusterNode | undefined;
    await until(async () => {
      for (const node of voters) {
        await using client = connect(node.url);
        const { cluster: view } = await client.services.cluster.getServers({});
        if (view?.leaderlessStreams.some(({ placement }) => placement.join() === node.id)) placed = node;
      }
      return placed !== undefined;
    });
    const third = placed ?? assert.fail();
    const asked = voters.find((node) => node !== third) ?? assert.fail();
    await using client = connect(asked.url);
    for (const name of ["pair-0", "pair-1", "pair-2"]) {
      await client.services.streams.createStream({ name, settings: { replicationFactor: 2n } });
      await client.services.log.append({ stream: name, records: [{}] });
    }
    await third.end("SIGKILL");

    const recover = async (...args: string[]) =>
      String((await runCli(asked.url, ["cluster", "recover", third.id, ...args])).stdout);
    const waits = new RegExp(`^single .* waiting for ${second.id}$`, "m");
    await until(async () => (await recover()).includes("all records"));
    const rejected = await recover("--accept-loss");
    assert.doesNotMatch(rejected, / recovered$/m);
    assert.match(rejected, waits);
    assert.match(await recover(second.id, "--accept-loss"), /^single .* recovered$/m);
    await append(asked, 0n);
  });
});

async function holderAmong(nodes: readonly ClusterNode[]): Promise<ClusterNode> {
  const votes = await Promise.all(nodes.map((node) => votesIn(node, stream)));
  return nodes[votes.indexOf(true)] ?? assert.fail();
}

async function append({ url }: ClusterNode, expectedOffset: bigint): Promise<void> {
  await using client = connect(url);
  await client.services.log.append({ stream, records: [{}], expectedOffset });
}

async function run({ url }: ClusterNode, args: readonly string[], expected = 0): Promise<string> {
  const { code, stdout, stderr } = await runCli(url, ["cluster", ...args]);
  assert.equal(code, expected, `${args.join(" ")}: ${stdout}${stderr}`);
  return `${stdout}${stderr}`;
}
