/**
 * Corrupts `_meta` on a node's disk.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { connectTo } from "../../../src/cli/common/connection.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { agreed } from "./judge.ts";
import { lead } from "./servers.ts";

/** A journal so small that its contents soon move to segments. */
export const smallJournal = ["--journal-files", "2", "--journal-file-bytes", "1MiB"];

const streams = Array.from({ length: 24 }, (_, at) => `s${at}`);
/**
 * Records that together fill the small journal more than once. Each is too small to be written directly to a segment.
 */
const fillers = { count: 60, bytes: 50_000 };

/**
 * Corrupts the segment of `_meta` on a killed node. Resolves when the node has logged that, caught up, and regained its
 * vote.
 */
export async function corruptMeta(cluster: Cluster, node: ClusterNode, corrupt: (file: string) => void): Promise<void> {
  const file = await segmentOfMeta(node);
  await node.end("SIGKILL");
  corrupt(file);
  node.start();
  await node.ready();
  assert.match(
    node.output,
    /The list of streams is corrupt on this node: groups.0.\S+ .*Copying it again from another node/,
  );
  const metrics = await (await fetch(`${node.url}/metrics`)).text();
  assert.match(metrics, /^tailrace_replicas_renewed_total 1$/m);
  for (const name of ["_meta", ...streams]) await agreed(cluster.nodes, name);
  await untilReplaced(cluster, node);
  // Only a voter can lead, so this shows that the node is a voter again.
  await lead(node, "_meta");
}

/** Creates streams, and appends until `_meta` is in a segment. */
export async function fill(node: ClusterNode): Promise<void> {
  const { client, close } = connectTo(node.url);
  try {
    for (const name of streams) await client.streams.createStream({ name });
    const value = new Uint8Array(fillers.bytes);
    for (let i = 0; i < fillers.count; i++) {
      await client.log.append({ stream: streams[i % streams.length] ?? "", records: [{ value }] });
    }
  } finally {
    close();
  }
}

/** Resolves with a segment file of `_meta`, once the data has moved there from the journal. */
export async function segmentOfMeta({ data }: ClusterNode): Promise<string> {
  const folder = path.join(data, "groups", "0");
  const files = () =>
    (fs.existsSync(folder) ? fs.readdirSync(folder, { recursive: true, encoding: "utf8" }) : [])
      .filter((name) => name.endsWith(".log"))
      .map((name) => path.join(folder, name));
  const filled = () => files().find((file) => fs.statSync(file).size > 4096);
  await until(() => filled() !== undefined);
  return filled() ?? "";
}

/** Waits until a node's new replica has the vote of its old one in the cluster. */
export async function untilReplaced(cluster: Cluster, { id }: ClusterNode): Promise<void> {
  const removed = `${id} came back without its data: its old replica is no longer a voter of the cluster`;
  const outputs = () => cluster.nodes.map(({ output }) => output);
  await until(() => outputs().some((output) => output.includes(removed)));
  await until(() => outputs().some((output) => output.includes(`${id} is now a voter of the cluster`)));
}
