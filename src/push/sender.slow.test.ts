import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { encodeMetaChange } from "../catalogue/change.ts";
import { BatchKind } from "../model/batch.ts";
import { TailraceError } from "../model/errors.ts";
import { builtInSettings } from "../model/stream-settings.ts";
import { withSecret } from "./changes.ts";
import { subscriptionOpenMax } from "./dispatcher.ts";
import { keysOf, type Reply, refused, World } from "./testdata/world.ts";

const hourMs = 3_600_000;
const range = (count: number, prefix = "") => Array.from({ length: count }, (_, at) => `${prefix}${at}`);
const sorted = (values: readonly string[]) => [...values].sort();
const sent = ({ requests }: World) => requests.map(({ values }) => values.join());

/** Replies that the test gives by hand, by the first value of the request. */
function heldReplies(world: World): (value: string, reply?: Reply) => Promise<void> {
  const waiting = new Map<string | undefined, (reply: Reply) => void>();
  world.reply = ({ values }) => new Promise((resolve) => waiting.set(values[0], resolve));
  return (value, reply = 200) => {
    assert.ok(waiting.has(value), `${value} is in flight`);
    waiting.get(value)?.(reply);
    return world.pass(0);
  };
}

/** Lets the leases of the requests in flight expire twice, because their senders are replaced. */
async function loseTwoSenders(world: World): Promise<void> {
  await world.takeOver();
  await world.pass(35_000);
  await world.takeOver();
}

/** Appends a record, and keeps the commit of its lease back until the returned function is called. */
async function holdLease(world: World, value: string): Promise<() => Promise<void>> {
  await world.change("s", { pauseReason: "asked" });
  await world.append("orders/a", value);
  const { confirm } = world.owners;
  world.owners.confirm = async () => {
    world.owners.confirm = confirm;
    world.folder.hold = true;
  };
  await world.change("s", { pauseReason: "" });
  assert.ok(world.folder.hold, "a round has begun");
  return () => {
    world.folder.release();
    return world.pass(0);
  };
}

describe("a subscription", () => {
  test("can't replace the node's headers with those that an earlier release has stored", async () => {
    const world = await World.start();
    const names = ["Tailrace-Deliveries", "User-Agent", "X-Key"];
    await world.set("s", { headers: names.map((name) => ({ name, value: "mine" })) });
    await world.append("orders/a", "1");
    const replaced = Object.entries(world.requests[0]?.post.headers ?? {}).filter(([, value]) => value === "mine");
    assert.deepEqual(replaced, [["x-key", "mine"]]);
  });

  test("keeps its owner when another caller restores its URL after the loss of the push key", async () => {
    const world = await World.start();
    await world.set("s");
    await world.change("s", { owner: { name: "cert:partner", roles: [], isAdministrator: false } });
    await world.takeOver({}, keysOf(2));
    await world.set("s", { url: "https://example.com/" });
    assert.equal(world.sender.find("s")?.owner.name, "cert:partner");
  });

  test("delivers the streams under its prefix once, also those that are created later", async () => {
    const world = await World.start();
    await world.append("orders/a", "1", "2");
    await world.append("other", "x");
    await world.set("s");
    await world.append("orders/b", "3");
    await world.append("orders/a", "4");
    assert.deepEqual(sent(world), ["1", "2", "3", "4"]);
    assert.deepEqual([world.status("s").state, world.status("s").lag], ["ACTIVE", 0]);
  });

  test("leaves out earlier records, and stores no group for a stream that has only those", async () => {
    const world = await World.start();
    await world.append("orders/old", "1");
    const lastMicros = await world.append("orders/a", "2");
    await world.set("s", { fromMicros: lastMicros + 1 });
    await world.append("orders/a", "3");
    assert.deepEqual(sent(world), ["3"]);
    assert.deepEqual(
      (await world.groups()).map(({ stream }) => stream),
      ["orders/a"],
    );
  });

  test("touches no stream while nothing happens", async () => {
    const world = await World.start();
    await world.set("s");
    await world.append("orders/a", "1");
    const before = [world.lookups, world.log.highWatermark];
    await world.pass(hourMs);
    await world.takeOver();
    await world.pass(hourMs);
    assert.deepEqual([world.lookups, world.log.highWatermark], before);
  });

  test("keeps exactly its concurrency in flight, and serves its streams round robin", async () => {
    const world = await World.start();
    await world.append("orders/a", ...range(50, "a"));
    await world.append("orders/b", ...range(50, "b"));
    world.reply = () => new Promise((resolve) => world.clock.after(10, () => resolve(200)));
    await world.set("s", { concurrency: 3 });
    await world.pass(100);
    const ofB = world.delivered.filter((value) => value.startsWith("b")).length;
    assert.ok(world.delivered.length === 30 && ofB >= 10 && ofB <= 20, world.delivered.join());
    await world.pass(1_000);
    assert.deepEqual([world.delivered.length, world.mostInFlight], [100, 3]);
  });

  test("sends a key's next record only after the previous one has succeeded", async () => {
    const world = await World.start();
    const reply = heldReplies(world);
    await world.set("s");
    await world.append("orders/a", "a:1", "a:2", "b:1");
    await reply("a:1", 500);
    await reply("b:1");
    await world.pass(5_000);
    await reply("a:1");
    assert.deepEqual(sent(world), ["a:1", "b:1", "a:1", "a:2"]);
  });

  test("serves other keys behind thousands of records of a failing key", async () => {
    const world = await World.start();
    world.reply = ({ values }) => (values[0] === "a:0" ? 500 : 200);
    await world.append("orders/a", ...range(2_500, "a:"), "b:0");
    await world.set("s");
    assert.deepEqual([world.delivered, world.status("s").lag], [["b:0"], 2_500]);
  });

  test("with order by stream sends consecutive batches, one at a time", async () => {
    const world = await World.start();
    const reply = heldReplies(world);
    await world.set("s", { ordersStream: true, batch: 2 });
    await world.append("orders/a", "a:1", "a:2", "3");
    await reply("a:1", 500);
    await world.append("orders/a", "4", "5");
    await world.pass(5_000);
    await reply("a:1");
    await reply("3");
    assert.deepEqual(sent(world), ["a:1,a:2", "a:1,a:2", "3,4", "5"]);
    assert.equal(world.mostInFlight, 1);
  });

  test("with order by stream lets no record whose leases have expired overtake one that has failed", async () => {
    const world = await World.start();
    heldReplies(world);
    await world.set("s", { ordersStream: true, batch: 3 });
    await world.append("orders/a", "a:1", "a:2", "a:3");
    await loseTwoSenders(world);
    const replies = [500];
    world.reply = () => replies.shift() ?? 200;
    await world.pass(hourMs);
    assert.deepEqual(sent(world), ["a:1,a:2,a:3", "a:1,a:2,a:3", "a:1", "a:1", "a:2", "a:3"]);
  });

  test("signs with the previous secret too, for a day after a rotation", async () => {
    const world = await World.start();
    await world.set("s");
    const [known, { access, clusterId }] = [world.sender.find("s"), world.context];
    assert.ok(known && access);
    const freshSecret = new Uint8Array(32).fill(1);
    const context = { keys: access.keys, clusterId, nowMicros: world.clock.nowMicros(), freshSecret };
    await world.change("s", withSecret(known, freshSecret, context));
    await world.pass(24 * hourMs - 1_000);
    await world.append("orders/a", "1");
    await world.pass(1_000);
    await world.append("orders/a", "2");
    assert.deepEqual(
      world.requests.map(({ post }) => post.headers["webhook-signature"]?.split(" ").length),
      [2, 1],
    );
  });

  test("shows its lag while it is paused, and then catches up", async () => {
    const world = await World.start();
    await world.set("s");
    await world.change("s", { pauseReason: "asked" });
    await world.append("orders/a", "1", "2");
    assert.deepEqual([sent(world), world.status("s").state, world.status("s").lag], [[], "PAUSED", 2]);
    await world.change("s", { pauseReason: "" }, true);
    assert.deepEqual(sent(world), ["1", "2"]);
  });

  test("counts the records that are deleted with their stream or trimmed", async () => {
    const world = await World.start();
    await world.set("s");
    await world.change("s", { pauseReason: "asked" });
    await world.append("orders/a", "1", "2");
    await world.append("orders/b", "3", "4");
    await world.streams.delete("orders/a");
    await world.streams.get("orders/b").trim(1);
    await world.change("s", { pauseReason: "" });
    await world.sender.save();
    await world.takeOver();
    assert.deepEqual([sent(world), world.status("s").deleted], [["4"], 3n]);
  });

  const missed = (world: World) => [world.status("s").deleted, world.status("s").uncountedLosses];

  for (const hindrance of ["paused", "denied", "unreachable"]) {
    test(`${hindrance}: counts once the records of a stream that is deleted while no node sends`, async () => {
      const world = await World.start();
      await world.set("s");
      await world.append("orders/a", "sent");
      if (hindrance === "paused") await world.change("s", { pauseReason: "asked" });
      if (hindrance === "denied") world.denied.push("orders/*");
      world.reply = () => refused;
      await world.append("orders/a", "1");
      await world.append("orders/a", "2", "3");
      await world.pass(2_000);
      world.sender.stop();
      await world.streams.delete("orders/a");
      for (const sender of ["next", "later"]) {
        // Without the feature "push", a deletion has no extent, like that of an older node.
        await world.takeOver();
        assert.deepEqual([missed(world), await world.groups()], [[3n, 1], []], sender);
      }
    });
  }

  test("reports no loss for the draft of a fork that is abandoned while no node sends", async () => {
    const world = await World.start();
    await world.streams.meta.append({ kind: "featureUsed", feature: "push" });
    await world.set("s");
    world.sender.stop();
    const copied = { startOffset: 0, endOffset: 0, partialBytes: 0, isAtEnd: true };
    const fork = { ...copied, ancestors: ["a"], sourceId: 1, isDraft: true };
    const id = await world.streams.forks.begin({ name: "orders/draft", settings: builtInSettings, fork });
    await world.streams.forks.end({ name: "orders/draft", id, isComplete: false });
    await world.takeOver();
    assert.deepEqual(missed(world), [0n, 0]);
  });

  test("counts once the records that come and go while no node sends", async () => {
    const world = await World.start();
    await world.streams.meta.append({ kind: "featureUsed", feature: "push" });
    await world.append("orders/earlier", "not missed");
    await world.streams.delete("orders/earlier");
    await world.set("s");
    for (const name of ["orders/done", "orders/begun"]) await world.append(name, "sent");
    await world.pass(1_000);
    world.sender.stop();
    world.folder.nowMicros = world.clock.nowMicros();
    const unseen = Array.from({ length: 120 }, (_, at) => `orders/${at}`);
    for (const name of ["orders/begun", "orders/trimmed", "other", ...unseen]) await world.append(name, "1", "2");
    for (const name of ["orders/begun", "other", ...unseen, "orders/done"]) await world.streams.delete(name);
    await world.streams.get("orders/trimmed").trim(1);
    for (const sender of ["next", "later"]) {
      await world.takeOver();
      assert.deepEqual([...missed(world), (await world.groups()).length], [243n, 0, 1], sender);
    }
  });

  for (const action of ["deleted", "trimmed"]) {
    test(`reports once that its first records in an older stream were ${action} unseen`, async () => {
      const world = await World.start();
      await world.streams.meta.append({ kind: "featureUsed", feature: "push" });
      const remove = (name: string) => {
        const stream = world.streams.get(name);
        return action === "deleted" ? world.streams.delete(name) : stream.trim(stream.highWatermark);
      };
      await world.append("orders/seen", "old");
      await world.set("s", { fromMicros: (await world.append("orders/unseen", "old")) + 1 });
      await remove("orders/seen");
      await world.sender.save();
      await world.append("orders/seen", "sent");
      await world.sender.save();
      assert.deepEqual(missed(world), [0n, 0]);
      world.sender.stop();
      await world.append("orders/unseen", "1");
      await remove("orders/unseen");
      for (const sender of ["next", "later"]) {
        await world.takeOver();
        await world.sender.save();
        assert.deepEqual(missed(world), [0n, 1], sender);
      }
    });
  }

  test("reports once that the catalogue was trimmed past deletions that no sender has read", async () => {
    const world = await World.start();
    await world.streams.meta.append({ kind: "featureUsed", feature: "push" });
    await world.set("s");
    const meta = world.streams.get("_meta").log.replica ?? assert.fail();
    const trimCatalogue = async (meanwhile?: () => Promise<void>) => {
      const payload = encodeMetaChange({ kind: "placed", placements: [] });
      await meta.append({ kind: BatchKind.records, recordCount: 1, payload });
      const { index } = await meta.append({ kind: BatchKind.records, recordCount: 1, payload, startsSegment: true });
      await meanwhile?.();
      await meta.truncatePrefix(index - 1);
    };
    await trimCatalogue(() => world.sender.save());
    await world.takeOver();
    assert.deepEqual(missed(world), [0n, 0]);
    world.sender.stop();
    await world.append("orders/a", "1");
    await world.streams.delete("orders/a");
    await trimCatalogue();
    for (const sender of ["next", "later"]) {
      await world.takeOver();
      assert.deepEqual(missed(world), [0n, 1], sender);
    }
  });

  test("replays from a time with new ids, and leaves no group behind", async () => {
    const world = await World.start();
    await world.set("s");
    await world.append("orders/a", "1");
    const fromMicros = await world.append("orders/a", "2");
    await world.change("s", { generation: 1, fromMicros });
    assert.deepEqual(sent(world), ["1", "2", "2"]);
    assert.equal(new Set(world.requests.map(({ id }) => id)).size, 3);
    assert.equal((await world.groups()).length, 1);
    await world.change("s", undefined);
    assert.deepEqual(await world.groups(), []);
  });
});

describe("a record that fails", () => {
  test("backs off from 5 s to an hour, and is dead after 30 deliveries in about 20 hours", async () => {
    const world = await World.start();
    await world.streams.getForAppend("dead");
    world.reply = () => 500;
    await world.set("s", { deadLetterStream: "dead" });
    await world.append("orders/a", "1");
    const { state, retrying, lastError, nextAttempt } = world.status("s");
    assert.deepEqual([state, retrying, lastError?.message], ["RETRYING", 1, "the endpoint answered 500"]);
    assert.equal(Number(nextAttempt?.seconds), 15);
    await world.pass(21 * hourMs);
    const gaps = world.requests.slice(1).map(({ atMs }, at) => (atMs - (world.requests[at]?.atMs ?? 0)) / 1000);
    assert.deepEqual(gaps, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, ...Array(19).fill(3600)]);
    assert.equal(new Set(world.requests.map(({ id }) => id)).size, 1);
    const headers = [
      "tailrace-stream=orders/a",
      "tailrace-offset=0",
      "tailrace-subscription=s",
      "tailrace-deliveries=30",
      "tailrace-error=the endpoint answered 500",
    ];
    assert.deepEqual(await world.records("dead"), [{ value: "1", headers }]);
    assert.deepEqual([world.status("s").state, world.status("s").lag], ["ACTIVE", 0]);
  });

  for (const reply of [500, 400, 302, "hang"] as const) {
    test(`by ${reply} uses up its deliveries`, async () => {
      const world = await World.start();
      await world.streams.getForAppend("dead");
      world.reply = () => reply;
      await world.set("s", { deadLetterStream: "dead", deliveriesMax: 2 });
      await world.append("orders/a", "1");
      await world.pass(hourMs);
      assert.deepEqual([sent(world), (await world.records("dead")).length], [["1", "1"], 1]);
    });
  }

  test("waits as long as Retry-After says, up to an hour, unless a caller resumes", async () => {
    const world = await World.start();
    const delays = [60_000, 5 * hourMs, hourMs];
    world.reply = () => ({ kind: "response", status: 500, retryAfterMs: delays.shift() });
    await world.set("s");
    await world.append("orders/a", "1");
    await world.pass(hourMs + 61_000);
    await world.change("s", {}, true);
    const startMs = world.requests[0]?.atMs ?? 0;
    assert.deepEqual(
      world.requests.map(({ atMs }) => atMs - startMs),
      [0, 60_000, hourMs + 60_000, hourMs + 61_000],
    );
  });

  for (const ordersStream of [false, true]) {
    test(`is sent without its batch after two failures, in order by ${ordersStream ? "stream" : "key"}`, async () => {
      const world = await World.start();
      await world.streams.getForAppend("dead");
      world.reply = ({ values }) => (values.includes("bad") ? 500 : 200);
      await world.set("s", { batch: 10, ordersStream, deadLetterStream: "dead", deliveriesMax: 3 });
      await world.append("orders/a", "1", "bad", "2");
      await world.pass(hourMs);
      assert.deepEqual(sent(world), ["1,bad,2", "1,bad,2", "1", "bad", "2"]);
      assert.equal((await world.records("dead")).length, 1);
    });
  }

  test("has its last delivery alone, so that its batch doesn't become dead with it", async () => {
    const world = await World.start();
    await world.streams.getForAppend("dead");
    world.reply = ({ values }) => (values.includes("bad") ? 500 : 200);
    await world.set("s", { batch: 10, deadLetterStream: "dead", deliveriesMax: 2 });
    await world.append("orders/a", "1", "bad", "2");
    await world.pass(hourMs);
    assert.deepEqual([world.delivered, (await world.records("dead")).map(({ value }) => value)], [["1", "2"], ["bad"]]);
  });

  test("is replayed from the dead letters once for each request, and keeps its origin if it fails again", async () => {
    const world = await World.start();
    const { id: streamId } = await world.streams.getForAppend("dead");
    world.reply = () => 500;
    await world.set("s", { deadLetterStream: "dead", deliveriesMax: 1 });
    await world.append("orders/a", "1");
    await world.change("s", { replayed: { streamId, endOffset: 1 } });
    await world.pass(hourMs);
    const [first, second] = await world.records("dead");
    assert.deepEqual([sent(world), second], [["1", "1"], first]);
    world.reply = () => 200;
    await world.takeOver();
    await world.change("s", { replayed: { streamId, endOffset: 2 } });
    assert.deepEqual(world.delivered, ["1"]);
  });

  test("stays in its group while the dead-letter stream is missing, which the status says", async () => {
    const world = await World.start();
    world.reply = () => 500;
    await world.set("s", { deadLetterStream: "dead", deliveriesMax: 1 });
    await world.append("orders/a", "1");
    assert.match(world.status("s").reason, /^Dead letters can't be moved.*"dead"/);
    assert.equal(Number(world.status("s").nextAttempt?.seconds), 40);
    await world.streams.getForAppend("dead");
    await world.pass(60_000);
    assert.deepEqual(
      [sent(world), (await world.records("dead")).length, world.status("s").state],
      [["1"], 1, "ACTIVE"],
    );
  });

  test("that can't be moved is reported by the next sender at once", async () => {
    const world = await World.start();
    world.reply = () => 500;
    await (await world.streams.getForAppend("dead")).append(new Uint8Array(0), { close: "done" });
    await world.set("s", { deadLetterStream: "dead", deliveriesMax: 1 });
    await world.append("orders/a", "1");
    world.sender.tick();
    await world.takeOver();
    assert.match(world.status("s").reason, /^Dead letters can't be moved.*closed/);
    await world.streams.delete("dead");
    await world.streams.getForAppend("dead");
    await world.pass(60_000);
    await world.sender.save();
    assert.deepEqual([world.status("s").state, world.sender.find("s")?.moveFailure], ["ACTIVE", ""]);
  });

  test("that can't be moved is still reported after another one was moved", async () => {
    const world = await World.start();
    world.reply = () => 500;
    await world.set("s", { deadLetterStream: "dead", deliveriesMax: 1 });
    await world.append("orders/a", "1");
    await world.streams.getForAppend("dead");
    await world.append("orders/b", "2");
    assert.deepEqual([(await world.records("dead")).length, world.status("s").state], [1, "BLOCKED"]);
  });
});

test("dead letters may pass through other subscriptions, but not in a cycle", async () => {
  const world = await World.start();
  await world.set("a", { streams: "a/*", deadLetterStream: "b/dead" });
  await world.set("b", { streams: "b/*", deadLetterStream: "c/dead" });
  const closing = { streams: "c/*", deadLetterStream: "a/dead" };
  await assert.rejects(world.set("c", closing), /"a\/dead" return to "c\/\*" through the subscriptions "a", "b",/);
  await assert.rejects(
    world.set("c", closing, (streams) => streams === "b/*"),
    /through the subscriptions \(hidden\), "b",/,
  );
  await world.set("c", { streams: "c/*", deadLetterStream: "dead" });
  await assert.rejects(
    world.set("b", { deadLetterStream: "a/dead" }),
    /return to "b\/\*" through the subscription "a",/,
  );
});

test("behind a slow link, a subscription sends fewer requests at once, and more again when it is fast", async () => {
  const world = await World.start();
  await world.streams.getForAppend("dead");
  // The requests in flight share a link that carries one of them in 800 ms.
  world.reply = async () => {
    await new Promise<void>((resolve) => world.clock.after(100, resolve));
    const takesMs = world.inFlight * 800;
    await new Promise<void>((resolve) => world.clock.after(Math.min(takesMs, 5_000) - 100, resolve));
    return takesMs < 5_000 ? 200 : { kind: "unanswered", why: "the timeout passed" };
  };
  await world.set("s", { timeoutMs: 5_000, deadLetterStream: "dead", deliveriesMax: 3 });
  await world.append("orders/a", ...range(16));
  await world.pass(60_000);
  assert.equal(world.delivered.length, 16);
  world.mostInFlight = 0;
  world.reply = () => new Promise((resolve) => world.clock.after(10, () => resolve(200)));
  await world.append("orders/a", ...range(50));
  await world.pass(1_000);
  assert.equal(world.mostInFlight, 16);
});

describe("an outage", () => {
  test("of an hour with refused connections costs no record a delivery, and is probed by one record after another", async () => {
    const world = await World.start();
    await world.streams.getForAppend("dead");
    world.reply = () => refused;
    await world.set("s", { deadLetterStream: "dead", deliveriesMax: 1, batch: 5 });
    await world.append("orders/a", ...range(20, "a"));
    await world.append("orders/b", ...range(20, "b"));
    const before = world.requests.length;
    await world.pass(hourMs);
    assert.deepEqual(sent(world).slice(before), ["a0", "b0", "a1", "b1", "a2", "b2", "a3", "b3", "a4"]);
    assert.deepEqual([world.status("s").state, world.status("s").lag], ["BACKING_OFF", 40]);
    world.reply = () => 200;
    await world.pass(hourMs);
    assert.deepEqual(sorted(world.delivered), sorted([...range(20, "a"), ...range(20, "b")]));
    assert.deepEqual(new Set(world.requests.map(({ post }) => post.headers["tailrace-deliveries"])), new Set("1"));
    assert.deepEqual(await world.records("dead"), []);
  });

  test("that one record causes doesn't stop the others", async () => {
    const world = await World.start();
    world.reply = ({ values }) => (values[0] === "bad" ? 503 : 200);
    await world.set("s", { concurrency: 1 });
    await world.append("orders/a", "bad", "1", "2");
    await world.pass(60_000);
    assert.deepEqual(world.delivered, ["1", "2"]);
  });

  test("that one record causes doesn't stop the others, even if its leases have expired", async () => {
    const world = await World.start();
    heldReplies(world);
    await world.set("s");
    await world.append("orders/a", "bad");
    await loseTwoSenders(world);
    world.reply = ({ values }) => (values[0] === "bad" ? 503 : 200);
    await world.pass(35_000);
    await world.append("orders/a", "1", "2");
    await world.pass(60_000);
    assert.deepEqual(world.delivered, ["1", "2"]);
  });

  for (const status of [410, 503]) {
    test(`of the previous URL, which answers ${status} late, doesn't stop the new one`, async () => {
      const world = await World.start();
      const reply = heldReplies(world);
      await world.set("s");
      await world.append("orders/a", "1");
      await world.set("s", { url: "https://example.com/new" });
      world.reply = () => 200;
      await reply("1", status);
      assert.deepEqual([world.delivered, world.status("s").state], [["1"], "ACTIVE"]);
    });
  }

  test("with 410 pauses the subscription, also for the next sender", async () => {
    const world = await World.start();
    world.reply = () => 410;
    await world.set("s");
    await world.append("orders/a", "1");
    world.sender.tick();
    await world.pass(0);
    await world.takeOver();
    await world.pass(hourMs);
    const { state, lag, lastError } = world.status("s");
    assert.deepEqual([sent(world), state, lag, lastError?.status], [["1"], "PAUSED", 1, 410]);
  });
});

describe("the sender", () => {
  test("sends no request until its lease is committed", async () => {
    const world = await World.start();
    await world.set("s");
    const commit = await holdLease(world, "1");
    assert.deepEqual(sent(world), []);
    await commit();
    assert.deepEqual(sent(world), ["1"]);
  });

  test("sends nothing if the owner loses its permission while the lease is committed", async () => {
    const world = await World.start();
    await world.set("s");
    const commit = await holdLease(world, "1");
    world.denied.push("orders/*");
    await commit();
    assert.deepEqual([sent(world), world.status("s").lag], [[], 1]);
  });

  test("sends nothing if it is deposed while the lease is committed", async () => {
    const world = await World.start();
    let isLeader = true;
    await world.takeOver({ maySend: () => isLeader });
    await world.set("s");
    const commit = await holdLease(world, "1");
    isLeader = false;
    await commit();
    assert.deepEqual(sent(world), []);
  });

  test("sends nothing while the owner may not append to the dead-letter stream", async () => {
    const world = await World.start();
    await world.set("s", { deadLetterStream: "dead" });
    world.denied.push("dead");
    await world.append("orders/a", "1");
    assert.deepEqual([sent(world), world.status("s").state], [[], "BLOCKED"]);
  });

  test("ends a request before its lease, for which the next sender waits", async () => {
    const world = await World.start();
    heldReplies(world);
    await world.set("s", { timeoutMs: 2_000 });
    await world.append("orders/a", "a:1", "a:2");
    const [first] = world.requests;
    await world.takeOver();
    world.reply = () => 200;
    await world.pass(10_000);
    assert.deepEqual(sent(world), ["a:1", "a:1", "a:2"]);
    assert.equal(world.requests[1]?.id, first?.id);
    assert.ok((world.requests[1]?.atMs ?? 0) >= (first?.post.deadlineMs ?? Number.NaN) + 5_000);
  });

  for (const pauseMs of [4_500, 5_500]) {
    test(`ends its request within a lease after a pause of ${pauseMs} ms, and counts one delivery`, async () => {
      const world = await World.start();
      heldReplies(world);
      await world.set("s", { timeoutMs: 1_000 });
      const commit = await holdLease(world, "1");
      world.clock.take(pauseMs);
      await commit();
      const [{ post } = assert.fail("no request")] = world.requests;
      const leaseEndMs = (await world.groups())[0]?.open[0]?.dueMs ?? assert.fail("no lease");
      assert.deepEqual([sent(world), post.headers["tailrace-deliveries"]], [["1"], "1"]);
      assert.ok(post.deadlineMs <= leaseEndMs - 1_000, `request until ${post.deadlineMs}, lease until ${leaseEndMs}`);
    });
  }

  test("serves a healthy subscription at once while forty others hang", async () => {
    const world = await World.start();
    world.reply = ({ subscription }) => (subscription === "healthy" ? 200 : "hang");
    for (const name of range(40)) await world.set(name, { streams: `orders/${Number(name) % 2}`, concurrency: 256 });
    await world.set("healthy", { streams: "jobs" });
    await world.append("orders/0", ...range(300));
    await world.append("orders/1", ...range(300));
    await world.append("jobs", ...range(20));
    assert.equal(world.delivered.length, 20);
    assert.ok(world.mostInFlight <= 512 + 41, `${world.mostInFlight} requests`);
  });

  test("limits the open records of a subscription whose streams all fail, and delivers all later", async () => {
    const world = await World.start();
    world.reply = () => 500;
    await world.set("s", { batch: 1_000 });
    for (const name of range(14)) await world.append(`orders/${name}`, ...range(900));
    const open = (await world.groups()).reduce((sum, group) => sum + group.open.length, 0);
    assert.ok(open > subscriptionOpenMax / 2 && open <= subscriptionOpenMax, `${open} records are open`);
    world.reply = () => 200;
    await world.change("s", {}, true);
    assert.equal(world.delivered.length, 14 * 900);
  });

  test("keeps the position while the owner may not read, and continues when the policy changes", async () => {
    const world = await World.start();
    await world.set("s");
    world.denied.push("orders/a");
    await world.append("orders/a", "1");
    await world.append("orders/b", "2");
    await world.pass(hourMs);
    const { state, reason, lag } = world.status("s");
    assert.deepEqual([sent(world), state, lag], [["2"], "BLOCKED", 1]);
    assert.match(reason, /may not read orders\/a/);
    assert.notEqual(world.status("s").nextAttempt, undefined);
    world.denied.pop();
    world.owners.changes++;
    world.sender.tick();
    await world.pass(0);
    assert.deepEqual([sent(world), world.status("s").state], [["2", "1"], "ACTIVE"]);
  });

  test("stops while it can't confirm the policy", async () => {
    const world = await World.start();
    await world.set("s");
    const cutOff = new TailraceError("not_ready", { what: "Cannot send", why: "cut off", todo: "" });
    world.owners.confirm = () => Promise.reject(cutOff);
    await world.append("orders/a", "1");
    await world.pass(60_000);
    assert.deepEqual([sent(world), world.status("s").reason], [[], "Cannot send: cut off"]);
    world.owners.confirm = async () => {};
    await world.pass(30_000);
    assert.deepEqual(sent(world), ["1"]);
  });

  test("sends nothing for a subscription of another cluster", async () => {
    const world = await World.start();
    await world.set("s");
    await world.takeOver({ clusterId: "restored" });
    await world.append("orders/a", "1");
    assert.deepEqual([sent(world), world.status("s").state], [[], "PAUSED"]);
  });

  test("seals subscriptions with a new first key, and reports a key that it lacks", async () => {
    const world = await World.start();
    await world.set("s");
    await world.takeOver({}, keysOf(2));
    await world.append("orders/a", "1");
    assert.deepEqual([sent(world), world.status("s").state], [[], "BLOCKED"]);
    assert.match(world.status("s").reason, /^The sending node "n1" lacks the push key/);
    await world.takeOver({}, keysOf(2, 1));
    await world.takeOver({}, keysOf(2));
    await world.append("orders/a", "2");
    assert.deepEqual(sent(world), ["1", "2"]);
  });
});

describe("setting a subscription", () => {
  test("with another URL drops its headers", async () => {
    const world = await World.start();
    await world.set("s", { headers: [{ name: "Authorization", value: "Bearer x" }] });
    await world.set("s", { url: "https://example.com/", batch: 2 });
    await world.append("orders/a", "1");
    await world.set("s", { url: "https://example.com/other" });
    await world.append("orders/a", "2");
    assert.deepEqual(
      world.requests.map(({ post }) => post.headers["authorization"]),
      ["Bearer x", undefined],
    );
  });

  test("fails if the dead-letter stream is within its pattern, or belongs to another subscription", async () => {
    const world = await World.start();
    await assert.rejects(world.set("s", { deadLetterStream: "orders/dead" }), /its own dead letters/);
    await world.set("s", { deadLetterStream: "dead" });
    await assert.rejects(world.set("other", { deadLetterStream: "dead" }), /another subscription/);
    await world.set("other");
    await assert.rejects(world.set("other", { deadLetterStream: "dead" }), /another subscription/);
  });

  test("fails if too many subscriptions would cover one stream", async () => {
    const world = await World.start();
    for (const name of range(32)) await world.set(name, { streams: name === "0" ? "orders/a" : "orders/a*" });
    for (const streams of ["*", "orders/a"])
      await assert.rejects(world.set("s", { streams }), /subscriptions_of_stream_max/);
    await world.set("s", { streams: "orders/ab" });
  });
});
