import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { stalledCall } from "../../../test/support/stalled-call.ts";
import { ResponseMemory } from "./response-memory.ts";

const mebibyte = 1 << 20;

/** All sizes are in MiB. */
function newMemory(size: number) {
  const clock = new ManualClock();
  const memory = new ResponseMemory(size * mebibyte, clock);
  const reads: { client: string; size: number; hasBegun: boolean; call: ReturnType<typeof stalledCall> }[] = [];
  /** Begins or queues a read. */
  function read(client: string, size = 1) {
    const call = stalledCall(client, clock);
    const wait = memory.take(call, size * mebibyte);
    const entry = { client, size, call, hasBegun: wait === undefined };
    wait?.then(
      () => Object.assign(entry, { hasBegun: true }),
      () => {},
    );
    reads.push(entry);
    return { close: () => call.channel.destroy(), stall: () => void call.channel.write(new Uint8Array(mebibyte)) };
  }
  async function held(...clients: string[]): Promise<number[]> {
    await Promise.resolve();
    const open = reads.filter(({ hasBegun, call }) => hasBegun && !call.channel.isClosed);
    return clients.map((name) => open.reduce((sum, { client, size }) => sum + (client === name ? size : 0), 0));
  }
  return { clock, memory, read, held };
}

test("slow clients leave memory for others", async () => {
  const { memory, read, held } = newMemory(64);
  const slow = ["a", "b", "c"];
  const reads = slow.map((client) => Array.from({ length: 100 }, () => read(client)));
  assert.deepEqual(await held(...slow), [48, 12, 3]);
  const last = read("d");
  assert.equal(memory.bytes, 64 * mebibyte);
  last.close();
  // The memory that the first client releases is shared among all clients.
  for (const { close } of reads[0]?.slice(0, 40) ?? []) close();
  assert.deepEqual(await held(...slow), [18, 20, 20]);
  for (const { close } of reads.flat()) close();
  assert.equal(memory.bytes, 0);
});

test("waiting clients are served round robin", async () => {
  const { read, held } = newMemory(2);
  const full = [read("a"), read("b")];
  const [first] = Array.from({ length: 3 }, () => read("busy"));
  read("modest");
  full[0]?.close();
  assert.deepEqual(await held("busy", "modest"), [1, 0]);
  first?.close();
  assert.deepEqual(await held("busy", "modest"), [0, 1]);
});

test("a read waits behind another client's larger read until that one is cancelled", async () => {
  const { read, held } = newMemory(10);
  read("a", 8);
  const larger = read("larger", 4);
  read("smaller", 2);
  assert.deepEqual(await held("larger", "smaller"), [0, 0]);
  larger.close();
  assert.deepEqual(await held("larger", "smaller"), [0, 2]);
});

test("a read passes a queue of much larger ones", async () => {
  const { read, held } = newMemory(48);
  for (let user = 0; user < 300; user++) read(`user ${user}`, 16);
  for (const client of ["a", "b"]) read(client, 4);
  assert.deepEqual(await held("a", "b"), [4, 0]);
});

test("a running read counts although its client is gone", async () => {
  const { memory } = newMemory(16);
  const call = stalledCall();
  await memory.take(call, mebibyte);
  const reading = memory.pin(call, Promise.resolve());
  call.channel.destroy();
  assert.equal(memory.bytes, mebibyte);
  await reading;
  assert.equal(memory.bytes, 0);
});

test("a single response may be larger than the limit", async () => {
  const { read, held } = newMemory(10);
  const first = read("a", 20);
  read("a", 30);
  assert.deepEqual(await held("a"), [20]);
  first.close();
  assert.deepEqual(await held("a"), [30]);
});

test("while large responses fill their memory, a read keeps a small result, and drops a large one", () => {
  const { memory, read } = newMemory(16);
  for (let user = 0; user < 12; user++) read(`user ${user}`, 4);
  const kept = [1, 2 * mebibyte].map((bytes) => {
    const call = stalledCall("user 0");
    assert.equal(memory.takeForRead(call, 4 * mebibyte), undefined);
    return memory.keep(call, bytes);
  });
  assert.deepEqual([kept, memory.bytes], [[true, false], 16 * mebibyte + 1]);
});

test("stalled responses give way only when another client waits, and only as many as it needs", async () => {
  const { clock, read, held } = newMemory(16);
  read("reading", 8);
  for (const client of ["a", "b"]) read(client, 4).stall();
  await clock.pass(30_000);
  read("waiting", 4);
  assert.deepEqual(await held("reading", "a", "b", "waiting"), [8, 4, 4, 0]);
  await clock.pass(1_000);
  assert.deepEqual(await held("reading", "a", "b", "waiting"), [8, 0, 4, 4]);
});

test("a client that waits for its own share displaces only its own stalled responses, after 10 s", async () => {
  const { clock, read, held } = newMemory(64);
  read("busy", 40).stall();
  read("modest", 4).stall();
  read("busy", 18);
  await clock.pass(9_000);
  assert.deepEqual(await held("busy", "modest"), [40, 4]);
  await clock.pass(2_000);
  assert.deepEqual(await held("busy", "modest"), [18, 4]);
});

test("a reader gets time for the megabytes that its socket has accepted", async () => {
  const { clock, memory, read, held } = newMemory(4);
  const call = stalledCall("slow", clock);
  await memory.take(call, 4 * mebibyte);
  let socketBytes = 0;
  const sendPiece = ({ length }: Uint8Array) => {
    socketBytes += length;
    return socketBytes < 3 * mebibyte;
  };
  void Object.assign(call.channel, { sendPiece } as object).write(new Uint8Array(4 * mebibyte));
  read("waiting", 4);
  await clock.pass(7_000);
  assert.deepEqual(await held("waiting"), [0]);
  await clock.pass(2_000);
  assert.deepEqual(await held("waiting"), [4]);
});

test("the memory of stalled responses goes alternately to the oldest and the newest waiting client", async () => {
  const { clock, read, held } = newMemory(8);
  for (const client of ["a", "b"]) read(client, 4).stall();
  for (let user = 0; user < 300; user++) read(`user ${user}`, 4);
  read("newest", 4);
  await clock.pass(10_000);
  assert.deepEqual(await held("user 0", "user 1", "newest"), [4, 0, 4]);
});
