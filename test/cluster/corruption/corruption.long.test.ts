/**
 * A node's disk has lost or corrupted part of a stream. The node repairs or rebuilds it from its peers, and logs that.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { batchHeader } from "../../../src/log/format/format.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed, finalLog } from "../support/judge.ts";
import { lead, votesIn } from "../support/servers.ts";
import { flipByte } from "../support/spoil.ts";

const stream = "large";
/** Large enough that each batch is written directly to a segment. */
const valueBytes = 400_000;

interface Case {
  readonly what: string;
  /** Corrupts a segment of a stopped node. */
  readonly corrupt: (file: string) => void;
  readonly says: RegExp;
  readonly batches?: number;
}

const isCopiedAgain = /is corrupt on this node: copying it again/;

const cases: Case[] = [
  {
    what: "a flipped byte in a segment is repaired from another node",
    corrupt: (file) => flipByte(file, 3 * valueBytes),
    says: /was repaired/,
  },
  {
    what: "a replica is rebuilt after a byte flips in the checkpoint that is read at startup",
    corrupt: (file) => flipByte(file, 150),
    says: isCopiedAgain,
  },
  {
    what: "a replica is rebuilt if a segment has lost its end",
    corrupt: (file) => fs.truncateSync(file, 2 * valueBytes),
    says: isCopiedAgain,
  },
  {
    what: "a replica is rebuilt if a segment's first batch doesn't match its file name",
    corrupt: (file) => {
      const bytes = fs.readFileSync(file);
      fs.writeFileSync(file, bytes.subarray(batchHeader.bytes + bytes.readUInt32LE(batchHeader.payloadBytesAt)));
    },
    says: isCopiedAgain,
  },
  {
    what: "a replica is rebuilt if the corrupt range is larger than a peer sends at once",
    corrupt: (file) => {
      for (let batch = 2; batch < 26; batch++) flipByte(file, batch * valueBytes);
    },
    says: /large\W+\(id \d+\) is corrupt from offset \d+ on, .*does not follow[\s\S]*copying it again/,
    batches: 28,
  },
];

for (const { what, corrupt, says, batches = 12 } of cases) {
  test(what, { timeout: 120_000 }, async () => {
    await withCluster({ nodes: 3 }, async ({ nodes }) => {
      const [first, ...others] = nodes;
      assert.ok(first);
      const last = others.at(-1);
      assert.ok(last);
      await append(first, batches);
      // Until the node holds the stream, it forwards reads, so equal responses prove nothing.
      await until(() => votesIn(last, stream));
      await agreed(nodes, stream);
      const before = await recordsAt(first);
      await last.end("SIGKILL");
      corrupt(segmentOf(last));
      last.start();
      await last.ready();
      // The node detects the corruption when it serves these reads.
      await untilSame(last, before);
      await until(() => says.test(last.output));
      await until(() => votesIn(last, stream));
      await agreed(nodes, stream);
      // As the leader, the node knows that the append is committed. A follower may not know yet when the others die.
      await lead(last, stream);
      await append(last, 1);
      await agreed(nodes, stream);
      const after = await recordsAt(last);
      await Promise.all([first, ...others.slice(0, -1)].map((node) => node.end("SIGKILL")));
      await untilSame(last, after);
    });
  });
}

async function append(node: ClusterNode, count: number): Promise<void> {
  const { client, close } = connectTo(node.url);
  try {
    for (let i = 0; i < count; i++) {
      const records = [{ value: new Uint8Array(valueBytes).fill(i) }];
      const appended = () => client.log.append({ stream, records });
      // The leader may change on a busy machine. Whether a record is stored twice doesn't matter here.
      await appended().catch(appended);
    }
  } finally {
    close();
  }
}

/** The batches with records. Replacing a replica adds control batches between them. */
async function recordsAt(node: ClusterNode): Promise<string> {
  const log = await finalLog(node, stream);
  return JSON.stringify(log.filter(({ count }) => count > 0));
}

/** Reads the whole stream at one node until it returns the original records. */
async function untilSame(node: ClusterNode, expected: string): Promise<void> {
  await until(async () => (await recordsAt(node).catch(String)) === expected);
}

function segmentOf({ data }: ClusterNode): string {
  const groups = path.join(data, "groups");
  const files = fs
    .readdirSync(groups, { recursive: true, encoding: "utf8" })
    .filter((file) => file.endsWith(".log"))
    .map((file) => path.join(groups, file))
    .filter((file) => fs.statSync(file).size > valueBytes);
  assert.equal(files.length, 1, `one segment has the batches: ${files.join(", ")}`);
  return files[0] ?? "";
}
