import assert from "node:assert/strict";
import { test } from "node:test";
import { World } from "./testdata/world.ts";

for (const [events, expected] of [
  ["records", ["a", "b"]],
  ["closes", ["abandoned at 2", "done at 0"]],
  ["both", ["a", "b", "abandoned at 2", "done at 0"]],
] as const) {
  test(`the events "${events}" are sent once, and again after a replay`, async () => {
    const world = await World.start();
    await world.set("s", { events });
    await world.append("orders/1", "a", "b");
    await world.close("orders/1", "abandoned");
    await world.close("orders/empty");
    await world.takeOver();
    await world.pass(100_000);
    assert.deepEqual([world.delivered.splice(0), world.status("s").lag], [expected, 0]);
    await world.change("s", { generation: 1 });
    assert.deepEqual(world.delivered.sort(), [...expected].sort());
    await assert.rejects(world.set("s", { events: events === "both" ? "closes" : "both" }), /can't be changed/);
  });
}

for (const value of ["failing", "delayed@4000"]) {
  test(`a close waits for the record "${value}"`, async () => {
    const world = await World.start();
    await world.set("s", { events: "both", batch: 10 });
    world.reply = () => 500;
    await world.append("orders/1", value);
    world.reply = () => 200;
    await world.close("orders/1");
    await world.pass(2_000);
    assert.deepEqual(world.delivered, []);
    await world.pass(3_000);
    assert.deepEqual(world.delivered, [value, "done at 1"]);
  });
}

test("a rejected close keeps its id at the next sender, holds up no other, and becomes a dead letter", async () => {
  const world = await World.start();
  await world.streams.create("dead", {});
  await world.set("s", { events: "closes", concurrency: 1, deadLetterStream: "dead", deliveriesMax: 2 });
  world.reply = ({ stream }) => (stream === "orders/bad" ? 500 : 200);
  await world.close("orders/bad", "failed");
  await world.close("orders/good");
  assert.deepEqual([world.delivered, world.status("s").lag], [["done at 0"], 1]);
  await world.takeOver();
  await world.pass(6_000);
  const [first, , repeat] = world.requests;
  assert.deepEqual([repeat?.id, repeat?.post.body], [first?.id, first?.post.body]);
  const [letter] = await world.records("dead");
  assert.deepEqual(
    [letter?.value, letter?.headers[0], world.status("s").lag],
    ['{"reason":"failed","endOffset":"0"}', "tailrace-closed=failed", 0],
  );
});

for (const events of ["closes", "both"] as const) {
  test(`with "${events}", the start time applies to the close, not to the records`, async () => {
    const world = await World.start();
    await world.append("orders/old", "a");
    await world.close("orders/old");
    const micros = await world.append("orders/open", "a", "b");
    await world.set("s", { events, fromMicros: micros + 1 });
    await world.pass(1_000);
    await world.close("orders/open", "stopped");
    assert.deepEqual([world.delivered, world.status("s").lag], [["stopped at 2"], 0]);
  });
}

test("deleted streams leave no group, and only an unsent close counts as missed", async () => {
  const world = await World.start();
  await world.set("s", { events: "closes" });
  await world.streams.meta.append({ kind: "featureUsed", feature: "push" });
  const names = ["orders/open", "orders/sent", "orders/unsent"];
  for (const name of names) await world.append(name, "a", "b");
  assert.deepEqual(await world.groups(), []);
  await world.close("orders/sent");
  await world.change("s", { pauseReason: "paused" });
  await world.close("orders/unsent");
  for (const name of names) await world.streams.delete(name);
  await Promise.all([world.sender.save(), world.pass(0)]);
  const { deleted, uncountedLosses } = world.status("s");
  assert.deepEqual([await world.groups(), deleted, uncountedLosses], [[], 1n, 0]);
});

test("a group that was rewound sends the close again, but no record", async () => {
  const world = await World.start();
  await world.set("s", { events: "closes" });
  await world.append("orders/1", "a", "b");
  await world.close("orders/1");
  const [group = assert.fail()] = await world.groups();
  await Promise.all([world.context.groups.set(world.log, group, { nextOffset: 0 }, async () => 0), world.pass(0)]);
  await world.takeOver();
  assert.deepEqual(world.delivered, ["done at 2", "done at 2"]);
});

test("a subscription to closes misses nothing when the records ahead of a rewound group are trimmed", async () => {
  const world = await World.start();
  await world.set("s", { events: "closes" });
  await world.append("orders/1", "a", "b");
  await world.close("orders/1");
  const [group = assert.fail()] = await world.groups();
  await Promise.all([world.context.groups.set(world.log, group, { nextOffset: 0 }, async () => 0), world.pass(0)]);
  await Promise.all([world.streams.get("orders/1").trim(2), world.pass(0)]);
  await world.takeOver();
  assert.deepEqual([world.delivered, world.status("s").deleted], [["done at 2", "done at 2"], 0n]);
});

for (const events of ["closes", "both"] as const) {
  for (const isWitnessed of [true, false]) {
    test(`with "${events}", an unreported close that is deleted ${isWitnessed ? "under" : "before"} a sender is missed`, async () => {
      const world = await World.start();
      await world.set("s", { events });
      await world.streams.meta.append({ kind: "featureUsed", feature: "push" });
      const [others, unreported] = [
        ["orders/open", "orders/sent"],
        ["orders/full", "orders/empty"],
      ];
      for (const name of [...others, "orders/full"]) await world.append(name, "a");
      await world.close("orders/sent");
      if (!isWitnessed) world.sender.stop();
      for (const name of unreported) {
        await (await world.streams.getForAppend(name)).append(new Uint8Array(), { close: "done" });
      }
      for (const name of [...others, ...unreported]) await world.streams.delete(name);
      if (isWitnessed) await Promise.all([world.sender.save(), world.pass(0)]);
      await world.takeOver();
      const { deleted, uncountedLosses } = world.status("s");
      assert.deepEqual([deleted, uncountedLosses], [2n, 0]);
    });
  }

  test(`with "${events}", a deletion that can't tell of a close is an uncounted loss, unless the close was sent`, async () => {
    const world = await World.start();
    await world.set("s", { events });
    await world.close("orders/sent");
    await world.streams.create("orders/unknown", {});
    for (const name of ["orders/sent", "orders/unknown"]) {
      const extent = { name, createdMicros: 1, startOffset: 0, endOffset: 0 };
      await world.streams.meta.append({ kind: "deleted", id: world.streams.get(name).id, extent });
    }
    await Promise.all([world.sender.save(), world.pass(0)]);
    const { deleted, uncountedLosses } = world.status("s");
    assert.deepEqual([deleted, uncountedLosses], [0n, 1]);
  });

  test(`with "${events}", an inherited close is sent as soon as it is reported`, async () => {
    const world = await World.start();
    await world.set("s", { events });
    await world.append("orders/1", "a");
    world.reply = () => 500;
    await world.close("orders/1");
    world.reply = () => 200;
    const { watchEnds } = world.context;
    const errors: unknown[] = [];
    let report = () => {};
    await world.takeOver({
      failed: (error) => errors.push(error),
      watchEnds(...watch) {
        report = () => watchEnds(...watch);
        return () => {};
      },
    });
    for (let i = 0; i < 6; i++) await world.pass(10_000);
    report();
    await world.pass(0);
    assert.deepEqual([errors, world.delivered.at(-1)], [[], "done at 1"]);
  });
}
