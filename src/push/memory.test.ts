import assert from "node:assert/strict";
import { test } from "node:test";
import { ConsumerLog } from "../consumer/consumer-log.ts";
import { ConsumerGroups } from "../consumer/groups.ts";
import { systemRandom } from "../host/random.ts";
import { defaultLimits } from "../model/limits.ts";
import { PushMemory, stallMs } from "./memory.ts";
import { World } from "./testdata/world.ts";

const memoryMaxBytes = 16 << 20;
const zeros = "\0".repeat(1e6);
const ownerOf = (name: string) => ({ name, roles: [], isAdministrator: false });

/** Each owner gets a subscription to `orders/*` that hangs. The subscription `good` delivers `jobs`. */
async function start(owners: readonly string[], goodOwner = "good") {
  const world = await World.start();
  const memory = new PushMemory({ clock: world.clock, memoryMaxBytes });
  await world.takeOver({ memory });
  world.reply = ({ subscription }) => (subscription === "good" ? 200 : "hang");
  for (const [at, owner] of owners.entries()) {
    await world.set(`s${at}`);
    await world.change(`s${at}`, { owner: ownerOf(owner) });
  }
  await world.set("good", { streams: "jobs" });
  await world.change("good", { owner: ownerOf(goodOwner) });
  return { world, memory };
}

test("hanging subscriptions keep their bodies within the budget, share it round robin, and leave room for their owner", async () => {
  const { world, memory } = await start(Array(4).fill("ana"), "ana");
  await world.append("orders/a", zeros);
  assert.ok(world.requests.reduce((sum, { post }) => sum + post.body.length, 0) <= memoryMaxBytes);
  await world.append("jobs", "1");
  assert.deepEqual(world.delivered, ["1"]);
  await world.pass(100_000);
  assert.equal(new Set(world.requests.map(({ subscription }) => subscription)).size, 5);
  world.reply = () => 200;
  await world.pass(100_000);
  assert.deepEqual([world.delivered.length, memory.bytes], [5, 0]);
});

for (const owners of [
  ["a", "a", "a"],
  ["a", "b", "c"],
]) {
  test(`the stalled requests of the owners ${owners} give way to another one, without counting a delivery`, async () => {
    const { world } = await start(owners);
    await world.append("orders/a", zeros);
    await world.append("jobs", zeros);
    for (const _owner of new Set(owners)) {
      await world.pass(stallMs);
      world.sender.tick();
      await world.pass(0);
    }
    assert.equal(world.delivered.length, 1);
    assert.deepEqual(
      owners.map((_, at) => world.status(`s${at}`).retrying),
      [0, 0, 0],
    );
  });
}

test("the hanging requests of one owner leave another its concurrency", async () => {
  const { world } = await start(Array(20).fill("ana"));
  world.reply = () => "hang";
  await world.append("orders/a", ...Array(16).fill("1"));
  await world.append("jobs", ...Array(16).fill("1"));
  assert.ok(world.status("good").inFlight >= 8);
});

test("a record that needs more than the budget is sent alone", async () => {
  const { world } = await start([]);
  await world.takeOver({ memory: new PushMemory({ clock: world.clock, memoryMaxBytes: 1 << 20 }) });
  await world.append("jobs", "a".repeat(2e5), "b".repeat(2e5));
  assert.deepEqual([world.delivered.length, world.mostInFlight], [2, 1]);
});

test("the delayed records of four owners leave room for a fifth, also for the next sender", async () => {
  const { world } = await start(["a", "a", "b", "c", "d"]);
  const { clock } = world;
  const takeOver = () => {
    const consumers = new ConsumerLog({
      random: systemRandom,
      limits: defaultLimits,
      clock,
      isDeleted: () => false,
      delayedMax: 100,
    });
    return world.takeOver({ groups: new ConsumerGroups(consumers, clock, "push") });
  };
  await takeOver();
  await world.append("orders/a", ...Array(100).fill("1@900000"));
  await takeOver();
  await world.pass(5_000);
  await world.append("jobs", "1@900000", "2");
  assert.deepEqual([world.delivered, world.status("s0").delayed + world.status("s1").delayed], [["2"], 25n]);
});

test("a client with all subscriptions of a stream leaves another its share", async () => {
  const { world } = await start(Array(32).fill("ana"));
  const known = world.sender.find("s0") ?? assert.fail();
  const add = (id: number, owner: string) =>
    world.sender.change(`t${id}`, () => ({ ...known, name: `t${id}`, id, owner: ownerOf(owner) }), {
      share: defaultLimits,
    });
  await assert.rejects(add(0, "ana"), /subscriptions_of_stream_max/);
  for (let id = 1; id <= 8; id++) await add(id, "bob");
  await assert.rejects(add(9, "bob"), /subscriptions_of_stream_max/);
});
