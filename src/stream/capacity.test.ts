import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import type { Room } from "../model/stream-room.ts";
import { StreamCapacity } from "./capacity.ts";

const gibibyte = 1 << 30;
const ample = { streamsMax: 1_000_000, memoryBytes: 8 * gibibyte, count: 0, entryBytes: 100, inodes: Infinity };

function capacityOf(given: Partial<typeof ample>) {
  const [world, clock] = [{ ...ample, ...given }, new ManualClock()];
  const capacity = new StreamCapacity({
    ...world,
    nodeId: () => "a",
    rows: () => ({ count: world.count, catalogueBytes: world.count * world.entryBytes }),
    availableInodes: () => world.inodes,
    clock,
  });
  return { capacity, world, clock };
}

function limitOf(given: Partial<typeof ample>): number {
  return capacityOf(given).capacity.limit().streamsMax;
}

test("the limit follows the memory, from 10,000 streams up to streams_max", () => {
  const limits = [0.25, 0.75, 1, 1.5, 8].map((gibibytes) => limitOf({ memoryBytes: gibibytes * gibibyte }));
  assert.deepEqual(limits, [10_000, 10_000, 340_000, 1_000_000, 1_000_000]);
  assert.equal(limitOf({ streamsMax: 2_000_000, memoryBytes: 1.5 * gibibyte }), 1_000_000);
  assert.equal(limitOf({ memoryBytes: 1.5 * gibibyte, count: 500_000, entryBytes: 300 }), 746_488);
});

test("a limit that an earlier release accepted holds on any machine", () => {
  assert.equal(limitOf({ streamsMax: 200_000, memoryBytes: gibibyte / 4, inodes: 0 }), 200_000);
});

test("the limit follows the free inodes, and the status warns before it is reached", () => {
  const { capacity, world } = capacityOf({ inodes: 655_360 });
  assert.deepEqual([capacity.limit().streamsMax, capacity.notices()], [200_110, []]);

  Object.assign(world, { count: 50_000, inodes: 5_000 });
  const todo = "Enlarge the volume of the node's data folder, or delete streams that you don't need";
  assert.deepEqual(capacity.limit(), { streamsMax: 50_000, hint: `Node a has no inodes for more. ${todo}` });
  const what = "there is room for about 50,000 streams, for lack of inodes, and 50,000 exist";
  assert.deepEqual(capacity.notices(), [{ kind: "streams_room", severity: "warning", what, todo }]);

  world.inodes = 4_000_000;
  assert.deepEqual([capacity.limit().streamsMax, capacity.notices()], [1_000_000, []]);
});

test("a smaller voter limits the cluster, also while it is down, until it is enlarged or removed", async () => {
  const { capacity, clock } = capacityOf({ count: 20_000 });
  const small: Room = { streams: 30_000, scarce: "memory" };
  const limitAfter = async (ids: string[], answer: { room: Room | undefined } | undefined) => {
    Object.assign(voters, { ids: () => ids, ask: async () => answer });
    await clock.pass(6_000);
    return capacity.limit();
  };
  const voters = { ids: () => [], ask: async () => undefined };
  capacity.follow(voters);

  assert.deepEqual(await limitAfter(["b"], { room: small }), {
    streamsMax: 30_000,
    hint: "Node b has no memory for more. Restart the node with more memory, or delete streams that you don't need",
  });
  assert.equal((await limitAfter(["b"], undefined)).streamsMax, 30_000);
  assert.equal((await limitAfter(["b"], { room: undefined })).streamsMax, 1_000_000);
  assert.equal((await limitAfter(["b"], { room: small })).streamsMax, 30_000);
  assert.equal((await limitAfter([], undefined)).streamsMax, 1_000_000);
});
