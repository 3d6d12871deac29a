import assert from "node:assert/strict";
import { test } from "node:test";
import { ReplicaNode, until } from "../../../test/support/replica-node.ts";
import { isCampaigning } from "../../raft/group.ts";
import { isResting } from "./group-status.ts";

test("a group that wakes counts as leaderless only if its election takes long", async () => {
  const node = await ReplicaNode.make(() => ({}), { isDormant: true });
  assert.equal(isResting(node.replica), true);
  node.replica.requestLeader();
  await until(() => !node.replica.isDormant);
  node.clock.passes();
  assert.deepEqual([isCampaigning(node.core), isResting(node.replica)], [true, true]);
  node.clock.monotonicMs = () => 6_000;
  assert.equal(isResting(node.replica), false);
});
