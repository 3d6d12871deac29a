/**
 * Takes and restores snapshots of a node's data folder.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { runCli } from "../../support/cli.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { agreed } from "./judge.ts";
import { serversAt, votesIn } from "./servers.ts";

/** Stops the node, and copies its folder. The result stops it again, and puts the copy back. */
export async function takeSnapshot(node: ClusterNode): Promise<() => Promise<void>> {
  await node.end("SIGTERM");
  const copy = fs.mkdtempSync(`${node.data}-`);
  fs.cpSync(node.data, copy, { recursive: true });
  return async () => {
    await node.end("SIGTERM");
    fs.rmSync(node.data, { recursive: true });
    fs.cpSync(copy, node.data, { recursive: true });
  };
}

/** Repeats a command until it succeeds, and returns its output. */
export async function succeed({ url }: ClusterNode, ...args: string[]): Promise<string> {
  let output = "";
  const succeeds = async () => {
    const { code, stdout, stderr } = await runCli(url, args);
    output = code === 0 ? `${stdout}` : `${stdout}${stderr}`;
    return code === 0;
  };
  await until(succeeds, () => output);
  return output;
}

/** Appends a record exactly once. */
export async function append({ url }: ClusterNode, stream: string, value: string): Promise<void> {
  const { code, stderr } = await runCli(url, ["append", stream], Buffer.from(`${value}\n`));
  assert.equal(code, 0, stderr);
}

export async function valuesOf(node: ClusterNode, stream: string): Promise<string[]> {
  return (await succeed(node, "read", stream, "--consistency", "linearizable")).split("\n").slice(0, -1);
}

/** Tries one append, and returns whether it was acknowledged. */
export async function acknowledges({ url }: ClusterNode, stream: string): Promise<boolean> {
  const request = { method: "POST", body: "split" };
  const response = await fetch(`${url}/v1/streams/${stream}/records`, request).catch(() => undefined);
  return response?.ok === true;
}

/** Checks that a node that is starting acknowledges no append to `stream`, and exits with the cure. */
export async function assertRejected(node: ClusterNode, stream: string): Promise<void> {
  await until(async () => {
    assert.equal(await acknowledges(node, stream), false, "the old disk has acknowledged an append");
    return !node.isUp;
  });
  assert.equal(node.process.ending, 1);
  await until(() => /is an old copy.*with an empty folder/s.test(node.process.output()));
}

/** Restores node a of three from when it had the only replica of streams that now have three. */
export async function assertFormerSoleVoterFollows(cluster: Cluster): Promise<void> {
  const a = cluster.node("a");
  /** Creates streams with one replica until one is on `a`. */
  const createAtA = async (prefix: string) => {
    for (let number = 0; ; number++) {
      const name = `${prefix}${number}`;
      await succeed(a, "streams", "create", name, "--replication-factor", "1");
      await append(a, name, "1");
      if (await votesIn(a, name)) return name;
    }
  };
  const [grown, kept] = [await createAtA("grown"), await createAtA("kept")];
  const restore = await takeSnapshot(a);
  await a.restart();
  // The snapshot has no log of this stream, so the node creates one, with itself as the first voter.
  const younger = await createAtA("younger");
  for (const stream of [grown, younger]) {
    await succeed(a, "streams", "set", stream, "--replication-factor", "3");
    for (const node of cluster.nodes) await until(() => votesIn(node, stream));
    await append(a, stream, "2");
    await agreed(cluster.nodes, stream);
  }

  await restore();
  await cluster.restart(["b", "c"]);
  a.start();
  await until(async () => (await serversAt(a)) !== undefined);
  await Promise.all([grown, younger, kept].map((stream) => append(a, stream, "3")));
  for (const stream of [grown, younger]) {
    assert.deepEqual(await valuesOf(a, stream), ["1", "2", "3"]);
    await agreed(cluster.nodes, stream);
  }
  assert.deepEqual(await valuesOf(a, kept), ["1", "3"]);
  await succeed(a, "cluster", "status");
}
