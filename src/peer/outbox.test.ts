import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setImmediate as nextIteration } from "node:timers/promises";
import { fromBinary } from "@bufbuild/protobuf";
import { systemClock } from "../host/clock.ts";
import { BatchKind } from "../model/batch.ts";
import type { LeaderMessage } from "../raft/types.ts";
import { LeaderMessageSchema, SessionResponseSchema } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { busyGroups, heldMaxMs, Outbox, queuedMaxBytes } from "./outbox.ts";
import { Pieces } from "./pieces.ts";

const heartbeat = (n: number): LeaderMessage => ({ kind: "heartbeat", n, lastAcked: 0 });
const commit = (group: number, index = 1): LeaderMessage => ({ kind: "commit", group, term: 1, commit: index });

function batches(group: number, size: number): LeaderMessage {
  const bytes = new Uint8Array(size).fill(group);
  const batch = { index: 1, term: 1, digest: new Uint8Array(32), kind: BatchKind.records, bytes };
  return { kind: "batches", group, term: 1, id: 1, commit: 0, batches: [batch] };
}

/** An outbox in virtual time, and the follower that reads it. */
class Session {
  readonly outbox: Outbox;
  nowMs = 0;
  overflows = 0;
  /** The complete messages of each response, as `KIND GROUP`. */
  readonly responses: string[][] = [];
  /** The responses that no receipt has been returned for. */
  readonly underWay: { readonly bytes: number; readonly receipt: number }[] = [];
  readonly timers: { readonly delayMs: number; readonly wake: () => void }[] = [];
  readonly #pieces = new Pieces();

  constructor(takesPieces: boolean) {
    const end = () => {
      this.overflows += 1;
    };
    const after = (delayMs: number, wake: () => void) => {
      this.timers.push({ delayMs, wake });
      return { cancel: () => void this.timers.pop() };
    };
    this.outbox = new Outbox({
      takesPieces,
      clock: { ...systemClock, monotonicMs: () => this.nowMs, after },
      writer: { write: (response) => void this.#read(response), end },
      mayWait: (message) => message.kind !== "heartbeat" && message.group !== 99,
    });
  }

  /** Adds messages, and waits until the outbox has sent what it may. */
  async add(...messages: LeaderMessage[]): Promise<void> {
    this.outbox.add(messages);
    await nextIteration();
  }

  /** Returns receipts until everything has been sent. */
  async drain(): Promise<void> {
    for (let next = this.underWay.shift(); next; next = this.underWay.shift()) {
      this.nowMs += 1;
      this.outbox.receipt(next.receipt);
      await this.add();
    }
  }

  #read(response: Uint8Array): void {
    const { messages, piece, receipt } = fromBinary(SessionResponseSchema, response);
    this.underWay.push({ bytes: response.length, receipt: Number(receipt) });
    const joined = piece && this.#pieces.add(piece, this.nowMs);
    if (joined && joined.filled === joined.bytes.length) messages.push(fromBinary(LeaderMessageSchema, joined.bytes));
    for (const { kind, group } of messages) {
      if (kind.case === "batches") assert.ok(kind.value.batches[0]?.every((byte) => byte === Number(group)));
    }
    this.responses.push(messages.map(({ kind, group }) => `${kind.case} ${group}`));
  }
}

describe("an outbox", () => {
  test("sends small messages together, in order, before large ones, which an older follower gets whole", async () => {
    const session = new Session(false);
    await session.add(batches(1, 40_000), heartbeat(1), commit(3), batches(2, 10_000), commit(4));
    assert.deepEqual(session.responses, [["beat 0", "commit 3", "commit 4"], ["batches 1"], ["batches 2"]]);
  });

  test("sends the messages of an iteration in one response", async () => {
    const session = new Session(true);
    session.outbox.add([batches(1, 100)]);
    await Promise.resolve();
    await session.add(commit(2));
    assert.deepEqual(session.responses, [["commit 2", "batches 1"]]);
  });

  test("holds messages back only while it is busy, and only until an urgent one, a size or a time", async () => {
    const session = new Session(false);
    const sentAfter = async (...messages: LeaderMessage[]) => {
      await session.add(...messages);
      return session.responses.splice(0);
    };
    for (let i = 0; i < 3 * busyGroups; i++)
      assert.equal((await sentAfter(batches(1 + (i % (busyGroups - 1)), 100))).length, 1);
    assert.deepEqual(await sentAfter(batches(20, 100), commit(1)), []);
    assert.deepEqual(await sentAfter(heartbeat(1)), [["commit 1", "beat 0", "batches 20"]]);
    assert.deepEqual(await sentAfter(batches(1, 20_000)), [["batches 1"]]);
    assert.deepEqual(await sentAfter(batches(2, 100), commit(99)), [["commit 99"]]);
    assert.deepEqual(await sentAfter(commit(2)), []);
    assert.deepEqual(
      session.timers.map(({ delayMs }) => delayMs),
      [heldMaxMs],
    );
    session.timers[0]?.wake();
    assert.deepEqual(await sentAfter(), [["commit 2", "batches 2"]]);
    session.nowMs += 1000;
    assert.deepEqual(await sentAfter(commit(3)), [["commit 3"]]);
  });

  test("combines large messages with others as far as they fit", async () => {
    const session = new Session(false);
    await session.add(commit(9), ...[100, 16_230, 1, 9_000, 9_000].map((bytes, i) => batches(i + 1, bytes)));
    const expected = [["commit 9", "batches 1", "batches 2"], ["batches 3", "batches 4"], ["batches 5"]];
    assert.deepEqual(session.responses, expected);
  });

  test("lets a heartbeat and a small batch overtake a large batch that it has begun to send", async () => {
    const session = new Session(true);
    await session.add(batches(1, 900_000));
    await session.add(batches(2, 100), heartbeat(1));
    await session.drain();
    assert.deepEqual(session.responses.flat(), ["beat 0", "batches 2", "batches 1"]);
  });

  test("sends only the last heartbeat and commit index of those that waited for the window", async () => {
    const session = new Session(true);
    await session.add(batches(1, 100_000));
    await session.add(heartbeat(1), commit(2, 1), commit(3), heartbeat(2), commit(2, 2));
    await session.drain();
    assert.deepEqual(session.responses.flat(), ["commit 3", "beat 0", "commit 2", "batches 1"]);
  });

  test("starts a group's next message afresh after it dropped a partly sent one", async () => {
    const session = new Session(true);
    await session.add(batches(1, 100_000));
    session.outbox.drop(1);
    await session.add(batches(1, 50_000));
    await session.drain();
    assert.deepEqual(session.responses.flat(), ["batches 1"]);
  });

  test("reports an overflow once, and drops all messages after its end", async () => {
    const session = new Session(true);
    const large = batches(1, queuedMaxBytes / 32);
    for (let i = 0; i < 31; i++) await session.add(large);
    assert.equal(session.overflows, 0);
    await session.add(large);
    await session.add(large, heartbeat(1));
    assert.deepEqual([session.overflows, session.responses.flat()], [1, []]);
  });

  for (const kbitPerSecond of [256, 2000]) {
    for (const roundTripMs of [20, 300, 1500]) {
      test(`fills a link of ${kbitPerSecond} kbit/s and ${roundTripMs} ms, and keeps its queue short`, async () => {
        const session = new Session(true);
        const [fromMs, untilMs] = [20 * roundTripMs, 20 * roundTripMs + 5000];
        await session.add(batches(1, 10 << 20));
        const returning: { readonly atMs: number; readonly receipt: number }[] = [];
        let [freeAtMs, busyMs, queueMaxMs] = [0, 0, 0];
        while (session.nowMs < untilMs) {
          for (const { bytes, receipt } of session.underWay.splice(0)) {
            const startMs = Math.max(freeAtMs, session.nowMs);
            freeAtMs = startMs + (8 * bytes) / kbitPerSecond;
            busyMs += Math.max(Math.min(freeAtMs, untilMs) - Math.max(startMs, fromMs), 0);
            if (session.nowMs >= fromMs) queueMaxMs = Math.max(queueMaxMs, startMs - session.nowMs);
            returning.push({ atMs: freeAtMs + roundTripMs, receipt });
          }
          const next = returning.shift() ?? assert.fail("the session has stalled");
          session.nowMs = next.atMs;
          session.outbox.receipt(next.receipt);
          await session.add();
        }
        assert.ok(busyMs > 0.9 * (untilMs - fromMs), `the link was busy for ${busyMs} ms`);
        assert.ok(queueMaxMs < 600 + roundTripMs / 2, `a message waited for ${queueMaxMs} ms`);
      });
    }
  }
});
