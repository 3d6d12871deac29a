import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { runsOf } from "../../test/support/long.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import fc from "../../test/support/properties.ts";
import { streamsOf } from "../../test/support/streams.ts";
import { present } from "../base/assert.ts";
import { systemClock } from "../host/clock.ts";
import { systemRandom } from "../host/random.ts";
import { TailraceError } from "../model/errors.ts";
import { defaultLimits } from "../model/limits.ts";
import { AgreedClock } from "../stream/agreed-clock.ts";
import type { Stream } from "../stream/types.ts";
import { type RecordFacts, rescanOffset } from "./backlogs.ts";
import { ConsumerLog, type ConsumerLogOptions } from "./consumer-log.ts";
import { ConsumerGroups, type Granted, type GroupLeaseRequest } from "./groups.ts";

const startMs = Date.UTC(2030, 0);
const hourMs = 3_600_000;
const name = { streamId: 1, stream: "reminders", name: "mail" };
const offsetsOf = ({ records }: Granted) => records.map(({ offset }) => offset);
const range = (count: number, start = 0) => Array.from({ length: count }, (_, at) => start + at);

/** A stream as a list, and its group on a leader whose clocks the test sets. */
class World {
  readonly records: { readonly key: bigint; readonly dueMs: number }[] = [];
  readonly log: Stream;
  readonly clock = { after: systemClock.after, monotonicMs: () => this.nowMs, nowMicros: () => this.nowMs * 1000 };
  readonly #options: Partial<ConsumerLogOptions>;
  nowMs = startMs;
  logStart = 0;
  isDeleted = false;
  consumers: ConsumerLog;
  groups: ConsumerGroups;
  #windowOffset = 0;

  static async create(options: Partial<ConsumerLogOptions> = {}): Promise<World> {
    return new World(await (await streamsOf(new MemoryFolder())).cursors(), options);
  }

  constructor(log: Stream, options: Partial<ConsumerLogOptions>) {
    this.log = log;
    this.#options = { isDeleted: (id) => this.isDeleted && id === name.streamId, ...options };
    [this.consumers, this.groups] = this.elect();
  }

  /** Replaces the leader with one that has nothing in memory. */
  elect(): [ConsumerLog, ConsumerGroups] {
    this.consumers = new ConsumerLog({
      random: systemRandom,
      limits: defaultLimits,
      clock: this.clock,
      isDeleted: () => false,
      ...this.#options,
    });
    this.groups = new ConsumerGroups(this.consumers, this.clock);
    return [this.consumers, this.groups];
  }

  append(
    count: number,
    { key = 0, delayMs }: { readonly key?: number; readonly delayMs?: number | undefined } = {},
  ): void {
    const record = { key: BigInt(key), dueMs: delayMs === undefined ? 0 : this.nowMs + delayMs };
    for (let at = 0; at < count; at++) this.records.push(record);
  }

  async lease(request: Partial<GroupLeaseRequest> = {}, facts = this.window()): Promise<Granted> {
    const usual = { maxRecords: 1_000, maxBytes: 1e6, leaseMs: 1_000 * hourMs, useFeature: async () => {} };
    const granted = await this.groups.lease(this.log, name, facts, { ...usual, ...request });
    assert.ok(typeof granted !== "string");
    this.#windowOffset = rescanOffset(granted.group) ?? granted.group.nextOffset;
    return granted;
  }

  window(startOffset = Math.max(this.#windowOffset, this.logStart)): RecordFacts {
    const records = this.records.slice(startOffset, startOffset + 1_000);
    const [keys, dues] = [records.map(({ key }) => key), records.map(({ dueMs }) => dueMs)];
    return { logStart: this.logStart, startOffset, keys, dues, bytes: keys.map(() => 10) };
  }

  /** Leases until the group has passed all records. Resolves with the last lease. */
  async scan(request: Partial<GroupLeaseRequest> = {}): Promise<Granted> {
    for (let last = -1; ;) {
      const granted = await this.lease(request);
      const { nextOffset } = granted.group;
      if (nextOffset === this.records.length) return granted;
      assert.ok(nextOffset > last, `the group is stuck at ${nextOffset}`);
      last = nextOffset;
    }
  }

  async acknowledge(granted: Granted, offsets = offsetsOf(granted)): Promise<void> {
    await this.groups.acknowledge(this.log, { name, leaseId: granted.group.lastLeaseId, offsets });
  }

  async release(granted: Granted, offsets: readonly number[], delayMs: number): Promise<void> {
    const leased = { name, leaseId: granted.group.lastLeaseId, offsets };
    await this.groups.release(this.log, leased, { delayMs, dead: false }, () => false);
  }

  /** Leases and acknowledges until nothing changes. Resolves with the offsets in the order of delivery. */
  async drain(request: Partial<GroupLeaseRequest> = {}): Promise<number[]> {
    const offsets: number[] = [];
    for (let end = -1, windowOffset = -1; end !== this.log.highWatermark || windowOffset !== this.#windowOffset;) {
      [end, windowOffset] = [this.log.highWatermark, this.#windowOffset];
      const granted = await this.lease(request);
      offsets.push(...offsetsOf(granted));
      await this.acknowledge(granted);
    }
    return offsets;
  }

  pageKeys(): Promise<string[]> {
    return this.consumers.transact(this.log, (values) => [...values.keys("page"), ...values.keys("opened")]);
  }
}

describe("a group with due times", () => {
  test("keeps delayed records out of its open ones, so that they hold up no others", async () => {
    const world = await World.create();
    world.append(2_500, { key: 7, delayMs: 60_000 });
    world.append(1, { key: 7 });
    const granted = await world.scan();
    const { open, delayed } = granted.group;
    assert.deepEqual([offsetsOf(granted), open.length, delayed, granted.dueMs], [[2_500], 1, 2_500, 60_000]);
  });

  test("sets records aside although the lease can take none", async () => {
    const select = () => ({ fits: () => false, add: () => {} });
    for (const request of [{ maxRecords: 0 }, { openMax: 0 }, { select }]) {
      const world = await World.create();
      world.append(3, { delayMs: 24 * hourMs });
      const { group, dueMs } = await world.lease(request);
      assert.deepEqual([group.delayed, group.open, dueMs], [3, [], 300_000]);
    }
  });

  test("stores its pages, so that a new leader delivers from them without reading the stream", async () => {
    const world = await World.create();
    for (const at of range(600)) world.append(1, { delayMs: 1_000 * (600 - at) });
    await world.scan();
    world.nowMs += 100_000;
    assert.deepEqual(await world.drain(), range(100, 500));
    world.elect();
    world.nowMs += 200_000;
    const nothingRead = { logStart: 0, startOffset: 600, keys: [], bytes: [], dues: [] };
    const granted = await world.lease({}, nothingRead);
    assert.deepEqual([offsetsOf(granted), granted.group.delayed, granted.dueMs], [range(200, 300), 300, 1_000]);
    world.nowMs += hourMs;
    await world.drain();
    assert.deepEqual(await world.pageKeys(), []);
  });

  test("keeps a key busy while any of its open records was delivered, even if an earlier one becomes due", async () => {
    const world = await World.create();
    world.append(1, { key: 7, delayMs: 1_000 });
    world.append(2, { key: 7 });
    const first = await world.lease();
    world.nowMs += 1_000;
    assert.deepEqual([offsetsOf(first), offsetsOf(await world.lease())], [[1], []]);
    await world.acknowledge(first);
    assert.deepEqual(await world.drain(), [0, 2]);
  });

  test("delivers a record only when a majority of the clocks has reached its due time", async () => {
    const peers = new Map([
      ["b", startMs],
      ["c", startMs],
    ]);
    const timers: (() => void)[] = [];
    const after = (_ms: number, run: () => void) => ({ cancel: () => {}, id: timers.push(run) });
    const fast = { ...systemClock, after, monotonicMs: () => 0, nowMicros: () => (startMs + 2 * hourMs) * 1000 };
    const time = new AgreedClock({ clock: fast, isStandalone: false, warn: () => {} });
    const world = await World.create({ time });
    world.append(1, { delayMs: hourMs });
    world.nowMs += 2 * hourMs;
    assert.deepEqual(await world.drain(), [], "no voter has responded");
    time.follow({ self: "a", voters: () => ["a", "b", "c"], ask: async (node) => (peers.get(node) ?? 0) * 1000 });
    assert.deepEqual(await world.drain(), [], "only the leader's clock is past the time");
    peers.set("b", startMs + hourMs);
    timers.at(-1)?.();
    assert.deepEqual(await world.drain(), [0]);
  });

  test("gives due records half of its free room while new ones wait, and serves both", async () => {
    const world = await World.create();
    world.append(5_000, { delayMs: 1_000 });
    await world.scan();
    world.nowMs += 1_000;
    world.append(600);
    const { open } = (await world.lease({ maxRecords: 0 })).group;
    assert.deepEqual([open.length, open.filter(({ offset }) => offset < 5_000).length], [1_000, 500]);
    const delivered: number[] = [];
    while (!delivered.includes(5_000)) {
      world.nowMs++;
      const granted = await world.lease({ maxRecords: 100 });
      delivered.push(...offsetsOf(granted));
      await world.acknowledge(granted);
    }
    assert.equal(delivered.length, 600);
  });

  test("serves other keys while a blocked key has more due records than it can open, then that key in order", async () => {
    const world = await World.create();
    const small = { openMax: 20 };
    world.append(300, { key: 7, delayMs: 1_000 });
    world.append(1, { key: 8, delayMs: 2_000 });
    await world.scan(small);
    world.nowMs += 2_000;
    await world.release(await world.lease(small), [0], hourMs);
    world.append(2, { key: 7 });
    assert.deepEqual(await world.drain(small), [300]);
    world.nowMs += hourMs;
    assert.deepEqual(await world.drain(small), [...range(300), 301, 302]);
  });

  test("stops before its next delayed record at delayed_max, and goes on when there is room", async () => {
    const world = await World.create({ delayedMax: 2 });
    world.append(2, { delayMs: 5_000 });
    world.append(1, { delayMs: hourMs });
    world.append(1);
    const { group, dueMs } = await world.lease();
    assert.deepEqual([group.nextOffset, group.delayed, group.isDelayedMaxReached, dueMs], [2, 2, true, 1_000]);
    world.nowMs += 5_000;
    assert.deepEqual(await world.drain(), [0, 1, 3]);
    assert.equal((await world.lease()).group.isDelayedMaxReached, false);
  });

  test("counts trimmed delayed records as deleted, and removes their pages", async () => {
    const world = await World.create();
    world.append(600, { delayMs: hourMs });
    await world.scan();
    world.logStart = 520;
    const { group } = await world.lease();
    assert.deepEqual([group.delayed, group.deleted, (await world.pageKeys()).length], [80, 520, 1]);
  });

  const endings = {
    "is moved": (world: World) => world.groups.set(world.log, name, { nextOffset: 600 }, async () => 0),
    "is deleted": (world: World) => world.groups.delete(world.log, name),
    "loses its stream": (world: World) => Object.assign(world, { isDeleted: true }),
  };
  for (const [event, end] of Object.entries(endings)) {
    test(`frees its pages and its share of delayed_max when it ${event}`, async () => {
      const world = await World.create({ delayedMax: 600 });
      world.append(600, { delayMs: hourMs });
      await world.scan();
      await end(world);
      world.nowMs += 1_000;
      const other = { ...name, streamId: 2 };
      const request = { maxRecords: 1, maxBytes: 100, leaseMs: 1_000 };
      await world.groups.set(world.log, other, { nextOffset: 599 }, async () => 0);
      await world.groups.lease(world.log, other, world.window(599), request);
      for (const leaseMs of range(5, 1_000)) await world.groups.set(world.log, other, { leaseMs }, async () => 0);
      assert.deepEqual(
        (await world.pageKeys()).map((key) => key.split(":")[0]),
        ["2/page/group/mail"],
      );
    });
  }

  test("forgets the changes of a lease that was not committed", async () => {
    const world = await World.create();
    world.append(3, { delayMs: 1_000 });
    await world.scan();
    world.nowMs += 1_000;
    const select = () => assert.fail("no lease");
    await assert.rejects(world.lease({ select }), /no lease/);
    assert.deepEqual(await world.drain(), [0, 1, 2]);
  });

  test("waits before a record that is not due while the cluster has older nodes", async () => {
    const world = await World.create();
    const words = { what: "Cannot", why: "a node is older", todo: "Upgrade" };
    const useFeature = () => Promise.reject(new TailraceError("cluster_refused", words));
    world.append(1, { delayMs: 1_000 });
    world.append(1);
    assert.deepEqual([await world.drain({ useFeature }), await world.pageKeys()], [[], []]);
    world.nowMs += 1_000;
    assert.deepEqual(await world.drain({ useFeature }), [0, 1]);
  });

  test("takes no new record from a node that reports no due times", async () => {
    const world = await World.create();
    world.append(1, { delayMs: hourMs });
    await world.scan();
    world.append(1, { delayMs: hourMs });
    assert.deepEqual(offsetsOf(await world.lease({}, { ...world.window(), dues: undefined })), []);
  });

  test("delivers each record once and never early, across failovers, trims and blocked keys", async () => {
    const small = (max: number) => fc.integer({ min: 0, max });
    const delayMs = fc.option(fc.integer({ min: -1_000, max: 8_000 }), { nil: undefined, freq: 3 });
    const step = fc.oneof(
      { weight: 5, arbitrary: fc.record({ kind: fc.constant("append"), count: small(12), key: small(3), delayMs }) },
      { weight: 8, arbitrary: fc.record({ kind: fc.constant("lease"), maxRecords: small(4), failedKey: small(4) }) },
      { weight: 3, arbitrary: fc.record({ kind: fc.constant("wait"), ms: small(3_000) }) },
      { weight: 1, arbitrary: fc.record({ kind: fc.constantFrom("elect", "trim", "drain"), count: small(8) }) },
    );
    const steps = fc.array(step, { minLength: 30, maxLength: 70 });
    const property = fc.property(steps, fc.integer({ min: 2, max: 12 }), async (steps, openMax) => {
      const world = await World.create();
      const done = new Set<number>();
      /** The record of each key that has failed, and must be delivered next. */
      const failed = new Map<bigint, number>();
      const lastPlain = new Map<bigint, number>();
      const recordAt = (offset: number) => present(world.records[offset], "the record exists");
      const check = (offset: number, isDone: boolean) => {
        const { key, dueMs } = recordAt(offset);
        assert.ok(dueMs <= world.nowMs, `${offset} is early`);
        assert.ok(!done.has(offset), `${offset} is repeated`);
        if (isDone) done.add(offset);
        if (key === 0n) return;
        const busy = failed.get(key) ?? offset;
        assert.ok(busy === offset || busy < world.logStart, `${offset} overtakes ${busy}`);
        if (isDone) failed.delete(key);
        else failed.set(key, offset);
        if (dueMs !== 0) return;
        assert.ok(offset >= (lastPlain.get(key) ?? 0), `${offset} is out of order`);
        lastPlain.set(key, offset);
      };
      const drain = async () => {
        await world.groups.endDelays(world.log, name);
        for (const offset of await world.drain({ openMax })) check(offset, true);
        const kept = range(world.records.length).slice(world.logStart);
        const later = kept.filter((offset) => recordAt(offset).dueMs > world.nowMs);
        assert.deepEqual(
          kept.filter((offset) => !done.has(offset)),
          later,
        );
        const { group } = await world.lease({ openMax });
        assert.deepEqual([group.delayed, group.open, group.backlogs], [later.length, [], []]);
        assert.equal(done.size + group.deleted + group.delayed, world.records.length);
      };
      await world.lease();
      for (const step of steps) {
        if (step.kind === "append") world.append(step.count, step);
        else if (step.kind === "wait") world.nowMs += step.ms;
        else if (step.kind === "lease") {
          const granted = await world.lease({ openMax, maxRecords: step.maxRecords });
          const failures = offsetsOf(granted).filter((offset) => recordAt(offset).key === BigInt(step.failedKey));
          for (const offset of offsetsOf(granted)) check(offset, !failures.includes(offset));
          await world.release(granted, failures, 4_000);
          await world.acknowledge(
            granted,
            offsetsOf(granted).filter((offset) => done.has(offset)),
          );
        } else if (step.kind === "elect") world.elect();
        else if (step.kind === "trim") world.logStart = Math.min(world.logStart + step.count, world.records.length);
        else await drain();
      }
      world.nowMs += hourMs;
      await drain();
      assert.deepEqual(await world.pageKeys(), []);
    });
    await fc.assert(property, { numRuns: runsOf(60) });
  });
});
