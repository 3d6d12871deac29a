import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { EventLoopTurns, freeTurns, turnMaxBytes } from "./event-loop-turns.ts";

const nextTurn = () => new Promise((resolve) => setImmediate(resolve));

/** Begins `count` responses at once, and returns how many have begun after each turn of the event loop. */
async function begunAfterEachTurn(turns: EventLoopTurns, count: number, bytes: number): Promise<number[]> {
  let begun = 0;
  const begin = async () => {
    await turns.take(bytes);
    begun++;
  };
  for (let at = 0; at < count; at++) void begin();
  const after: number[] = [];
  while (begun < count) {
    await nextTurn();
    after.push(begun);
  }
  return after;
}

test("large batches get a turn of the event loop each, with free turns in between", async () => {
  const turns = new EventLoopTurns(new ManualClock());
  const after = await begunAfterEachTurn(turns, 50, turnMaxBytes);
  for (const [at, begun] of after.entries()) {
    assert.ok(begun <= 2 + at / freeTurns, `${begun} began within ${at + 1} turns`);
  }
});

test("small batches share a turn", async () => {
  const turns = new EventLoopTurns(new ManualClock());
  const after = await begunAfterEachTurn(turns, 1000, 100);
  assert.ok(after.length > freeTurns && after.length < 10 * freeTurns, `${after.length} turns for 1000 batches`);
});

test("a light turn needs no free turns", async () => {
  const turns = new EventLoopTurns(new ManualClock());
  void turns.take(8 << 10);
  await nextTurn();
  // Each batch costs at least 1 KiB, so these fit only into a new budget.
  for (let at = 0; at < turnMaxBytes >> 10; at++) assert.equal(turns.take(0), undefined);
});

test("a client doesn't wait for the whole queue of another one", async () => {
  const turns = new EventLoopTurns(new ManualClock());
  let order = "";
  const begin = async (client: string) => {
    await turns.take(turnMaxBytes, client);
    order += client;
  };
  await Promise.all([..."aaaaab"].map(begin));
  assert.equal(order, "aabaaa");
});
