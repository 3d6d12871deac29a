/** A backup of a cluster under load, restored to another cluster. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, text } from "../../../src/client/index.ts";
import { runCli } from "../../support/cli.ts";
import { patientArgs } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { isLong } from "../../support/long.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import { votesIn } from "../support/servers.ts";

const folder = temporaryFolder();
const place = path.join(folder, "backups");
/** Each node has only some of the streams. */
const replicationFactors = { "one-0": 1n, "one-1": 1n, "one-2": 1n, three: 3n };
const names = Object.keys(replicationFactors);

async function runOk(server: string, args: string[], input?: string): Promise<string> {
  const { code, stdout, stderr } = await runCli(server, args, Buffer.from(input ?? ""));
  assert.equal(code, 0, stderr);
  return stdout.toString();
}

interface Copied {
  readonly name: string;
  readonly streamId: number;
  readonly nextOffset: number;
  readonly index: number;
  readonly digest: string;
}

test("the restored cluster has all records acknowledged before the backup, with equal digests, and readers resume", {
  timeout: 300_000,
}, async () => {
  const data = path.join(folder, "restored");
  let copied: Copied[] = [];
  await withCluster({ nodes: 3, args: patientArgs }, async ({ nodes }) => {
    await using client = connect(nodes.map(({ url }) => url));
    const acknowledged = new Map(names.map((name) => [name, 0]));
    for (const [name, replicationFactor] of Object.entries(replicationFactors)) {
      await client.services.streams.createStream({ name, settings: { replicationFactor } });
    }
    let isOver = false;
    // Each cursor follows its stream as closely as it can.
    const load = names.map(async (name) => {
      const stream = client.stream(name, { codec: text });
      for (let offset = 0; !isOver; offset++) {
        await stream.append(`${offset}`);
        acknowledged.set(name, offset + 1);
        await stream.cursor("reader").commit(offset + 1);
        await sleep(20);
      }
    });
    try {
      for (const { url } of isLong ? nodes : nodes.slice(0, 2)) {
        const last = new Map(acknowledged);
        await until(() => names.every((name) => (acknowledged.get(name) ?? 0) > (last.get(name) ?? 0) + 3));
        const before = new Map(acknowledged);
        copied = JSON.parse(await runOk(url, ["backup", place, "--json"])).streams;
        assert.deepEqual(
          copied.map(({ name }) => name),
          names,
        );
        for (const { name, nextOffset } of copied) assert.ok(nextOffset >= (before.get(name) ?? 0), name);
      }
    } finally {
      isOver = true;
      await Promise.all(load);
    }
    for (const stream of copied)
      await runOk(nodes[0]?.url ?? "", ["verify", stream.name, "--receipt", "-"], receiptOf(stream));
    await runOk(nodes[0]?.url ?? "", ["restore", place, data, "--node-id", "a"]);
  });

  await withCluster({ nodes: [{ data }, "b", "c"], voters: 1 }, async ({ nodes }) => {
    const [first, second] = nodes;
    assert.ok(first && second);
    for (const node of nodes) await until(() => votesIn(node, "three"));
    await using client = connect(second.url);
    for (const copy of copied) {
      await runOk(second.url, ["verify", copy.name, "--receipt", "-"], receiptOf(copy));
      const stream = client.stream(copy.name, { codec: text });
      const cursor = (await stream.cursor("reader").get()) ?? 0;
      assert.ok(cursor > 3 && cursor <= copy.nextOffset, `the cursor is at ${cursor} of ${copy.nextOffset}`);
      assert.equal((await stream.append(`${copy.nextOffset}`)).offset, copy.nextOffset);
      const values: string[] = [];
      for await (const { value } of stream.read({ cursor: "reader" })) values.push(value);
      assert.deepEqual(
        values,
        Array.from({ length: copy.nextOffset + 1 - cursor }, (_, i) => `${cursor + i}`),
      );
    }
    await agreed(nodes, "three");
    await first.end("SIGKILL");
    await client.stream("three", { codec: text }).append("without the restored node");
  });
});

function receiptOf({ streamId, index, nextOffset, digest }: Copied): string {
  return `${JSON.stringify({ stream_id: streamId, index, next_offset: nextOffset, digest })}\n`;
}
