/** A node tails many streams that only another node holds. Each tail keeps a call to that node open. */
import assert from "node:assert/strict";
import * as fs from "node:fs/promises";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { Metrics } from "../../support/metrics.ts";
import { until } from "../../support/until.ts";
import { temporaryFolder } from "../support/node.ts";
import { newCluster, ServedNode } from "../support/served-node.ts";

test("tails of many remote streams do not delay appends to the node that has them", { timeout: 120_000 }, async () => {
  // A forwarded poll lasts half of `forwardMaxMs`, which is longer than the timeout of the append below.
  const limits = { forwardMaxMs: 60_000 };
  const peerCallsMax = 20;
  const cluster = { ...(await newCluster(await temporaryFolder(), ["a", "b"], limits)), peerCallsMax };
  const [a, b] = await Promise.all(["a", "b"].map((id) => ServedNode.start(cluster, id)));
  assert.ok(a !== undefined && b !== undefined);
  cluster.place = () => ["b"];
  const { client, close } = connectTo(a.url);
  const streams = Array.from({ length: 3 * peerCallsMax }, (_, i) => ({ stream: `s${i}` }));
  for (const { stream } of streams) await client.streams.createStream({ name: stream });
  const follow = new AbortController();
  const followed = (async () => {
    for await (const _ of client.log.tail({ streams }, { signal: follow.signal }));
  })();
  const ended = assert.rejects(followed);
  await until(async () => (await Metrics.of(b.url)).get("tailrace_open_calls") >= peerCallsMax);
  const records = [{ value: new Uint8Array(1) }];
  const { startOffset } = await client.log.append({ stream: "s0", records }, { timeoutMs: 20_000 });
  assert.equal(startOffset, 0n);
  follow.abort();
  await ended;
  close();
  for (const node of [a, b]) await node.kill();
  await fs.rm(cluster.path, { recursive: true });
});
