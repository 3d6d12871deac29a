/** An isolated leader believes for a while that it still leads. Its local reads report how stale they may be. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { unless } from "../../support/skip.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { separateHosts, whyNoCuts } from "../support/hosts.ts";

const options = { ...unless(whyNoCuts === undefined, whyNoCuts ?? ""), timeout: 120_000 };
const stream = "s";
/** Packets in flight arrive within this time. */
const underWayMs = 200;
const stepsDownMaxMs = 20_000;

test("an isolated leader reports its lag with each local read, until it steps down", options, async () => {
  await withCluster({ nodes: 3, network: separateHosts }, async (cluster) => {
    const [first] = cluster.nodes;
    assert.ok(first);
    const { client, close } = connectTo(first.url);
    await client.log.append({ stream, records: [{}] });
    close();
    const leader = await cluster.leaderOf(stream);
    const there = connectTo(leader.url);
    try {
      const read = async () => (await there.client.log.read({ stream })).lagMs;
      assert.ok((await read()) !== undefined);
      await cluster.hosts.cut(cluster.linksBetween([leader], cluster.others(leader)));
      const cutAtMs = performance.now();
      const seen: { readonly afterMs: number; readonly lagMs: number }[] = [];
      for (;;) {
        const afterMs = performance.now() - cutAtMs;
        const lagMs = await read();
        if (lagMs === undefined) break;
        assert.ok(afterMs < stepsDownMaxMs, `the node still leads ${afterMs} ms after it was cut off`);
        seen.push({ afterMs, lagMs });
      }
      for (const { afterMs, lagMs } of seen) {
        assert.ok(
          lagMs >= afterMs - underWayMs,
          `the node reports a lag of ${lagMs} ms, ${afterMs} ms after it was cut off`,
        );
      }
      const last = seen.at(-1);
      assert.ok(last !== undefined && last.lagMs > 500, `the last reported lag was ${last?.lagMs} ms`);
    } finally {
      there.close();
    }
  });
});
