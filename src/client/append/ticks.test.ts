import assert from "node:assert/strict";
import { test } from "node:test";
import { Ticks } from "./ticks.ts";

test("the tick grows with the busy answers, and shrinks when they have gone", () => {
  const ticks = new Ticks();
  const lengthWith = (count: number, atMs: number) => {
    const answers = Array.from({ length: count }, () => ({}));
    for (const answer of [...answers, ...answers]) ticks.note(answer, atMs);
    return ticks.lengthMs;
  };
  const lengths = [lengthWith(8, 0), lengthWith(20, 200), lengthWith(90, 400), lengthWith(1, 600), lengthWith(1, 800)];
  assert.deepEqual(lengths, [0, 24, 50, 50, 0]);
});

test("a slow node lengthens the tick of a single answer", () => {
  const ticks = new Ticks();
  for (let appends = 0; appends < 20; appends++) ticks.noteRoundTrip(80);
  assert.equal(ticks.lengthMs, 50);
});

test("the tokens of a single answer wait for no timer", async () => {
  const ticks = new Ticks();
  let hasWaited = false;
  setTimeout(() => {
    hasWaited = true;
  });
  for (let tokens = 0; tokens < 3; tokens++) await ticks.next(ticks);
  assert.equal(hasWaited, false);
});
