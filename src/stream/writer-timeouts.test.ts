/** Writer timeouts on a standalone node, in virtual time. `test/sim/lifecycle.test.ts` has those of a cluster. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { payloadOf, type StreamsTestOptions, streamsOf } from "../../test/support/streams.ts";
import type { Clock } from "../host/clock.ts";
import { excusedMaxMs, writerGraceMs } from "./writer-timeouts.ts";

async function start(folder = new MemoryFolder(), options: StreamsTestOptions = {}) {
  const manual = new ManualClock();
  const skew = { stalledMs: 0, wallMicros: 0 };
  const clock: Clock = {
    nowMicros: () => manual.nowMicros() + skew.wallMicros,
    monotonicMs: () => manual.monotonicMs() + skew.stalledMs,
    after: (delayMs, wake) => manual.after(delayMs, wake),
  };
  const streams = await streamsOf(folder, { ...options, clock });
  const stream = await streams.getForAppend("s", undefined, undefined, { writerTimeoutS: 3 });
  const pass = (ms: number) => manual.pass(ms);
  const closesAfter = async (ms: number, timed = stream) => {
    await pass(ms - 100);
    assert.equal(timed.closeReason, undefined);
    await pass(1_000);
    assert.equal(timed.closeReason, "abandoned");
  };
  return { folder, streams, stream, skew, pass, closesAfter };
}

test("a stream without a log is abandoned, whatever the wall clock does", async () => {
  const { skew, closesAfter } = await start();
  skew.wallMicros = 1e12;
  await closesAfter(3_000);
});

test("appends, keep-alives and fences restart the timeout, and the close passes the fence", async () => {
  const { stream, pass, closesAfter } = await start();
  for (const sign of [
    () => stream.append(payloadOf("a")),
    () => stream.keepAlive(),
    () => stream.fence(Uint8Array.of(1)),
  ]) {
    await pass(2_500);
    await sign();
  }
  await closesAfter(3_000);
  assert.equal(stream.highWatermark, 1);
});

test("an append that waits for the disk is no silence", async () => {
  const { folder, stream, pass, closesAfter } = await start();
  await stream.append(payloadOf("a"));
  folder.hold = true;
  const appended = stream.append(payloadOf("b"));
  await pass(20_000);
  folder.release();
  await appended;
  await closesAfter(3_000);
});

test("a stall of the process is no silence", async () => {
  const { skew, pass, closesAfter } = await start();
  await pass(2_900);
  skew.stalledMs = 60_000;
  await closesAfter(writerGraceMs);
});

test("a writer gets time to retry after a limit, which doesn't prevent the close", async () => {
  const { stream, closesAfter } = await start(undefined, { limits: { storedMaxBytes: 5_000 } });
  await assert.rejects(stream.append(payloadOf("a".repeat(6_000))), { reason: "limit" });
  await closesAfter(writerGraceMs);
});

test("after a restart, a stream is abandoned although nobody calls", async () => {
  const { folder, streams, stream } = await start();
  await stream.append(payloadOf("a"));
  streams.stop();
  await (await start(folder.reopen())).closesAfter(writerGraceMs);
});

test("a fork's timeout begins when its copy is complete", async () => {
  const { streams, stream, pass, closesAfter } = await start();
  const range = { startOffset: 0, endOffset: 0, partialBytes: 0, isAtEnd: true };
  const fork = { ...range, ancestors: ["s"], sourceId: stream.id, isDraft: true };
  const id = await streams.forks.begin({ name: "fork", settings: stream.settings, fork });
  await pass(6_000);
  await streams.forks.end({ name: "fork", id, isComplete: true });
  await closesAfter(3_000, streams.get("fork"));
});

test("the timeout doesn't run while the node rejects calls", async () => {
  let accepts = true;
  const { pass, closesAfter } = await start(undefined, { acceptsCalls: () => accepts });
  await pass(2_000);
  accepts = false;
  await pass(30_000);
  accepts = true;
  await closesAfter(writerGraceMs - 200);
});

test("the time that this node is behind is no silence", async () => {
  let delayMs = 500;
  const { pass, closesAfter } = await start(undefined, { backlog: { ownMs: () => delayMs, isAtPeer: () => false } });
  await pass(30_000);
  delayMs = 0;
  await closesAfter(writerGraceMs - 200);
});

test("a peer that is behind postpones the close, but not for ever", async () => {
  const { closesAfter } = await start(undefined, { backlog: { ownMs: () => 0, isAtPeer: () => true } });
  await closesAfter(1_500 + excusedMaxMs + writerGraceMs);
});

test("short backlogs postpone the close only by their own time", async () => {
  let ticks = 0;
  const backlog = { ownMs: () => (++ticks % 5 === 0 ? 500 : 0), isAtPeer: () => false };
  const { streams, closesAfter } = await start(undefined, { backlog });
  await closesAfter(24_800, await streams.getForAppend("long", undefined, undefined, { writerTimeoutS: 20 }));
});

test("repeated stalls don't restart a long timeout", async () => {
  const { streams, skew, pass, closesAfter } = await start();
  const stream = await streams.getForAppend("long", undefined, undefined, { writerTimeoutS: 60 });
  for (let stalls = 0; stalls < 2; stalls++) {
    await pass(20_000);
    skew.stalledMs += 2_000;
  }
  await closesAfter(19_600, stream);
});

test("the keep-alive of a writer that is fenced out is no sign", async () => {
  const { stream, pass, closesAfter } = await start();
  await stream.fence(Uint8Array.of(1));
  await pass(2_000);
  await stream.keepAlive(Uint8Array.of(1));
  await pass(2_000);
  for (const fence of [Uint8Array.of(2), Uint8Array.of()]) await stream.keepAlive(fence);
  await closesAfter(1_000);
});
