/** Streams without a worker: those that are caught up, and those that wait for a place. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { present } from "../base/assert.ts";
import { pushNotices } from "./status.ts";
import { World } from "./testdata/world.ts";

const workersOf = (world: World) => present(world.sender.dispatcher("s"), "the subscription exists").workers.size;
const sorted = (values: readonly string[]) => values.toSorted();

async function limitedTo(pairsMax: number): Promise<World> {
  const world = await World.start();
  await world.streams.meta.append({ kind: "featureUsed", feature: "push" });
  await world.streams.meta.append({ kind: "featureUsed", feature: "packed_streams" });
  await world.takeOver({ pairsMax });
  await world.set("s");
  return world;
}

test("a stream that is caught up has no worker, and continues with its next record or its close", async () => {
  const world = await World.start();
  await world.set("s", { events: "both" });
  await world.append("orders/1", "a");
  await world.pass(1_000);
  assert.equal(workersOf(world), 0);
  await world.append("orders/1", "b");
  await world.takeOver();
  assert.equal(workersOf(world), 0);
  await world.close("orders/1");
  await world.pass(1_000);
  assert.deepEqual([world.delivered, workersOf(world), world.status("s").lag], [["a", "b", "done at 2"], 0, 0]);
});

test("a stream keeps its worker while a record waits for its time or a retry", async () => {
  const world = await limitedTo(1);
  world.reply = ({ values }) => (values[0] === "fails" && world.clock.monotonicMs() < 1_000 ? 500 : 200);
  await world.change("s", { pauseReason: "asked" });
  await world.append("orders/1", "fails");
  await world.append("orders/2", "later@20000");
  await world.change("s", { pauseReason: "" });
  await world.pass(10_000);
  await world.takeOver({ pairsMax: 1 });
  await world.pass(60_000);
  assert.equal(world.requests[1]?.values[0], "fails");
  assert.deepEqual([sorted(world.delivered), workersOf(world)], [["fails", "later@20000"], 0]);
});

test("beyond the limit, streams wait for a place in order, and the status warns", async () => {
  const world = await limitedTo(2);
  for (const number of [1, 2]) await world.append(`orders/${number}`, `${number}@5000`);
  for (const number of [5, 3, 4]) await world.append(`orders/${number}`, `${number}`);
  await world.append("orders/5", "6");
  const { state, reason, lag } = world.status("s");
  assert.deepEqual([world.delivered, workersOf(world), state, lag], [[], 2, "BLOCKED", 4]);
  assert.match(reason, /^3 streams must wait for a place, because the cluster has reached push_pairs_max: 2 /);
  assert.equal(pushNotices([present(world.sender.report("s"), "it exists").status])[0]?.kind, "push_blocked");
  await world.pass(10_000);
  assert.deepEqual(sorted(world.delivered.slice(0, 2)), ["1@5000", "2@5000"]);
  assert.deepEqual([world.delivered.slice(2), world.status("s").state], [["5", "6", "3", "4"], "ACTIVE"]);
});

test("there is no limit while an earlier release could hold the streams", async () => {
  const world = await World.start();
  await world.takeOver({ pairsMax: 1 });
  await world.set("s");
  await world.append("orders/1", "1@5000");
  await world.append("orders/2", "2");
  assert.deepEqual(world.delivered, ["2"]);
});

test("a stream with a long backlog gives its place to one that waits", async () => {
  const world = await limitedTo(1);
  await world.change("s", { pauseReason: "asked", concurrency: 2 });
  await world.append("orders/long", ...Array.from({ length: 60 }, (_, at) => `${at}`));
  await world.append("orders/short", "short");
  await world.change("s", { pauseReason: "" });
  assert.equal(new Set(world.delivered).size, 61);
  assert.ok(world.delivered.indexOf("short") < 30, `${world.delivered}`);
});

test("a stream that can't be read gives its place to one that waits", async () => {
  const world = await limitedTo(1);
  world.denied.push("orders/1");
  for (const number of [1, 2]) await world.append(`orders/${number}`, `${number}`);
  await world.pass(40_000);
  assert.deepEqual(world.delivered, ["2"]);
  world.denied.pop();
  await world.pass(40_000);
  assert.deepEqual(world.delivered, ["2", "1"]);
});

test("a subscription is served although another has taken all places", async () => {
  const world = await limitedTo(2);
  await world.set("other", { streams: "bills/*" });
  for (const number of [1, 2, 3]) await world.append(`orders/${number}`, `${number}@5000`);
  for (const number of [1, 2]) await world.append(`bills/${number}`, `${number}`);
  assert.deepEqual(world.delivered, ["1", "2"]);
});

test("the records of a waiting stream count once if it is deleted", async () => {
  const world = await limitedTo(1);
  await world.append("orders/seen", "a");
  await world.pass(1_000);
  await world.append("orders/first", "b@60000");
  await world.append("orders/seen", "c", "d");
  await world.append("orders/unseen", "e", "f", "g");
  for (const name of ["orders/seen", "orders/unseen"]) await world.streams.delete(name);
  await world.sender.save();
  await world.takeOver({ pairsMax: 1 });
  const { deleted, uncountedLosses, lag } = world.status("s");
  assert.deepEqual([deleted, uncountedLosses, lag, (await world.groups()).length], [5n, 0, 0, 1]);
});
