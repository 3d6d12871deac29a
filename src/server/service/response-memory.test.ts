import assert from "node:assert/strict";
import { test } from "node:test";
import { bareExchange } from "../../../test/support/bare-exchange.ts";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import type { Exchange } from "../../http/exchange.ts";
import { ClientUsage } from "../../model/client-usage.ts";
import { defaultLimits } from "../../model/limits.ts";
import { Call } from "./call/call.ts";
import { ResponseMemory } from "./response-memory.ts";

const newMemory = (maxBytes: number) => new ResponseMemory(maxBytes, new ManualClock(), undefined);
const newClient = () => new ClientUsage(defaultLimits, 0);

/** Begins or queues a read. The returned function ends it, as if its response was sent or its client disconnected. */
function read(memory: ResponseMemory, client: ClientUsage, bytes = 1): () => void {
  return open(memory, client, bytes).close;
}

function open(memory: ResponseMemory, client: ClientUsage, bytes: number): { exchange: Exchange; close: () => void } {
  const listeners: (() => void)[] = [];
  const exchange = { client, isClosed: false, whenClosed: (listener: () => void) => listeners.push(listener) };
  const call = new Call("1", "LogService/Read", bareExchange());
  const close = () => {
    exchange.isClosed = true;
    call.end("canceled");
    for (const listener of listeners) listener();
  };
  const opened = { exchange: exchange as unknown as Exchange, close };
  memory.take(opened.exchange, bytes, call)?.catch(() => {});
  return opened;
}

test("slow clients leave memory for others", () => {
  const memory = newMemory(64);
  const slow = [newClient(), newClient(), newClient()];
  const held = () => slow.map(({ responseBytes }) => responseBytes);
  const reads = slow.map((client) => Array.from({ length: 100 }, () => read(memory, client)));
  assert.deepEqual(held(), [48, 12, 3]);
  const close = read(memory, newClient());
  assert.equal(memory.bytes, 64);
  close();
  // The memory that the first client releases is shared among all clients.
  for (const close of reads[0]?.slice(0, 40) ?? []) close();
  assert.deepEqual(held(), [18, 20, 20]);
  for (const close of reads.flat()) close();
  assert.deepEqual(held(), [0, 0, 0]);
});

test("waiting clients take turns", () => {
  const memory = newMemory(2);
  const full = [read(memory, newClient()), read(memory, newClient())];
  const [busy, modest] = [newClient(), newClient()];
  const [first] = Array.from({ length: 3 }, () => read(memory, busy));
  read(memory, modest);
  full[0]?.();
  assert.deepEqual([busy.responseBytes, modest.responseBytes], [1, 0]);
  first?.();
  assert.deepEqual([busy.responseBytes, modest.responseBytes], [0, 1]);
});

test("a small read waits behind another client's large read until that one is cancelled", () => {
  const memory = newMemory(10);
  read(memory, newClient(), 8);
  const [large, small] = [newClient(), newClient()];
  const giveUp = read(memory, large, 4);
  read(memory, small);
  assert.deepEqual([large.responseBytes, small.responseBytes], [0, 0]);
  giveUp();
  assert.deepEqual([large.responseBytes, small.responseBytes], [0, 1]);
});

test("a single response may be larger than the limit", () => {
  const memory = newMemory(10);
  const client = newClient();
  const close = read(memory, client, 20);
  read(memory, client, 30);
  assert.equal(client.responseBytes, 20);
  close();
  assert.equal(client.responseBytes, 30);
});

test("a response's memory is reported as wanted if its own client, or a client that holds none, is waiting", () => {
  const memory = newMemory(64);
  const [busy, modest] = [newClient(), newClient()];
  const wanted = () => [ofBusy, ofModest].map(({ exchange }) => memory.isWanted(exchange));
  const ofBusy = open(memory, busy, 40);
  const ofModest = open(memory, modest, 4);
  assert.deepEqual(wanted(), [false, false]);
  const giveUp = read(memory, busy, 18);
  assert.deepEqual(wanted(), [true, false]);
  giveUp();
  read(memory, newClient(), 30);
  assert.deepEqual(wanted(), [true, true]);
  ofBusy.close();
  assert.deepEqual(wanted(), [false, false]);
});
