/** An observer's lag counts from a leader's confirmation, not from its last contact with the node that it copies from. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { separateHosts, whyNoCuts } from "../support/hosts.ts";
import { agreed } from "../support/judge.ts";
import { lead } from "../support/servers.ts";
import { appendRandom } from "../support/slow-link.ts";
import { passed } from "../support/under-load.ts";

const options = { ...unless(whyNoCuts === undefined, whyNoCuts ?? ""), timeout: 200_000 };
/** The observer still reaches c, which follows in one stream and leads the other. */
const leaders = { "reaches-follower": "a", "reaches-leader": "c" };
const streams = Object.keys(leaders);
/** Long enough for the observer to give up on the leader, and to turn to the voter that it can still reach. */
const watchMs = 10_000;
/** A lag below 300 ms isn't passed on, and busy nodes handle packets late. */
const understatedMaxMs = 4_000;

test("a cut-off observer doesn't claim to be fresh, though it reaches a follower or the leader", options, async () => {
  await withCluster({ nodes: 4, voters: 3, start: 3, network: separateHosts }, async (cluster) => {
    const [a, b, c, observer] = [cluster.node("a"), cluster.node("b"), cluster.node("c"), cluster.node("d")];
    for (const [stream, leader] of Object.entries(leaders)) {
      await appendRandom(a, stream, { count: 1, bytes: 10 });
      await lead(cluster.node(leader), stream);
    }
    observer.start({ role: "observer" });
    await observer.ready();
    for (const stream of streams) await agreed(cluster.nodes, stream);
    const { client, close } = connectTo(observer.url);
    const isFresh = async (stream: string, records: bigint) => {
      const { highWatermark, lagMs } = await client.log.read({ stream });
      return highWatermark === records && lagMs !== undefined && lagMs < understatedMaxMs;
    };
    try {
      for (const stream of streams) await until(() => isFresh(stream, 1n));
      const links = cluster.linksBetween([c, observer], [a, b]);
      await cluster.hosts.cut(links);
      const cutAtMs = performance.now();
      const watch = async (stream: string) => {
        for (let afterMs = 0; afterMs < watchMs; afterMs = performance.now() - cutAtMs) {
          const { lagMs } = await client.log.read({ stream });
          assert.ok(
            lagMs === undefined || lagMs > afterMs - understatedMaxMs,
            `${stream}: ${lagMs} ms, ${afterMs} ms after the cut`,
          );
          await passed(100);
        }
      };
      await Promise.all(streams.map(watch));
      for (const stream of streams) {
        await appendRandom(await cluster.leaderOf(stream, [a, b]), stream, { count: 1, bytes: 10 });
      }
      await cluster.hosts.heal(links);
      for (const stream of streams) await until(() => isFresh(stream, 2n));
    } finally {
      close();
    }
  });
});
