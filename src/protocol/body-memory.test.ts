import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { stalledCall } from "../../test/support/stalled-call.ts";
import { BodyMemory } from "./body-memory.ts";

const mebibyte = 1 << 20;

function newMemory() {
  const clock = new ManualClock();
  const memory = new BodyMemory(64 * mebibyte, clock);
  /** Returns the calls whose bodies were accepted. */
  const upload = (clients: readonly string[], bytes = 4 * mebibyte) =>
    clients.flatMap((client) => {
      const call = stalledCall(client);
      try {
        memory.of(call).reserve(bytes);
        return [call];
      } catch (error) {
        assert.match(String(error), /request_bodies_max_bytes/);
        return [];
      }
    });
  return { clock, memory, upload };
}

const countOpen = (calls: readonly { ended: unknown }[]) => calls.filter(({ ended }) => ended === undefined).length;
const users = Array.from({ length: 68 }, (_, at) => `user ${at}`);

test("one client gets three quarters, and its small bodies still pass", () => {
  const { upload } = newMemory();
  const large = upload(Array(100).fill("greedy"));
  assert.deepEqual([upload(["greedy"], 1_000).length, countOpen(large)], [1, 12]);
});

test("a budget that has shrunk accepts fewer bodies", () => {
  const { memory, upload } = newMemory();
  memory.shrink(32 * mebibyte);
  assert.equal(upload(users).length, 7);
});

test("a client that holds more gives way until both have about the same", () => {
  const { upload } = newMemory();
  const both = ["first", "second"].map((client) => upload(Array(100).fill(client)));
  assert.deepEqual(both.map(countOpen), [7, 6]);
});

test("among equal clients, only stalled bodies give way", async () => {
  const { clock, upload } = newMemory();
  const slow = upload(users);
  assert.deepEqual([slow.length, upload(["late"]).length, countOpen(slow)], [14, 0, 14]);
  await clock.pass(2_000);
  assert.deepEqual([upload(["late"]).length, countOpen(slow)], [1, 13]);
});

test("the large bodies of many clients leave room for smaller ones", () => {
  const { upload } = newMemory();
  upload(users);
  assert.equal(upload(users.toReversed(), mebibyte).length, 7);
});

test("a greedy client doesn't displace another one's paused body", async () => {
  const { clock, upload } = newMemory();
  const paused = upload(["modest"]);
  await clock.pass(30_000);
  upload(Array(100).fill("greedy"));
  assert.equal(countOpen(paused), 1);
});

test("an append counts until it has settled, even if its call has ended", async () => {
  const { memory, upload } = newMemory();
  const [call] = upload(["a"]);
  const outcome = Promise.resolve();
  call?.body?.keepUntil(outcome);
  call?.body?.close();
  assert.equal(memory.bytes, 4 * mebibyte);
  await outcome;
  assert.equal(memory.bytes, 0);
});

test("only a few calls of a client get a growing window", () => {
  const { memory } = newMemory();
  const bodies = ["a", "a", "a", "b"].map((client) => memory.streamed(stalledCall(client)).unread);
  assert.deepEqual(
    bodies.map((body) => body.widen()),
    [true, true, false, true],
  );
  bodies[0]?.close();
  assert.equal(bodies[2]?.widen(), true);
});

test("a client converts one body at a time, within the memory that other clients leave", async () => {
  const { memory, upload } = newMemory();
  const bodies = upload(["a", "a"]).map((call) => memory.of(call));
  const convert = async (hold: (bytes: number) => void) => {
    hold(54 * mebibyte);
    await undefined;
    return memory.bytes / mebibyte;
  };
  assert.deepEqual(await Promise.all(bodies.map((body) => body.converting(convert))), [62, 62]);
  upload(["b"]);
  for (const body of bodies) await assert.rejects(body.converting(convert), /request_bodies_max_bytes/);
  assert.equal(memory.bytes, 12 * mebibyte);
});
