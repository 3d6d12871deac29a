/** The sender against models of receivers, in virtual time. By default, one counted failure makes a dead letter. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { isLong } from "../../test/support/long.ts";
import { chooseSeed, seeded } from "../../test/support/seeded.ts";
import type { SubscriptionSettings } from "./changes.ts";
import { type Reply, type Request, World } from "./testdata/world.ts";

const seed = chooseSeed("push to models of receivers");
const options = { timeout: 60_000 };
const hourMs = 3_600_000;
const workMs = 100;
const range = (count: number, prefix = "") => Array.from({ length: count }, (_, at) => `${prefix}${at}`);
const dead = async (world: World) => (await world.records("dead")).map(({ value }) => value).sort();
const response = (status: number, retryAfterMs?: number): Reply => ({ kind: "response", status, retryAfterMs });

/** Returns a rejection, or false to process the request. `busy` counts the requests that are being processed. */
type Model = (request: Request & { readonly busy: number; readonly chance: number }) => Reply | false;

async function start(model: Model, settings: Partial<SubscriptionSettings> = {}): Promise<World> {
  const { between } = seeded(seed, 0);
  const random = () => between(0, 999) / 1_000;
  const world = await World.start();
  await world.takeOver({ random });
  await world.streams.getForAppend("dead");
  let busy = 0;
  world.reply = async (request) => {
    const rejection = model({ ...request, busy, chance: random() });
    if (!rejection) busy++;
    await new Promise<void>((end) => world.clock.after(rejection ? 2 : between(workMs - 20, workMs + 20), end));
    if (!rejection) busy--;
    return rejection || 200;
  };
  await world.set("s", { deadLetterStream: "dead", deliveriesMax: 1, ...settings });
  return world;
}

function slots(count: number, reply: Reply): Model {
  return ({ busy }) => busy >= count && reply;
}

function tokenBucket(perS: number, burst: number, reply: Reply): Model {
  let [tokens, lastMs] = [burst, 0];
  return ({ atMs }) => {
    [tokens, lastMs] = [Math.min(tokens + ((atMs - lastMs) * perS) / 1_000, burst), atMs];
    if (tokens < 1) return reply;
    tokens--;
    return false;
  };
}

function badRecords(reply: Reply = 503): Model {
  return ({ values }) => values.some((value) => value.includes("bad")) && reply;
}

/** Appends a good record each second. */
async function trickle(world: World, seconds: number, stream = "orders/a"): Promise<void> {
  for (const value of range(seconds, "new")) {
    await world.append(stream, value);
    await world.pass(1_000);
  }
}

describe("an overloaded receiver gets most of its capacity, and causes no dead letter", () => {
  const cases: readonly [name: string, Model, perS: number, seconds: number, Partial<SubscriptionSettings>?][] = [
    ["1 slot, 503", slots(1, 503), 10, 10],
    ["10 slots, 429", slots(10, 429), 100, 4],
    ["10 slots, 502", slots(10, 502), 100, 4],
    ["10 slots, Retry-After", slots(10, response(429, 1_000)), 100, 8],
    ["100 slots", slots(100, 503), 1_000, 1, { concurrency: 256 }],
    ["3 slots, batches", slots(3, 503), 300, 4, { batch: 10, deliveriesMax: 2 }],
    ["2 slots, then 10", ({ atMs, busy }) => busy >= (atMs < 2_000 ? 2 : 10) && 429, 80, 8],
    ["30 a second", tokenBucket(30, 10, 429), 30, 10],
    ["20 a second, Retry-After", tokenBucket(20, 20, response(503, 1_000)), 20, 20],
    ["2 a second, 503", tokenBucket(2, 2, 503), 2, 40],
    [
      "2 batches a second in order",
      tokenBucket(2, 2, 429),
      20,
      20,
      { batch: 10, deliveriesMax: 2, ordersStream: true },
    ],
  ];
  for (const [name, model, perS, seconds, settings] of cases) {
    test(name, options, async () => {
      const world = await start(model, settings);
      await world.append("orders/a", ...range(2 * perS * seconds));
      await world.pass(seconds * 1_000);
      const share = world.delivered.length / (perS * seconds);
      assert.ok(share >= 0.8, `${share} of the capacity`);
      assert.deepEqual(await dead(world), []);
    });
  }
});

test("fewer than a fifth of the requests exceed a receiver's slots", options, async () => {
  const world = await start(slots(4, 429));
  await world.append("orders/a", ...range(200));
  await world.pass(60_000);
  assert.ok(world.delivered.length === 200 && world.requests.length < 250, `${world.requests.length} requests`);
});

test("Retry-After holds back new records too, although other requests succeed", options, async () => {
  const world = await start(slots(1, response(429, 10_000)));
  await world.append("orders/a", "1", "2");
  await world.pass(500);
  await trickle(world, 9);
  assert.deepEqual([world.requests.length, world.status("s").state], [2, "BACKING_OFF"]);
});

test("occasional 429s with Retry-After don't keep the concurrency low", options, async () => {
  let count = 0;
  const world = await start(() => ++count % 50 === 0 && response(429, 1_000), { concurrency: 8 });
  await world.append("orders/a", ...range(900));
  await world.pass(50_000);
  assert.equal(world.delivered.length, 900);
});

describe("an outage", () => {
  test("charges no record while earlier requests still succeed", options, async () => {
    const world = await start(() => false);
    world.reply = ({ values: [value] }) =>
      value === "late" ? 503 : new Promise((end) => world.clock.after(2_000 * (Number(value) + 1), () => end(200)));
    await world.append("orders/a", ...range(12));
    await world.pass(1_950);
    await world.append("orders/a", "late");
    await world.pass(60_000);
    assert.deepEqual([world.delivered.length, await dead(world)], [12, []]);
  });

  test("charges no record for its earlier 429s", options, async () => {
    const world = await start((request) => (request.atMs < 20_000 ? badRecords(429)(request) : 502));
    await world.append("orders/a", "bad");
    await trickle(world, 19);
    await world.pass(60_000);
    assert.deepEqual([world.delivered.length, await dead(world)], [19, []]);
  });

  test("polls no stream that has a delayed record", options, async () => {
    const world = await start(() => 503);
    await world.append("orders/a", "1", `2@${168 * hourMs}`);
    await world.pass(600_000);
    assert.ok(world.lookups < 5 * world.requests.length, `${world.lookups} rounds`);
  });
});

describe("all good records arrive", () => {
  const cases: Record<string, Model> = {
    "through a gateway that flaps": ({ atMs }) => atMs % 7_000 > 3_000 && 502,
    "if a fifth of the requests fail": ({ chance }) => chance < 0.2 && 504,
    "if most requests fail": ({ chance }) => chance < 0.7 && 502,
    "under a rate limit without bursts": tokenBucket(0.9, 1, 503),
    "under such a limit with Retry-After": tokenBucket(0.5, 1, response(503, 2_000)),
  };
  for (const [name, model] of Object.entries(cases)) {
    test(name, options, async () => {
      const world = await start(model);
      await trickle(world, 30);
      await world.append("orders/b", ...range(30));
      await world.pass(24 * hourMs);
      assert.deepEqual([world.delivered.length, await dead(world)], [60, []]);
    });
  }

  for (const [status, hours] of [
    [502, isLong ? 6 : 1],
    [503, 1],
    [522, 1],
    [429, 1],
  ] as const) {
    test(`a minute after ${hours} h of ${status}, with few requests and a new sender`, options, async () => {
      const world = await start(({ atMs }) => atMs < hours * hourMs && status);
      await world.append("orders/a", ...range(100));
      await world.pass(30_000);
      assert.ok(world.requests.length < 80, `${world.requests.length} requests`);
      assert.equal(world.status("s").state, "BACKING_OFF");
      await world.takeOver();
      await world.pass(hours * hourMs + 40_000);
      assert.deepEqual([world.delivered.length, await dead(world)], [100, []]);
    });
  }
});

describe("bad records become dead letters while others succeed", () => {
  const count = isLong ? 200 : 60;
  const cases: readonly [name: string, Model, values: string[], seconds: number, Partial<SubscriptionSettings>?][] = [
    ["one", badRecords(), ["bad"], 15],
    ["with Retry-After", badRecords(response(503, 1_000)), ["bad"], 30],
    ["20 at the head", badRecords(502), [...range(20, "bad"), ...range(100)], 30],
    [
      "5 at the head, with a concurrency of 1",
      badRecords(),
      [...range(5, "bad"), ...range(50)],
      30,
      { concurrency: 1 },
    ],
    ["every fourth", badRecords(), range(count).map((value, at) => (at % 4 ? value : `bad${at}`)), count],
    ["in a batch", badRecords(), [...range(5), "bad", "last"], 60, { batch: 10, deliveriesMax: 2 }],
    ["in one of two ordered streams", badRecords(), ["1", "bad", "2"], 10, { ordersStream: true }],
    ["under overload", (request) => badRecords()(request) || slots(3, 503)(request), ["bad", ...range(100)], 90],
  ];
  for (const [name, model, values, seconds, settings] of cases) {
    test(name, options, async () => {
      const world = await start(model, settings);
      await world.append("orders/a", ...values);
      await trickle(world, seconds, "orders/b");
      const bad = values.filter((value) => value.includes("bad")).sort();
      assert.deepEqual([await dead(world), world.status("s").lag], [bad, 0]);
    });
  }
});

describe("a bad record", () => {
  test("with Retry-After stops pausing another stream's backlog, and is charged", options, async () => {
    const world = await start(badRecords(response(503, 30_000)), { concurrency: 2 });
    const { reply } = world;
    world.reply = (request) =>
      request.values[0] === "bad" ? reply(request) : new Promise((end) => world.clock.after(2_000, () => end(200)));
    await world.append("orders/b", ...range(300));
    await world.append("orders/a", "bad");
    await world.pass(240_000);
    assert.deepEqual(await dead(world), ["bad"]);
    assert.ok(world.delivered.length > 80, `${world.delivered.length} records`);
  });

  test("in a run of 100 holds up the good ones for at most a second", options, async () => {
    const world = await start(badRecords());
    await world.append("orders/a", ...range(100, "bad"), ...range(10));
    await world.pass(100_000);
    assert.equal(world.delivered.length, 10);
  });

  const count = 300;
  for (const every of isLong ? [2, count] : [count]) {
    test(`among every ${every} is charged while the backlog lasts`, options, async () => {
      const world = await start(badRecords());
      await world.append("orders/a", ...range(count).map((value, at) => (at % every ? value : `bad${at}`)));
      await world.pass(120_000);
      assert.equal(world.delivered.length, count - count / every);
      assert.notDeepEqual(await dead(world), []);
    });
  }

  test("that was charged once uses up its deliveries without further successes", options, async () => {
    const world = await start(badRecords(), { deliveriesMax: 5 });
    await world.append("orders/a", "bad");
    await trickle(world, 8);
    await world.pass(120_000);
    assert.deepEqual([await dead(world), world.status("s").state], [["bad"], "ACTIVE"]);
  });

  test("that is left alone is an outage, which polls nothing and holds up no new record", options, async () => {
    const world = await start(badRecords());
    await world.append("orders/a", "bad");
    await world.pass(hourMs);
    assert.deepEqual([world.status("s").state, await dead(world)], ["BACKING_OFF", []]);
    assert.ok(world.lookups < 300, `${world.lookups} rounds`);
    await trickle(world, 1);
    assert.deepEqual(world.delivered, ["new0"]);
  });

  test("holds up no other key behind a full group of its own", options, async () => {
    const world = await start(badRecords());
    await world.append("orders/a", "a:bad", ...range(1_500, "a:"), "b:0");
    await world.pass(5_000);
    assert.deepEqual(world.delivered, ["b:0"]);
  });

  test("is never charged for a 429", options, async () => {
    const world = await start(badRecords(429), { countUnavailable: true });
    await world.append("orders/a", "bad");
    await trickle(world, 20);
    assert.deepEqual([world.delivered.length, await dead(world)], [20, []]);
  });

  test("stops a single ordered stream, until every 503 counts", options, async () => {
    const world = await start(badRecords(), { ordersStream: true, batch: 5, deliveriesMax: 2 });
    await world.append("orders/a", "1", "bad", "2");
    await world.pass(hourMs);
    assert.deepEqual([world.delivered, await dead(world)], [["1"], []]);
    await world.set("s", { countUnavailable: true });
    await world.pass(1_000);
    await world.takeOver();
    await world.pass(10_000);
    assert.deepEqual([world.delivered, await dead(world)], [["1", "2"], ["bad"]]);
  });
});
