import assert from "node:assert/strict";
import { test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { streamsOf } from "../../test/support/streams.ts";
import { systemClock } from "../host/clock.ts";
import { systemRandom } from "../host/random.ts";
import { defaultLimits } from "../model/limits.ts";
import { ConsumerLog } from "./consumer-log.ts";
import { ConsumerGroups } from "./groups.ts";

test("new settings keep the leases of a group that a worker creates meanwhile", async () => {
  const log = await (await streamsOf(new MemoryFolder())).cursors();
  const groups = new ConsumerGroups(
    new ConsumerLog({ random: systemRandom, limits: defaultLimits, isDeleted: () => false, clock: systemClock }),
    systemClock,
  );
  const name = { streamId: 1, stream: "orders", name: "billing" };
  const facts = { logStart: 5, startOffset: 5, keys: [0n, 0n], bytes: [10, 10] };
  const set = await groups.set(log, name, { leaseMs: 2_000 }, async () => {
    await groups.lease(log, name, facts, { maxRecords: 2, maxBytes: 100, leaseMs: 60_000 });
    return 5;
  });
  assert.deepEqual([set.leaseMs, set.nextOffset, set.open.map(({ offset }) => offset)], [2_000, 7, [5, 6]]);
});

test("a group created by set() begins at the first record of its stream", async () => {
  const log = await (await streamsOf(new MemoryFolder())).cursors();
  const groups = new ConsumerGroups(
    new ConsumerLog({ random: systemRandom, limits: defaultLimits, isDeleted: () => false, clock: systemClock }),
    systemClock,
  );
  const name = { streamId: 1, stream: "orders", name: "billing" };
  assert.equal((await groups.set(log, name, { leaseMs: 2_000 }, async () => 5)).nextOffset, 5);
  const unused = () => Promise.reject(new Error("the group exists"));
  assert.equal((await groups.set(log, name, { leaseMs: 3_000 }, unused)).nextOffset, 5);
  assert.equal((await groups.set(log, name, { nextOffset: 7 }, unused)).nextOffset, 7);
});
