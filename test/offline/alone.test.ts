/** `tailrace repair DIR --alone`: a node whose peers are lost starts a new cluster with the data that it has. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { connectTo } from "../../src/cli/common/connection.ts";
import type { LocalStreams } from "../../src/stream/local-streams.ts";
import { checkpointPrefixBytes } from "../../src/wire/checkpoint.ts";
import { once } from "../format/both-readers.ts";
import { runCli } from "../support/cli.ts";
import { openFolder, temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { streamsOf } from "../support/streams.ts";
import { copied, fingerprint, largeRecords, nowhere, oneOfThree, smallRecords, stoppedFolder } from "./folders.ts";

const timeout = 120_000;

/** A folder whose logs have two more voters that don't exist. */
const leftBehind = once(async () => {
  const folder = await stoppedFolder("SIGKILL");
  await oneOfThree(folder.data);
  return folder;
});

describe("a folder whose cluster is lost", () => {
  test("starts a new cluster with all its data", { timeout }, async () => {
    const { data } = await leftBehind();
    const folder = copied(data);
    const id = fs.readFileSync(path.join(folder, "id"));
    const clusterId = await clusterIdOf(copied(data));
    const { code, stdout, stderr } = await runCli(nowhere, ["repair", folder, "--alone"]);
    assert.equal(stderr, "");
    assert.equal(code, 0);
    assert.match(stdout.toString(), /^cluster: this folder starts a new cluster with a new id, /m);
    assert.match(stdout.toString(), /^this node is now the only voter of 2 streams$/m);
    const other = fs.readFileSync(path.join(folder, "id"));
    assert.notDeepEqual(other.subarray(16, 32), id.subarray(16, 32), "the disk id is new");
    assert.deepEqual(other.subarray(32, 64), id.subarray(32, 64), "the node id is unchanged");
    assert.notDeepEqual(await clusterIdOf(copied(folder)), clusterId);

    const node = await startNode({ data: folder });
    const { client, close } = connectTo(node.url);
    for (const [stream, kept] of [
      ["large", largeRecords],
      ["small", smallRecords],
    ] as const) {
      const { startOffset } = await client.log.append({ stream, records: [{ value: Uint8Array.of(7) }] });
      assert.equal(startOffset, BigInt(kept));
    }
    await client.streams.createStream({ name: "new" });
    close();
    assert.equal(await node.end("SIGTERM"), 0);
    assert.equal((await runCli(nowhere, ["verify", folder])).code, 0);
  });

  test("lists the streams that had no replica here, which start again empty", { timeout }, async () => {
    const folder = copied((await leftBehind()).data);
    await removeReplica(folder, "small");
    const { code, stdout } = await runCli(nowhere, ["repair", folder, "--alone"]);
    assert.equal(code, 0);
    const lines = stdout.toString().split("\n");
    const emptied = lines.filter((line) => line.endsWith(": will be empty when the node starts"));
    assert.equal(emptied.length, 1, stdout.toString());
    assert.match(emptied[0] ?? "", /"small"/);
    const node = await startNode({ data: folder });
    const { client, close } = connectTo(node.url);
    for (const [stream, kept] of [
      ["large", largeRecords],
      ["small", 0],
    ] as const) {
      const { startOffset } = await client.log.append({ stream, records: [{ value: Uint8Array.of(7) }] });
      assert.equal(startOffset, BigInt(kept));
    }
    close();
    assert.equal(await node.end("SIGTERM"), 0);
  });

  test("--dry-run shows the plan and changes nothing", { timeout }, async () => {
    const folder = copied((await leftBehind()).data);
    await removeReplica(folder, "small");
    const before = fingerprint(folder);
    const { code, stdout } = await runCli(nowhere, ["repair", folder, "--alone", "--dry-run"]);
    assert.equal(code, 0);
    assert.match(
      stdout.toString(),
      /Access tokens are not kept\n.*"small".*will be empty.*Streams that start empty: 1\..*again without --dry-run\n$/s,
    );
    assert.deepEqual(fingerprint(folder), before);
  });

  test("keeps its access policy", { timeout }, async () => {
    const data = temporaryFolder();
    const policies = [1, 2].map((version) => ({ version, text: `policy ${version}` }));
    await withStreams(data, async (streams) => {
      for (const policy of policies) await streams.meta.append({ kind: "policySet", policy: policy });
    });
    const { code, stdout } = await runCli(nowhere, ["repair", data, "--alone"]);
    assert.equal(code, 0);
    assert.match(stdout.toString(), /access policy: version 2 .* later blocks are lifted.*quotas are lost/);
    assert.deepEqual(await withStreams(data, async ({ catalogue }) => catalogue.facts.policy), policies[1]);
  });

  test("grants nothing if it has lost its access policy", { timeout }, async () => {
    const data = copied((await leftBehind()).data);
    fs.writeFileSync(`${data}/policy`, "");
    const statusOfRead = async (options = {}) => {
      const node = await startNode({ data, ...options });
      return (await fetch(`${node.url}/v1/streams/small/records`).finally(() => node.end("SIGTERM"))).status;
    };
    assert.equal(await statusOfRead({ prints: "belongs to a cluster" }), 503);
    assert.match(String((await runCli(nowhere, ["repair", data, "--alone"])).stdout), /access policy: lost/);
    assert.equal(await statusOfRead(), 401);
  });

  test("is not changed by a plain repair, which finds no corruption", { timeout }, async () => {
    const { data } = await leftBehind();
    const before = fingerprint(data);
    const { code, stdout } = await runCli(nowhere, ["repair", data]);
    assert.deepEqual([code, stdout.toString()], [0, "no corruption found: there is nothing to repair\n"]);
    assert.deepEqual(fingerprint(data), before);
  });
});

/** Removes a stream's replica, as a node does when the stream is moved away. */
async function removeReplica(data: string, stream: string): Promise<void> {
  const folder = await openFolder(data);
  try {
    const { id } = (await streamsOf(folder)).get(stream);
    const log = folder.log(id);
    assert.ok(log);
    const [batch0] = await log.read({ from: { index: 0 }, belowIndex: 1, maxBytes: 1 });
    assert.ok(batch0);
    const { baseOffset: startOffset, appendTimeMicros, payload } = batch0;
    const checkpointState = payload.slice(checkpointPrefixBytes);
    await folder.rebuild({ group: id, checkpointState, startOffset, appendTimeMicros, note: log.note });
  } finally {
    await folder.close();
  }
}

/** Reads the cluster id. This opens the folder, which changes its files. */
function clusterIdOf(data: string): Promise<Uint8Array> {
  return withStreams(data, async ({ catalogue }) => catalogue.facts.clusterId.slice());
}

async function withStreams<T>(data: string, work: (streams: LocalStreams) => Promise<T>): Promise<T> {
  const folder = await openFolder(data);
  try {
    return await work(await streamsOf(folder));
  } finally {
    await folder.close();
  }
}
