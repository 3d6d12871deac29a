/**
 * Retention in a cluster: a stream's leader trims the records beyond its retention limits, and the followers do the
 * same.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import { lead } from "../support/servers.ts";

const timeout = 180_000;
const args = ["--retention-interval", "1s"];
const segmentMaxBytes = 1 << 20;
const keptBytes = 2 * segmentMaxBytes;
/** Large enough that each batch is written directly to a segment, and four fill one. */
const valueBytes = 300_000;
const rounds = 3;
const aRound = 12;

describe("data beyond a stream's retention", () => {
  test("is removed on all nodes, however often the leader changes", { timeout }, async () => {
    await withCluster({ nodes: 3, args }, async ({ nodes }) => {
      const [first] = nodes;
      assert.ok(first);
      const { client, close } = connectTo(first.url);
      const settings = { segmentMaxBytes: BigInt(segmentMaxBytes) };
      const create = async (name: string, retention: { retentionBytes?: bigint; retentionAgeS?: bigint }) => {
        const { stream } = await client.streams.createStream({ name, settings: { ...settings, ...retention } });
        return stream?.id ?? 0n;
      };
      const bytes = await create("by-bytes", { retentionBytes: BigInt(keptBytes) });
      const age = await create("by-age", { retentionAgeS: 1n });
      const append = async (stream: string) => {
        await client.log.append({ stream, records: [{ value: new Uint8Array(valueBytes) }] });
      };
      let begins = 0;
      for (let round = 0; round < rounds; round++) {
        const leader = nodes[round % nodes.length];
        assert.ok(leader);
        for (const name of ["by-bytes", "by-age"]) await lead(leader, name);
        for (let i = 0; i < aRound; i++) await Promise.all([append("by-bytes"), append("by-age")]);
        // Each node leads until it and its followers have removed something.
        const before = begins;
        await until(() => nodes.every((node) => firstIndexOf(node, bytes) > before));
        begins = firstIndexOf(leader, bytes);
      }
      for (const node of nodes) {
        await until(() => storedIn(node, bytes) < keptBytes + 2 * (segmentMaxBytes + valueBytes));
        await until(() => storedIn(node, age) < segmentMaxBytes);
      }
      for (const name of ["by-bytes", "by-age"]) await agreed(nodes, name);
      const expired = await client.streams.getStream({ name: "by-age" });
      assert.equal(expired.stream?.logStart, BigInt(rounds * aRound));
      const kept = await client.streams.getStream({ name: "by-bytes" });
      assert.ok((kept.stream?.storedBytes ?? 0n) >= keptBytes, `${kept.stream?.storedBytes} bytes are kept`);
      close();
    });
  });

  test("is removed from a single-replica stream too, even if it gets no request after a restart", {
    timeout,
  }, async () => {
    await withCluster({ nodes: 3, args }, async ({ nodes }) => {
      const [first] = nodes;
      assert.ok(first);
      const { client, close } = connectTo(first.url);
      const name = "alone";
      const settings = { retentionAgeS: 3n, replicationFactor: 1n };
      const id = (await client.streams.createStream({ name, settings })).stream?.id;
      await client.log.append({ stream: name, records: [{ value: new Uint8Array(valueBytes) }] });
      const holder = nodes.find((node) => fs.existsSync(path.join(node.data, "groups", `${id}`)));
      assert.ok(holder);
      await holder.end("SIGKILL");
      holder.start();
      await holder.ready();
      assert.ok(storedIn(holder, id) > valueBytes);
      await until(() => storedIn(holder, id) < valueBytes);
      close();
    });
  });

  test("is removed on all nodes when a client trims all records", { timeout }, async () => {
    await withCluster({ nodes: 3 }, async ({ nodes }) => {
      const [first] = nodes;
      assert.ok(first);
      const { client, close } = connectTo(first.url);
      const name = "emptied";
      const id = (await client.streams.createStream({ name })).stream?.id;
      for (let i = 0; i < 4; i++) {
        await client.log.append({ stream: name, records: [{ value: new Uint8Array(valueBytes) }] });
      }
      assert.equal((await client.streams.trimStream({ name, logStart: 4n })).logStart, 4n);
      for (const node of nodes) await until(() => storedIn(node, id) < valueBytes);
      await agreed(nodes, name);
      close();
    });
  });
});

function logsOf({ data }: ClusterNode, id: bigint | undefined): string[] {
  const folder = path.join(data, "groups", `${id}`);
  const files = fs.readdirSync(folder, { recursive: true, encoding: "utf8" }).filter((file) => file.endsWith(".log"));
  return files.map((file) => path.join(folder, file));
}

/** Index of the first batch in a stream's files. */
function firstIndexOf(node: ClusterNode, id: bigint | undefined): number {
  return Math.min(...logsOf(node, id).map((file) => Number.parseInt(path.basename(file), 10)));
}

/** Bytes of a stream's files. */
function storedIn(node: ClusterNode, id: bigint | undefined): number {
  // A file may be deleted meanwhile.
  return logsOf(node, id).reduce((sum, file) => sum + (fs.statSync(file, { throwIfNoEntry: false })?.size ?? 0), 0);
}
