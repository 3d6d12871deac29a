/** Processes that are paused, and resume without noticing. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { backMaxMs, passed, underLoad } from "../support/under-load.ts";

const timeout = 120_000;
const pauseMs = 4_000;

describe("a process that is paused (SIGSTOP) and resumed", () => {
  test("as the leader: it is replaced, and learns of that when it resumes", { timeout }, async () => {
    await underLoad("leader paused", { nodes: 3 }, async ({ cluster, load, stream }) => {
      // Requests that arrive during the pause are handled before the node learns of the new leader.
      for (const node of cluster.nodes) load.readAt(node);
      for (let time = 0; time < 3; time++) {
        const leader = await cluster.leaderOf(stream);
        leader.pause();
        const tookMs = await load.nextAck(backMaxMs);
        console.log(`from SIGSTOP of the leader to the next acknowledged append: ${tookMs.toFixed(0)} ms`);
        await passed(pauseMs - tookMs);
        leader.resume();
        await passed(1_000);
      }
    });
  });

  test("as a follower: it delays no append, and catches up soon after it resumes", { timeout }, async () => {
    await underLoad("follower paused", { nodes: 3 }, async ({ cluster, load, stream }) => {
      const leader = await cluster.leaderOf(stream);
      for (const follower of cluster.others(leader)) {
        const before = load.acks;
        follower.pause();
        await passed(pauseMs);
        follower.resume();
        assert.ok(load.acks - before > 20, `${load.acks - before} appends were acknowledged in ${pauseMs} ms`);
      }
    });
  });

  test("together with all other nodes, as when a machine sleeps", { timeout }, async () => {
    await underLoad("all paused", { nodes: 3 }, async ({ cluster }) => {
      for (const node of cluster.nodes) node.pause();
      await passed(pauseMs);
      for (const node of cluster.nodes) node.resume();
    });
  });
});
