/** A standalone node becomes the first node of a cluster, with all its streams. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { systemClock } from "../../../src/host/clock.ts";
import { systemHash } from "../../../src/host/hash.ts";
import { nodeDisk } from "../../../src/host/node-disk.ts";
import { systemRandom } from "../../../src/host/random.ts";
import { openDataFolder } from "../../../src/log/data-folder.ts";
import { metaGroup, metaName } from "../../../src/stream/meta-log.ts";
import { patientArgs } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { payloadOf, streamsOf } from "../../support/streams.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import { votesIn } from "../support/servers.ts";

const stream = "kept";

/** The folder of a standalone node whose catalogue was trimmed. */
async function trimmedFolder(): Promise<string> {
  const data = temporaryFolder();
  const folder = await openDataFolder({
    ...{ path: data, nodeId: "a", disk: nodeDisk(), clock: systemClock, hash: systemHash, random: systemRandom },
  });
  const streams = await streamsOf(folder);
  await streams.create(stream, {});
  await streams.get(stream).append(payloadOf("a", "b"));
  folder.log(metaGroup)?.setSegmentLimits({ maxBytes: 1, maxAgeMicros: Number.POSITIVE_INFINITY });
  for (let i = 0; i < 5; i++) {
    await streams.create(`a${i}`, {});
    await streams.delete(`a${i}`);
  }
  const meta = streams.get(metaName);
  assert.ok("retain" in meta && typeof meta.retain === "function");
  await meta.retain(0);
  assert.ok((folder.log(metaGroup)?.base.index ?? 0) > 0);
  streams.stop();
  await folder.close();
  return data;
}

test("a node whose catalogue was trimmed grows to a cluster of three, which survives the loss of that node", {
  timeout: 300_000,
}, async () => {
  const data = await trimmedFolder();
  await withCluster({ nodes: [{ data }, "b", "c"], voters: 1, args: patientArgs }, async ({ nodes }) => {
    const [first, second] = nodes;
    assert.ok(first && second);
    for (const node of nodes) await until(() => votesIn(node, stream));
    await agreed(nodes, stream);
    await first.end("SIGKILL");
    first.start();
    await first.ready();
    await first.end("SIGKILL");
    const { client, close } = connectTo(second.url);
    try {
      const { startOffset } = await client.log.append({ stream, records: [{ value: new Uint8Array(1) }] });
      assert.equal(startOffset, 2n);
      await client.streams.createStream({ name: "new" });
    } finally {
      close();
    }
  });
});
