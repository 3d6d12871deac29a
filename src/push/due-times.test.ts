import assert from "node:assert/strict";
import { test } from "node:test";
import { ConsumerLog } from "../consumer/consumer-log.ts";
import { ConsumerGroups } from "../consumer/groups.ts";
import { systemRandom } from "../host/random.ts";
import { defaultLimits } from "../model/limits.ts";
import { World } from "./testdata/world.ts";

const hourMs = 3_600_000;

test("a subscription sends a delayed record at its time, also after a failover, and others before it", async () => {
  const world = await World.start();
  await world.set("s");
  await world.append("orders/a", `k:1@${hourMs}`, "k:2");
  const { lag, delayed } = world.status("s");
  assert.deepEqual([world.delivered, lag, Number(delayed)], [["k:2"], 0, 1]);
  await world.takeOver();
  await world.pass(hourMs - 100);
  assert.deepEqual(world.delivered, ["k:2"]);
  await world.pass(100);
  assert.deepEqual(world.delivered, ["k:2", `k:1@${hourMs}`]);
});

test("with order by stream, a burst of due records reorders neither them nor the others", async () => {
  const world = await World.start();
  const due = Array.from({ length: 40 }, (_, at) => `${at}@1000`);
  const plain = Array.from({ length: 40 }, (_, at) => `p${at}`);
  let count = 0;
  world.reply = () => (count++ % 3 === 0 ? (count % 2 === 0 ? 500 : 503) : 200);
  await world.set("s", { ordersStream: true, batch: 3 });
  await world.append("orders/a", ...due);
  await world.pass(1_000);
  await world.append("orders/a", ...plain);
  await world.pass(hourMs);
  const isDue = (value: string) => value.includes("@");
  assert.deepEqual([world.delivered.filter(isDue), world.delivered.filter((value) => !isDue(value))], [due, plain]);
});

test("a subscription is blocked at delayed_max, and continues when there is room", async () => {
  const world = await World.start();
  const { clock } = world;
  const consumers = new ConsumerLog({
    random: systemRandom,
    limits: defaultLimits,
    clock,
    isDeleted: () => false,
    delayedMax: 1,
  });
  await world.takeOver({ groups: new ConsumerGroups(consumers, clock, "push") });
  await world.set("s");
  await world.append("orders/a", "1@5000", `2@${hourMs}`, "3");
  const { state, reason } = world.status("s");
  assert.deepEqual([state, /delayed_max/.test(reason ?? ""), world.delivered], ["BLOCKED", true, []]);
  await world.pass(5_000);
  assert.deepEqual([world.status("s").state, world.delivered], ["ACTIVE", ["1@5000", "3"]]);
});

for (const when of ["at once", "after a failover", "twice", "while it is paused"]) {
  test(`a replay ${when} keeps the earlier records that are due since its time, and only those`, async () => {
    const world = await World.start();
    await world.set("s");
    await world.append("orders/b", "done");
    if (when === "while it is paused") await world.change("s", { pauseReason: "asked" });
    await world.append("orders/a", "k:0@500", "k:1@15000", "k:2", "k:3@2000");
    await world.pass(1_000);
    const fromMicros = world.clock.nowMicros();
    await world.pass(2_000);
    world.delivered.length = 0;
    if (when !== "at once")
      await world.takeOver({ streams: { ...world.context.streams, find: () => new Promise(() => {}) } });
    await world.change("s", { generation: 1, fromMicros });
    if (when === "twice") await world.change("s", { generation: 2 });
    if (when !== "at once") await world.takeOver();
    await world.change("s", { pauseReason: "" });
    assert.deepEqual([world.delivered, world.status("s").delayed], [["k:3@2000"], 1n]);
    await world.pass(12_000);
    const { lag, deleted } = world.status("s");
    assert.deepEqual([world.delivered, lag, deleted], [["k:3@2000", "k:1@15000"], 0, 0n]);
    assert.equal((await world.groups()).length, 2);
    await world.change("s", undefined);
    assert.deepEqual(await world.groups(), []);
  });
}

test("a replay from now drops a backlog, but not the delayed records in it", async () => {
  const world = await World.start();
  await world.set("s");
  await world.change("s", { pauseReason: "asked" });
  await world.append("orders/a", "trimmed", ...Array.from({ length: 3_000 }, (_, at) => `k:${at}`), "k:late@5000");
  await world.streams.get("orders/a").trim(1);
  await world.pass(1_000);
  await world.change("s", { generation: 1, fromMicros: world.clock.nowMicros() });
  assert.equal(world.status("s").lag, 0);
  await world.change("s", { pauseReason: "" });
  await world.pass(4_000);
  assert.deepEqual([world.delivered, world.status("s").deleted], [["k:late@5000"], 0n]);
});

test("a delayed record that is removed from its stream counts as deleted once it is due", async () => {
  const world = await World.start();
  await world.set("s");
  await world.append("orders/a", "1@5000");
  await world.streams.get("orders/a").trim(1);
  await world.pass(6_000);
  const { delayed, deleted } = world.status("s");
  assert.deepEqual([world.delivered, delayed, deleted], [[], 0n, 1n]);
});
