import assert from "node:assert/strict";
import { describe, test } from "node:test";
import fc from "../../test/support/properties.ts";
import {
  decodeConsumerGroup,
  encodeConsumerGroup,
  type OpenRecord,
  type StoredConsumerGroup,
} from "../wire/consumer-group.ts";
import { groupOpenMax, type RecordFacts, rescanOffset } from "./backlogs.ts";
import {
  acknowledgeRecords,
  groupAt,
  type Leased,
  type LeaseRequest,
  leaseRecords,
  postponeRecords,
  releaseRecords,
  resetGroup,
  undoDelivery,
} from "./leases.ts";

const empty: StoredConsumerGroup = {
  id: 1,
  stream: "orders",
  leaseMs: 1_000,
  deadLetterStream: "",
  deliveriesMax: 2,
  nextOffset: 0,
  lastLeaseId: 100,
  deleted: 0,
  written: { clockId: 1, ms: 0 },
  open: [],
  backlogs: [],
  delayed: 0,
  isDelayedMaxReached: false,
};
const request: LeaseRequest = { maxRecords: 100, maxBytes: 1_000, leaseMs: 1_000 };

/** Describes records with these keys, each of 10 bytes. */
function factsOf(keys: readonly number[], startOffset = 0, logStart = 0): RecordFacts {
  return { logStart, startOffset, keys: keys.map(BigInt), bytes: keys.map(() => 10) };
}

const at = (group: StoredConsumerGroup, ms: number) => groupAt(group, { clockId: 1, ms });
const offsetsOf = ({ records }: Pick<Leased, "records">) => records.map(({ offset }) => offset);

describe("a lease", () => {
  test("has no more records and bytes than requested, but at least one record", () => {
    const facts = factsOf([0, 0, 0, 0, 0]);
    const cases = [
      { asked: { maxRecords: 2 }, expected: [0, 1] },
      { asked: { maxBytes: 39 }, expected: [0, 1, 2] },
      { asked: { maxBytes: 1 }, expected: [0] },
    ];
    for (const { asked, expected } of cases) {
      const leased = leaseRecords(empty, facts, { ...request, ...asked });
      assert.deepEqual(offsetsOf(leased), expected);
      assert.equal(leased.group.nextOffset, expected.length);
    }
  });

  test("takes records with an expired lease first", () => {
    const first = leaseRecords(empty, factsOf([0, 0]), request);
    const { group } = postponeRecords(first.group, first.group.lastLeaseId, [1], 500);
    const early = leaseRecords(at(group, 499), factsOf([0], 2), request);
    assert.deepEqual([offsetsOf(early), early.dueMs], [[2], 500]);
    const late = leaseRecords(at(group, 1_000), factsOf([0], 2), request);
    assert.deepEqual(
      late.records.map(({ offset, deliveries }) => [offset, deliveries]),
      [
        [0, 2],
        [1, 2],
        [2, 1],
      ],
    );
  });

  test("changes nothing if nothing can be leased", () => {
    const { group } = leaseRecords(empty, factsOf([7]), request);
    const idle = leaseRecords(group, factsOf([], 1), request);
    assert.equal(idle.group, group);
    assert.deepEqual([offsetsOf(idle), idle.dueMs], [[], 1_000]);
  });

  test("takes new records only from the group's next offset on", () => {
    const { group } = leaseRecords(empty, factsOf([0, 0, 0]), request);
    assert.deepEqual(offsetsOf(leaseRecords(group, factsOf([0, 0], 5), request)), []);
    assert.deepEqual(offsetsOf(leaseRecords(group, factsOf([0, 0, 0, 0], 0), request)), [3]);
  });

  test("never expires early because another clock runs ahead", () => {
    const { group } = leaseRecords(empty, factsOf([0]), request);
    for (const ms of [0, 1e9]) {
      const taken = groupAt(at(group, 400), { clockId: 2, ms });
      assert.deepEqual(offsetsOf(leaseRecords(taken, factsOf([], 1), request)), []);
      const later = groupAt(taken, { clockId: 2, ms: ms + 1_000 });
      assert.deepEqual(offsetsOf(leaseRecords(later, factsOf([], 1), request)), [0]);
    }
  });
});

describe("a record", () => {
  test("belongs to its last lease until it is leased again", () => {
    const first = leaseRecords(empty, factsOf([0, 0]), request).group;
    const late = acknowledgeRecords(at(first, 5_000), first.lastLeaseId, [0, 9]);
    assert.deepEqual([late.lost, late.group.open.length], [[9], 1]);
    const second = leaseRecords(at(late.group, 5_000), factsOf([], 2), request).group;
    assert.deepEqual(acknowledgeRecords(second, first.lastLeaseId, [0, 1]).lost, [1]);
    assert.deepEqual(postponeRecords(second, first.lastLeaseId, [0, 1], 0).lost, [0, 1]);
    assert.deepEqual(acknowledgeRecords(second, second.lastLeaseId, [0, 1]).lost, []);
  });

  test("that reached no worker doesn't count as delivered", () => {
    const first = leaseRecords(empty, factsOf([0]), request).group;
    const second = leaseRecords(at(first, 1_000), factsOf([], 1), request).group;
    const undone = undoDelivery(second, second.lastLeaseId, [0]);
    assert.deepEqual([undone.lost, undone.group.open[0]?.deliveries], [[], 1]);
    // The answer may have been lost, and the request repeated.
    assert.deepEqual(undoDelivery(undone.group, second.lastLeaseId, [0]), { group: undone.group, lost: [0] });
    assert.equal(leaseRecords(undone.group, factsOf([], 1), request).records[0]?.deliveries, 2);
  });

  test("that was never leased can't be acknowledged", () => {
    const { group } = leaseRecords(empty, factsOf([7, 7]), request);
    assert.deepEqual(acknowledgeRecords(group, 0, [1]).lost, [1]);
  });

  test("is dead after its last delivery, if the group has a dead-letter stream", () => {
    const once = leaseRecords({ ...empty, deadLetterStream: "dead" }, factsOf([0]), request);
    const twice = leaseRecords(at(once.group, 1_000), factsOf([], 1), request);
    assert.deepEqual([offsetsOf(twice), [...twice.dead]], [[0], []]);
    const dead = leaseRecords(at(twice.group, 2_000), factsOf([], 1), request);
    assert.deepEqual([[...dead.dead], dead.records[0]?.deliveries], [[0], 2]);
    const kept = leaseRecords(at({ ...twice.group, deadLetterStream: "" }, 2_000), factsOf([], 1), request);
    assert.deepEqual([[...kept.dead], kept.records[0]?.deliveries], [[], 3]);
  });
});

describe("a record that crashes its worker", () => {
  /** Runs ten records, of which offset 3 crashes every lease that has it. Returns the leases and the dead letters. */
  function crash(deliveriesMax: number) {
    let group = { ...empty, deadLetterStream: "dead", deliveriesMax };
    const leases: string[] = [];
    const dead: number[] = [];
    do {
      const leased = leaseRecords(group, factsOf(Array(10).fill(0)), request);
      const offsets = offsetsOf(leased);
      dead.push(...leased.dead);
      if (offsets.length > leased.dead.size) leases.push(leased.isAlone ? `${offsets}` : `${offsets.length} records`);
      const done = offsets.includes(3) ? [...leased.dead] : offsets;
      const stored = encodeConsumerGroup(acknowledgeRecords(leased.group, leased.group.lastLeaseId, done).group);
      group = at(decodeConsumerGroup(stored), group.written.ms + (offsets.length === 0 ? 1_000 : 0));
    } while (group.open.length > 0);
    return { leases: leases.join(", "), dead };
  }

  test("is the only one that reaches the dead letters", () => {
    const each = "0, 1, 2, 3, 4, 5, 6, 7, 8, 9";
    assert.deepEqual(crash(1), { leases: `10 records, ${each}`, dead: [3] });
    assert.deepEqual(crash(2), { leases: `10 records, ${each}`, dead: [3] });
    assert.deepEqual(crash(5), { leases: `10 records, 10 records, ${each}, 3, 3`, dead: [3] });
  });

  test("stays alone after an undone delivery, but not after a release", () => {
    const group = { ...empty, deadLetterStream: "dead", deliveriesMax: 10 };
    const again = (last: StoredConsumerGroup, ms: number) => leaseRecords(at(last, ms), factsOf([0, 0]), request);
    const alone = again(again(again(group, 0).group, 1_000).group, 2_000).group;
    const second = again(alone, 2_000).group;
    assert.equal(again(undoDelivery(second, alone.lastLeaseId, [0]).group, 2_000).isAlone, true);
    const released = releaseRecords(second, alone.lastLeaseId, [0], { dueMs: 0, isDead: false }).group;
    assert.deepEqual([offsetsOf(again(released, 2_000)), again(released, 2_000).isAlone], [[0], false]);
  });
});

test("a busy key is skipped only if its first record has failed, or the group has stalled", () => {
  const facts = factsOf([...Array(groupOpenMax + 5).fill(7), 8]);
  const { group } = leaseRecords(empty, facts, { ...request, leaseMs: 60_000 });
  const failed = releaseRecords(group, group.lastLeaseId, [0], { dueMs: 60_000, isDead: false }).group;
  const outcomes = [at(group, 999), at(group, 1_000), failed].map((full) => {
    const gated = leaseRecords(full, facts, request);
    assert.equal(gated.group, full);
    return [gated.needsSkip, offsetsOf(leaseRecords(full, facts, { ...request, maySkip: true }))];
  });
  assert.deepEqual(outcomes, [
    [false, []],
    [true, [groupOpenMax + 5]],
    [true, [groupOpenMax + 5]],
  ]);
});

test("a group with too many open records leases no new ones", () => {
  const keys = Array.from({ length: 2 * groupOpenMax }, () => 7);
  const { group, records } = leaseRecords(empty, factsOf(keys), request);
  assert.deepEqual([records.length, group.open.length, group.nextOffset], [1, groupOpenMax, groupOpenMax]);
  const { group: freed } = acknowledgeRecords(group, group.lastLeaseId, [0]);
  assert.deepEqual(offsetsOf(leaseRecords(freed, factsOf(keys), request)), [1]);
});

/** A simple model of the leases: the records of the stream, and the state of each. */
class Model {
  readonly keys: readonly number[];
  logStart = 0;
  nowMs = 0;
  group: StoredConsumerGroup = empty;
  readonly done = new Set<number>();
  /** By offset: the lease that a worker has, and until when. */
  readonly held = new Map<number, { readonly leaseId: number; readonly endMs: number }>();

  /** By key: the offsets of its records. */
  readonly #offsets = new Map<number, number[]>();

  constructor(keys: readonly number[]) {
    this.keys = keys;
    for (const [offset, key] of keys.entries()) {
      if (this.#offsets.get(key)?.push(offset) === undefined) this.#offsets.set(key, [offset]);
    }
  }

  /** Where a node reads next. */
  get wanted(): number {
    return rescanOffset(this.group) ?? this.group.nextOffset;
  }

  lease(from: number, count: number, asked: LeaseRequest): void {
    const startOffset = Math.min(Math.max(from, this.logStart), this.keys.length);
    const facts = factsOf(this.keys.slice(startOffset, startOffset + count), startOffset, this.logStart);
    const leased = leaseRecords(this.group, facts, asked);
    this.group = leased.group;
    assert.ok(leased.records.length <= asked.maxRecords);
    for (const { offset } of leased.records) {
      const key = this.keys[offset] ?? 0;
      const others = [...this.held].filter(([other, { endMs }]) => endMs > this.nowMs && this.keys[other] === key);
      assert.ok(this.#isFree(offset), `${offset} is leased already`);
      assert.deepEqual(key === 0 ? [] : others, [], `key ${key} is leased already`);
      const first = this.#offsets.get(key)?.find((other) => other >= this.logStart && !this.done.has(other));
      assert.ok(key === 0 || first === offset, `${first} was to come before ${offset}`);
      assert.ok(!this.done.has(offset), `${offset} is done`);
      this.held.set(offset, { leaseId: leased.group.lastLeaseId, endMs: this.nowMs + asked.leaseMs });
    }
  }

  acknowledge(leaseId: number, offsets: readonly number[]): void {
    const { group, lost } = acknowledgeRecords(this.group, leaseId, offsets);
    for (const offset of offsets) {
      const isOwn = this.held.get(offset)?.leaseId === leaseId && !this.#isGone(offset);
      assert.equal(lost.includes(offset), !isOwn && !this.#isGone(offset), `${offset}`);
      if (!isOwn) continue;
      this.done.add(offset);
      this.held.delete(offset);
    }
    this.group = group;
  }

  postpone(leaseId: number, offsets: readonly number[], ms: number): void {
    const endMs = this.nowMs + ms;
    const { group, lost } = postponeRecords(this.group, leaseId, offsets, endMs);
    for (const offset of offsets) {
      if (!lost.includes(offset)) this.held.set(offset, { leaseId, endMs });
    }
    this.group = group;
  }

  undo(leaseId: number, offsets: readonly number[]): void {
    const { group, lost } = undoDelivery(this.group, leaseId, offsets);
    for (const offset of offsets) {
      if (!lost.includes(offset)) this.held.delete(offset);
    }
    this.group = group;
  }

  pass(ms: number): void {
    this.nowMs += ms;
    this.group = at(decodeConsumerGroup(encodeConsumerGroup(this.group)), this.nowMs);
  }

  check(): void {
    const { open, backlogs, nextOffset, deleted } = this.group;
    assert.deepEqual(decodeConsumerGroup(encodeConsumerGroup(this.group)).open.map(known), open.map(known));
    assert.ok(open.length <= groupOpenMax);
    const skipped = backlogs.reduce((sum, { count }) => sum + count, 0);
    assert.equal(this.done.size + open.length + skipped + deleted, nextOffset, "each record is counted once");
    if (this.logStart === 0) assert.equal(deleted, 0);
  }

  #isFree(offset: number): boolean {
    const held = this.held.get(offset);
    return held === undefined || held.endMs <= this.nowMs;
  }

  /** Acknowledged, or deleted before that. */
  #isGone(offset: number): boolean {
    return offset < this.group.nextOffset && !this.group.open.some((record) => record.offset === offset);
  }
}

/** Omits the lease id of a record that was never delivered, because it has no meaning yet. */
function known({ leaseId, ...record }: OpenRecord): object {
  return record.deliveries === 0 ? record : { ...record, leaseId };
}

const records = 60;
const offset = fc.nat(records);
const steps = fc.array(
  fc.oneof(
    fc.record({
      kind: fc.constant("lease" as const),
      isCurrent: fc.boolean(),
      from: offset,
      count: fc.nat(20),
      maxRecords: fc.integer({ min: 1, max: 10 }),
      ms: fc.nat(100),
    }),
    fc.record({ kind: fc.constant("acknowledge" as const), back: fc.nat(5), offsets: fc.uniqueArray(offset) }),
    fc.record({
      kind: fc.constant("postpone" as const),
      back: fc.nat(5),
      offsets: fc.uniqueArray(offset),
      ms: fc.nat(100),
    }),
    fc.record({ kind: fc.constant("undo" as const), back: fc.nat(5), offsets: fc.uniqueArray(offset) }),
    fc.record({ kind: fc.constant("pass" as const), ms: fc.nat(100) }),
    fc.record({ kind: fc.constant("trim" as const), to: offset }),
  ),
  { maxLength: 200 },
);

test("whatever workers do, each record is leased to one at a time, in the order of its key, and none is lost", async () => {
  const keys = fc.array(fc.nat(5), { minLength: records, maxLength: records });
  const property = fc.property(keys, steps, (chosen, taken) => {
    const model = new Model(chosen);
    for (const step of taken) {
      switch (step.kind) {
        case "lease": {
          const from = step.isCurrent ? model.group.nextOffset : step.from;
          model.lease(from, step.count, { maxRecords: step.maxRecords, maxBytes: 1_000, leaseMs: step.ms });
          break;
        }
        case "acknowledge":
          model.acknowledge(model.group.lastLeaseId - step.back, step.offsets);
          break;
        case "postpone":
          model.postpone(model.group.lastLeaseId - step.back, step.offsets, step.ms);
          break;
        case "undo":
          model.undo(model.group.lastLeaseId - step.back, step.offsets);
          break;
        case "pass":
          model.pass(step.ms);
          break;
        case "trim":
          model.logStart = Math.max(model.logStart, step.to);
          break;
      }
      model.check();
    }
    // Once all leases have expired, all remaining records can be acknowledged.
    model.pass(1_000);
    for (let rounds = 0; rounds <= records; rounds++) {
      model.lease(model.group.nextOffset, records, { maxRecords: 100, maxBytes: 10_000, leaseMs: 10 });
      model.acknowledge(model.group.lastLeaseId, [...model.held.keys()]);
    }
    assert.deepEqual([model.group.nextOffset, model.group.open], [records, []]);
  });
  await fc.assert(property, { numRuns: 500 });
});

test("blocked keys hold up no other key, and their records follow in order", async () => {
  const runs = fc.array(fc.record({ key: fc.nat(6), length: fc.nat(400) }), { maxLength: 8 });
  /** Requests of nodes with an outdated view, leases that expire, and trims. */
  const upsets = fc.array(fc.record({ from: fc.nat(3_000), isTrim: fc.nat(9).map((roll) => roll === 0) }));
  const property = fc.property(runs, fc.integer({ min: 1, max: 3 }), upsets, (chosen, blockedKeys, upset) => {
    const busy = Array.from({ length: 1_200 }, (_, index) => 1 + (index % blockedKeys));
    const model = new Model([...busy, ...chosen.flatMap(({ key, length }) => Array(length).fill(key)), 9]);
    const { keys } = model;
    const asked = { maxRecords: 100, maxBytes: 10_000, leaseMs: 10, maySkip: true };
    const work = (isBlocked: (offset: number) => boolean) => {
      for (let round = 0, before: unknown; before !== model.group; round++) {
        const { from, isTrim } = (round % 20 === 0 ? upset.pop() : undefined) ?? {};
        if (from !== undefined && isTrim) model.logStart = Math.max(model.logStart, Math.min(from, keys.length));
        if (from !== undefined) model.lease(from, 300, asked);
        if (round % 100 === 0) model.check();
        before = model.group;
        model.lease(model.wanted, 300, asked);
        for (const [offset, { leaseId }] of [...model.held]) {
          if (!isBlocked(offset)) model.acknowledge(leaseId, [offset]);
        }
      }
      model.check();
    };
    const left = () => [...keys.keys()].filter((offset) => offset >= model.logStart && !model.done.has(offset));
    const isBlocked = (offset: number) => busy.includes(keys[offset] ?? 0, busy.length - blockedKeys);
    for (let round = 0; round < 3; round++) {
      work(isBlocked);
      model.pass(1_000);
    }
    assert.ok(left().every(isBlocked));
    upset.length = 0;
    work(() => false);
    assert.deepEqual([left(), model.group.open, model.group.backlogs], [[], [], []]);
  });
  await fc.assert(property, { numRuns: 15 });
});

test("a group that is reset leases its records again, and forgets their old leases", () => {
  const { group } = leaseRecords(empty, factsOf([0, 7, 7]), request);
  const again = leaseRecords(resetGroup(group, 1), factsOf([7, 7], 1), request);
  assert.deepEqual(offsetsOf(again), [1]);
  assert.deepEqual(acknowledgeRecords(again.group, group.lastLeaseId, [0, 1]).lost, [1]);
});
