import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Outbox } from "./outbox.ts";

/** Reads the next `count` groups of messages. */
async function take(outbox: Outbox<string>, count: number): Promise<(readonly string[])[]> {
  const sent: (readonly string[])[] = [];
  if (count === 0) return sent;
  for await (const messages of outbox) {
    sent.push(messages);
    if (sent.length === count) break;
  }
  return sent;
}

describe("an outbox", () => {
  test("sends small messages together, in order, before large ones", async () => {
    const outbox = new Outbox<string>(100_000, () => assert.fail("it overflows"));
    outbox.addLarge("batches 1", 40_000);
    outbox.add(["beat", "commit"]);
    outbox.addLarge("batches 2", 10_000);
    outbox.add(["following"]);
    assert.deepEqual(await take(outbox, 3), [["beat", "commit", "following"], ["batches 1"], ["batches 2"]]);
  });

  test("combines large messages with others as far as they fit", async () => {
    const outbox = new Outbox<string>(100_000, () => assert.fail("it overflows"));
    outbox.add(["commit"]);
    for (const [message, bytes] of [
      ["a", 100],
      ["b", 16_284],
      ["c", 1],
      ["d", 9_000],
      ["e", 9_000],
    ] as const) {
      outbox.addLarge(message, bytes);
    }
    assert.deepEqual(await take(outbox, 3), [["commit", "a", "b"], ["c", "d"], ["e"]]);
  });

  test("wakes a waiting consumer, and ends permanently", async () => {
    const outbox = new Outbox<string>(100, () => {});
    const sent = take(outbox, 2);
    outbox.add(["a"]);
    await Promise.resolve();
    outbox.end();
    assert.deepEqual(await sent, [["a"]]);
    outbox.add(["b"]);
    assert.deepEqual(await take(outbox, 1), []);
  });

  test("reports an overflow when too many bytes of large messages are queued", async () => {
    let overflows = 0;
    const outbox = new Outbox<string>(40_000, () => {
      overflows += 1;
    });
    outbox.addLarge("a", 20_000);
    outbox.addLarge("b", 20_000);
    assert.equal(overflows, 0);
    await take(outbox, 1);
    outbox.addLarge("c", 20_001);
    assert.equal(overflows, 1);
  });

  test("drops messages after its end, even if the consumer never iterates again", async () => {
    let overflows = 0;
    const outbox = new Outbox<string>(100, () => {
      overflows += 1;
      outbox.end();
    });
    for (let i = 0; i < 10; i++) outbox.addLarge("batches", 60);
    outbox.add(["beat"]);
    assert.equal(overflows, 1);
    assert.deepEqual(await take(outbox, 1), []);
  });
});
