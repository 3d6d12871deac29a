/** Slow followers delay no append, and neither they nor the leader keep the backlog in memory. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { Machine } from "../support/figures.ts";
import { agreed } from "../support/judge.ts";
import { appendLarge, memoryOptions, Peaks } from "../support/memory.ts";
import { lead } from "../support/servers.ts";
import { passed } from "../support/under-load.ts";

const stream = "slow";
/** The number of records, each of about 1 MiB. */
const warmUp = 48;
const behind = 160;
/**
 * A follower that alternates between pausing for `stillMs` and running for `onMs` stays connected, but falls behind.
 */
const [stillMs, onMs] = [180, 20];
/** Time limit for an append. An append that waited for the slow follower would exceed it. */
const appendMaxMs = 3_000;

test(
  "a slow follower delays no append, and no node keeps its backlog in memory, even while it catches up",
  memoryOptions,
  async () => {
    const { factor } = await Machine.measure();
    await withCluster({ nodes: 3 }, async ({ nodes }) => {
      const [first, second, slow] = nodes;
      assert.ok(first && second && slow);
      await appendLarge(first, [stream], warmUp);
      await lead(first, stream);
      await appendLarge(first, [stream], warmUp);
      await agreed(nodes, stream);
      const peaks = new Peaks(nodes);

      const slowMs = await throttled(slow, appendLarge(first, [stream], behind / 2));
      slow.pause();
      const pausedMs = await appendLarge(first, [stream], behind);
      console.log(
        `the longest append took ${slowMs.toFixed(0)} ms with a slow follower, ${pausedMs.toFixed(0)} ms with a paused one`,
      );
      assert.ok(Math.max(slowMs, pausedMs) < factor * appendMaxMs);
      slow.resume();
      await agreed(nodes, stream);
      peaks.check();
    });
  },
);

/** Keeps a node paused most of the time until the work is done, and resolves with its result. */
async function throttled<T>(node: ClusterNode, work: Promise<T>): Promise<T> {
  let isDone = false;
  const end = () => {
    isDone = true;
  };
  work.then(end, end);
  while (!isDone) {
    node.pause();
    await passed(stillMs);
    node.resume();
    await passed(onMs);
  }
  return await work;
}
