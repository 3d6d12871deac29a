/** Readers don't notice corruption that another replica can repair. Nothing here retries a failed read. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { connectTo } from "../../src/cli/connection.ts";
import { connect, text } from "../../src/client/index.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { EventReader } from "../support/events.ts";
import { until } from "../support/until.ts";
import { withCluster } from "./support/cluster.ts";
import type { ClusterNode } from "./support/node-process.ts";
import {
  assertValues,
  changeBatch,
  fillStream,
  flipBit,
  readByRest,
  storedBatch,
  values,
} from "./support/stored-batches.ts";

/** Without the scrub, the readers are the first to meet the corruption. */
const cluster = { nodes: 3, args: ["--scrub-bytes-per-s", "none"] };
const timeout = 120_000;

const readers: Record<string, (url: string, stream: string) => Promise<unknown[]>> = {
  rest: readByRest,
  time: (url, stream) => readByRest(url, stream, "2020-01-01T00:00:00Z"),
  events: async (url, stream) => {
    const reader = await EventReader.open(`${url}/v1/streams/${stream}/records?from=0&follow=true`);
    await until(() => reader.values.length === values.length || reader.hasEnded);
    await reader.close();
    return reader.values;
  },
  tail: async (url, stream) => {
    const { client, close } = connectTo(url);
    const streams = [{ stream, start: { at: { case: "offset", value: 0n } }, endOffset: 10n }] as const;
    const read: string[] = [];
    try {
      for await (const { frame } of client.log.tail({ streams: [...streams] })) {
        if (frame.case === "batch") read.push(...frame.value.records.map(({ value }) => Buffer.from(value).toString()));
      }
    } finally {
      close();
    }
    return read;
  },
  group: async (url, stream) => {
    const { client, close } = connectTo(url);
    const read: string[] = [];
    try {
      while (read.length < values.length) {
        const { records } = await client.consumers.receiveRecords({ stream, group: "g", leaseMs: 600_000 });
        read.push(...records.map(({ record }) => Buffer.from(record?.value ?? []).toString()));
      }
    } finally {
      close();
    }
    return read;
  },
  client: async (url, stream) => {
    await using client = connect(url);
    const read: string[] = [];
    for await (const { value } of client.stream(stream, { codec: text }).read()) read.push(value);
    return read;
  },
  command: async (url, stream) => {
    const { code, stdout, stderr } = await runCli(url, ["read", stream]);
    assert.equal(code, 0, stderr);
    return stdout.toString().trimEnd().split("\n");
  },
};

/** Corrupts a different batch on each node, so that it doesn't matter which of them serves a read. */
async function corruptEach(nodes: readonly ClusterNode[], id: number): Promise<void> {
  for (const [i, { data }] of nodes.entries()) await changeBatch(data, { id, offset: 3 * i }, flipBit);
}

test("every kind of reader gets all records from a node with a flipped bit, and so does a backup", {
  timeout,
}, async () => {
  await withCluster(cluster, async ({ nodes }) => {
    const [first] = nodes;
    assert.ok(first);
    for (const [stream, read] of Object.entries(readers)) {
      await corruptEach(nodes, await fillStream(first.url, stream));
      assertValues(await read(first.url, stream), stream);
    }
    await corruptEach(nodes, await fillStream(first.url, "backed-up"));
    const place = path.join(temporaryFolder(), "backups");
    const { code, stderr } = await runCli(first.url, ["backup", place]);
    assert.equal(code, 0, stderr);
  });
});

test("a node without a copy serves a stream with corrupt replicas, and names corruption that none can repair", {
  timeout,
}, async () => {
  await withCluster({ ...cluster, nodes: 4 }, async ({ nodes }) => {
    const placed = async (stream: string) => {
      const id = await fillStream(nodes[0]?.url ?? "", stream, 3n);
      const holders = () => nodes.filter(({ data }) => storedBatch(data, id, values.length - 1) !== undefined);
      await until(() => holders().length === 3);
      const outsider = nodes.find((node) => !holders().includes(node));
      assert.ok(outsider);
      return { id, holders: holders(), outsider };
    };
    const repairable = await placed("repairable");
    await corruptEach(repairable.holders, repairable.id);
    assertValues(await readByRest(repairable.outsider.url, "repairable"), "through another node");

    const { id, holders, outsider } = await placed("lost");
    await readByRest(outsider.url, "lost");
    for (const { data } of holders) await changeBatch(data, { id, offset: 0 }, flipBit);
    const [holder, stopped] = holders;
    assert.ok(holder && stopped);
    for (const { url } of [outsider, holder]) {
      await assert.rejects(readByRest(url, "lost"), /500: .*is corrupt at byte \d+/);
    }
    // A replica that doesn't respond may be intact, so the client should try again.
    await stopped.end("SIGKILL");
    await assert.rejects(
      readByRest(holder.url, "lost"),
      /503: .*a replica is corrupt .*no node with an intact replica/,
    );
  });
});
