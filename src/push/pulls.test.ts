/** Waiting calls at a dispatcher, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { chooseSeed, seeded } from "../../test/support/seeded.ts";
import { present } from "../base/assert.ts";
import { receivedRecord } from "../consumer/group-reads.ts";
import { acknowledgeRecords, releaseRecords, undoDelivery } from "../consumer/leases.ts";
import type { Pull, Pulled } from "./pulls.ts";
import { World } from "./testdata/world.ts";

const hourMs = 3_600_000;
let calls = 0;

async function start(ordersStream: boolean): Promise<World> {
  const world = await World.start();
  await world.set("s", { ordersStream });
  await world.change("s", { pull: true });
  return world;
}

const dispatcherOf = (world: World) => present(world.sender.dispatcher("s"), "the subscription exists");

function receive(world: World, given: Partial<Pull> = {}) {
  const limits = { maxRecords: 3, maxBytes: 1 << 20, leaseMs: hourMs, waitMs: 5_000, graceMs: 2_500 };
  return dispatcherOf(world).receive({ ...limits, key: `${calls++}`, deadLetterStream: undefined, ...given });
}

function recordsOf(pulled: Pulled) {
  return (typeof pulled === "string" ? [] : pulled.delivery.records).map(({ offset, deliveries, stored }) => {
    const value = Buffer.from(receivedRecord(offset, deliveries, stored).record?.value ?? []).toString();
    return { offset, deliveries, value };
  });
}

test("a call that ends during its round, or after it, leaves its records to the next call", async () => {
  const world = await start(true);
  await world.append("orders/a", "1");
  receive(world).cancel();
  await world.pass(0);
  const second = receive(world);
  await world.pass(0);
  second.cancel();
  const third = receive(world);
  await world.pass(0);
  const expected = [{ offset: 0, deliveries: 1, value: "1" }];
  assert.deepEqual([await second.pulled, await third.pulled].map(recordsOf), [expected, expected]);
});

test("the end of a forwarded call's first attempt doesn't undo the lease of its retry", async () => {
  const world = await start(true);
  const [retry, first] = [receive(world, { key: "same" }), receive(world, { key: "same" })];
  await world.append("orders/a", "1");
  first.cancel();
  const other = receive(world);
  await world.pass(5_000);
  assert.deepEqual([recordsOf(await retry.pulled).length, await other.pulled], [1, "nothing"]);
});

test("an acknowledgement frees its key at whichever step of a running round it arrives", async () => {
  const world = await start(false);
  for (let ticks = 0; ticks < 100; ticks += 5) {
    await world.append(`orders/${ticks}`, "k:1");
    const first = receive(world);
    await world.pass(0);
    const pulled = await first.pulled;
    assert.ok(typeof pulled !== "string");
    await world.append(`orders/${ticks}`, "k:2");
    const second = receive(world);
    for (let left = ticks; left > 0; left--) await Promise.resolve();
    void dispatcherOf(world).changeLease(pulled.stream.streamId, (group) =>
      acknowledgeRecords(group, pulled.delivery.leaseId, [0]),
    );
    await world.pass(0);
    second.cancel();
    assert.deepEqual(recordsOf(await second.pulled), [{ offset: 1, deliveries: 1, value: "k:2" }], `${ticks} ticks`);
    await world.streams.delete(`orders/${ticks}`);
  }
});

test("a stream that can't be read delays neither an outcome nor the end of a call", async () => {
  const world = await start(false);
  await world.append("orders/a", "1", "2");
  const first = receive(world, { maxRecords: 1 });
  await world.pass(0);
  const pulled = await first.pulled;
  assert.ok(typeof pulled !== "string");
  world.context.streams.find = () => new Promise(() => {});
  const second = receive(world);
  const lost = dispatcherOf(world).changeLease(pulled.stream.streamId, (group) =>
    acknowledgeRecords(group, pulled.delivery.leaseId, [0]),
  );
  await world.pass(7_500);
  assert.deepEqual([await lost, await second.pulled], [[], "nothing"]);
});

test("waiting calls have a limit, and cost nothing while the streams are idle", async () => {
  const world = await start(true);
  const before = [world.lookups, world.log.highWatermark];
  for (let count = 0; count < 10_000; count++) receive(world);
  assert.throws(() => receive(world), /waiting_calls_max/);
  dispatcherOf(world).stop();
  assert.deepEqual([world.lookups, world.log.highWatermark, world.status("s").waitingCalls], [...before, 0]);
});

for (const order of ["key", "stream"]) {
  test(`with order by ${order}, workers get each record in order and one at a time, although no lease expires`, {
    timeout: 60_000,
  }, async () => {
    const seed = chooseSeed(`pull in order by ${order}`);
    for (let run = 0; run < 10; run++) await checkRun(seed + run, order === "stream");
  });
}

/** Steps don't wait for each other, so outcomes meet running rounds. */
async function checkRun(seed: number, ordersStream: boolean): Promise<void> {
  const { between } = seeded(seed, 0);
  const world = await start(ordersStream);
  /** The values that are not acknowledged, for each key or stream. */
  const pending = new Map<string, string[]>();
  const held: Exclude<Pulled, string>[] = [];
  const faults: string[] = [];
  const sequenceOf = (stream: string, value: string) => (ordersStream ? stream : `${stream} ${value[0]}`);
  const pull = (isCanceled: boolean) => {
    const { pulled, cancel } = receive(world, { maxRecords: between(1, 4), waitMs: between(0, 1) * 5_000 });
    if (isCanceled) return cancel();
    void pulled.then((lease) => {
      if (typeof lease === "string") return;
      const values = recordsOf(lease).map(({ value }) => value);
      for (const [at, value] of values.entries()) {
        const isNext = pending.get(sequenceOf(lease.stream.stream, value))?.[ordersStream ? at : 0] === value;
        if (!isNext || held.flatMap(recordsOf).some((other) => other.value === value)) faults.push(value);
      }
      held.push(lease);
    });
  };
  const finish = (isDone: boolean) => {
    const [lease] = held.splice(between(0, Math.max(held.length - 1, 0)), 1);
    if (lease === undefined) return;
    const { leaseId, records } = lease.delivery;
    const offsets = records.map(({ offset }) => offset);
    const delayMs = between(0, 2) * 1_000;
    if (isDone) for (const { value } of recordsOf(lease)) pending.get(sequenceOf(lease.stream.stream, value))?.shift();
    void dispatcherOf(world).changeLease(lease.stream.streamId, (group) => {
      if (isDone) return acknowledgeRecords(group, leaseId, offsets);
      if (delayMs === 0) return undoDelivery(group, leaseId, offsets);
      return releaseRecords(group, leaseId, offsets, { dueMs: group.written.ms + delayMs, isDead: false });
    });
  };

  for (let step = 0; step < 100; step++) {
    const choice = between(0, 19);
    if (choice < 3) {
      const stream = `orders/${between(0, 1)}`;
      const values = Array.from({ length: between(1, 4) }, (_, at) => `${between(0, 2)}:${step}.${at}`);
      for (const value of values) {
        const sequence = sequenceOf(stream, value);
        pending.set(sequence, [...(pending.get(sequence) ?? []), value]);
      }
      await world.append(stream, ...values);
    } else if (choice < 9) pull(choice === 3);
    else if (choice < 15) finish(choice > 10);
    else if (choice < 17) for (let ticks = between(0, 50); ticks > 0; ticks--) await Promise.resolve();
    else await world.pass(between(0, 1_000));
    if (choice === 19) await world.takeOver();
  }
  const left = () => [...pending.values()].flat();
  for (let tries = 0; tries < 200 && left().length > 0; tries++) {
    pull(false);
    await world.pass(500);
    while (held.length > 0) finish(true);
  }
  await world.pass(0);
  assert.deepEqual({ seed, faults, left: left(), lag: world.status("s").lag }, { seed, faults: [], left: [], lag: 0 });
}
