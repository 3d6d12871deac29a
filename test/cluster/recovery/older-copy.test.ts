/** A node comes back with an older copy of its data folder, such as a disk snapshot. Then another node dies. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { toRequestError } from "../../../src/client/common/errors.ts";
import { Consistency } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { patientArgs } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import { lead } from "../support/servers.ts";

const stream = "s";
const waitMaxMs = 60_000;

test("a cluster stays available and loses no record when a node is restored from an older copy", {
  timeout: 240_000,
}, async () => {
  await withCluster({ nodes: 3, args: patientArgs }, async ({ nodes }) => {
    const [first, second, restored] = nodes;
    assert.ok(first && second && restored);
    const copy = `${restored.data}-copy`;
    await append(first, "before the copy");
    await agreed(nodes, stream);
    await restored.end("SIGTERM");
    fs.cpSync(restored.data, copy, { recursive: true });
    restored.start();
    await restored.ready();
    // The leader counts the node's acknowledgement of data that the node is about to lose.
    await lead(first, stream);
    await append(first, "after the copy");
    await agreed(nodes, stream);
    await restored.end("SIGTERM");
    fs.rmSync(restored.data, { recursive: true });
    fs.renameSync(copy, restored.data);
    restored.start();
    await restored.ready();
    await second.end("SIGKILL");

    await append(first, "with one node down");
    assert.deepEqual(await values(first), ["before the copy", "after the copy", "with one node down"]);
    assert.deepEqual(await values(restored), await values(first));
    second.start();
    await agreed(nodes, stream);
  });
});

/** Appends a record exactly once, however many tries that takes. */
async function append({ url }: ClusterNode, value: string): Promise<void> {
  const { client, close } = connectTo(url);
  const records = [{ value: new TextEncoder().encode(value) }];
  const producer = { id: new TextEncoder().encode(value.padEnd(16, ".").slice(0, 16)) };
  const beginMs = performance.now();
  try {
    for (;;) {
      try {
        await client.log.append({ stream, records, producer }, { timeoutMs: 10_000 });
        return;
      } catch (error) {
        const isLate = performance.now() - beginMs > waitMaxMs;
        if (isLate || !toRequestError(error).isWorthATry) throw error;
      }
    }
  } finally {
    close();
  }
}

async function values({ url }: ClusterNode): Promise<string[]> {
  const { client, close } = connectTo(url);
  try {
    const { batches } = await client.log.read({ stream, consistency: Consistency.LINEARIZABLE });
    return batches.flatMap(({ records }) => records.map(({ value }) => new TextDecoder().decode(value)));
  } finally {
    close();
  }
}
