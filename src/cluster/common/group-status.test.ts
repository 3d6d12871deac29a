import assert from "node:assert/strict";
import { test } from "node:test";
import { group, ReplicaNode, until } from "../../../test/support/replica-node.ts";
import { beginFirstElection } from "../../raft/first-election.ts";
import { isCampaigning } from "../../raft/group.ts";
import { lacksLeader, restingReplica } from "./group-status.ts";

test("a group that wakes counts as leaderless only if its election takes long", async () => {
  const node = await ReplicaNode.make(() => ({}), { isDormant: true });
  const isResting = () => restingReplica(node.driver, group) !== undefined;
  assert.equal(isResting(), true);
  node.replica.requestLeader();
  await until(() => !node.replica.isDormant);
  node.clock.passes();
  assert.deepEqual([isCampaigning(node.core), isResting()], [true, true]);
  node.clock.monotonicMs = () => 6_000;
  assert.equal(isResting(), false);
});

test("a new group counts as leaderless only if its first election takes long", async () => {
  const node = await ReplicaNode.make(() => ({}));
  assert.equal(lacksLeader(node.core, 0), true, "an empty log may also stand in for a lost one");
  beginFirstElection(node.core, "asked", node.driver.core);
  assert.deepEqual([lacksLeader(node.core, 4_000), lacksLeader(node.core, 6_000)], [false, true]);
});
