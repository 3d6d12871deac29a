import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import type { Group } from "../../raft/group.ts";
import { LagLog } from "./lag-log.ts";

test("a full node doesn't claim to have caught up when its replica falls asleep", async () => {
  const upstream = { node: "b", isAccepted: true, reportedCommit: 9, behind: { sinceMs: 0, currentAtMs: 0 } };
  let groups = [{ group: 1, role: { kind: "follower", upstream }, log: { commit: 3 } } as unknown as Group];
  let isFull = true;
  const lines: string[] = [];
  const write = (...args: unknown[]) => void lines.push(String(args.at(-1)));
  const logger = { warn: write, info: write };
  const clock = new ManualClock();
  const core = { group: () => groups[0], watchGroups: () => new Set([1]) };
  new LagLog({ core, describe: () => "orders", isFull: () => isFull, clock, logger });
  await clock.pass(10_000);
  groups = [];
  await clock.pass(10_000);
  assert.equal(lines.length, 1);
  assert.match(lines[0] ?? "", /^This node is 6 batches behind node "b" in orders/);
  isFull = false;
  await clock.pass(10_000);
  assert.deepEqual(lines.slice(1), ["This node has caught up in the streams that were behind"]);
});
