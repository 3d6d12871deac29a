/**
 * Compares producers with a naive model: a list of everything that was appended, searched from the beginning each time.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { runsOf } from "../../test/support/long.ts";
import fc from "../../test/support/properties.ts";
import type { ProducerPosition } from "../model/batch.ts";
import { builtInSettings } from "../model/stream-settings.ts";
import { newThrowawayId } from "../model/throwaway-id.ts";
import { emptyState } from "../replica/types.ts";
import { decodeCheckpoint, encodeCheckpoint } from "../wire/checkpoint.ts";
import { type ProducedBatch, type ProducerLimits, Producers, RecentBatches, type Verdict } from "./producers.ts";
import { UndoList } from "./undo-list.ts";

const limits: ProducerLimits = { producersMax: 3, forgetAfterMicros: 100, recentMax: 4, recentMaxAll: 6 };

const idOf = (producer: number) => new Uint8Array(16).fill(producer + 1);

/** An entry of the naive log. */
type Entry =
  | { readonly kind: "batch"; readonly position: ProducerPosition; readonly batch: ProducedBatch }
  | { readonly kind: "checkpoint"; readonly logTimeMicros: number };

interface NaiveProducer {
  readonly id: Uint8Array;
  epoch: number;
  batches: ProducedBatch[];
}

/** The state that a whole log determines. */
function stateOf(log: readonly Entry[]): Map<number, NaiveProducer> {
  const known = new Map<number, NaiveProducer>();
  const newest = (producer: NaiveProducer) => producer.batches.at(-1)?.index ?? 0;
  const keepNewest = () => {
    const byUse = [...known].sort(([, a], [, b]) => newest(b) - newest(a));
    for (const [key] of byUse.slice(limits.producersMax)) known.delete(key);
  };
  for (const entry of log) {
    if (entry.kind === "checkpoint") {
      for (const [key, { batches }] of known) {
        const last = batches.at(-1)?.appendTimeMicros ?? 0;
        if (last < entry.logTimeMicros - limits.forgetAfterMicros) known.delete(key);
      }
      keepNewest();
      continue;
    }
    const key = entry.position.id[0] ?? 0;
    const producer = known.get(key);
    if (producer?.epoch === entry.position.epoch) producer.batches.push(entry.batch);
    else known.set(key, { id: entry.position.id, epoch: entry.position.epoch, batches: [entry.batch] });
    if (known.size >= 2 * limits.producersMax) keepNewest();
  }
  return known;
}

function verdictOf(state: Map<number, NaiveProducer>, { id, epoch, sequence }: ProducerPosition): Verdict {
  const known = state.get(id[0] ?? 0);
  if (known === undefined) {
    return sequence === 0 ? { kind: "next" } : { kind: "unknown_producer", expected: { epoch, sequence: 0 } };
  }
  const next = (known.batches.at(-1)?.sequence ?? 0) + 1;
  if (epoch < known.epoch) return { kind: "stale_epoch", expected: { epoch: known.epoch, sequence: next } };
  const expected = epoch > known.epoch ? 0 : next;
  if (sequence === expected) return { kind: "next" };
  if (sequence > expected) return { kind: "sequence_gap", expected: { epoch, sequence: expected } };
  return { kind: "duplicate", first: known.batches.find((batch) => batch.sequence === sequence) };
}

type Step =
  | { readonly kind: "send"; readonly position: { producer: number; epoch: number; sequence: number } }
  | { readonly kind: "retry"; readonly back: number }
  | { readonly kind: "go on"; readonly producer: number }
  | { readonly kind: "pass"; readonly micros: number }
  | { readonly kind: "checkpoint" }
  | { readonly kind: "commit"; readonly percent: number }
  | { readonly kind: "refuse"; readonly percent: number }
  | { readonly kind: "restart" };

const producer = fc.nat(9);
const steps = fc.array(
  fc.oneof(
    {
      weight: 3,
      arbitrary: fc.record({
        kind: fc.constant("send" as const),
        position: fc.record({ producer, epoch: fc.nat(2), sequence: fc.nat(7) }),
      }),
    },
    { weight: 8, arbitrary: fc.record({ kind: fc.constant("go on" as const), producer }) },
    { weight: 2, arbitrary: fc.record({ kind: fc.constant("retry" as const), back: fc.nat(8) }) },
    {
      weight: 1,
      arbitrary: fc.record({ kind: fc.constant("pass" as const), micros: fc.constantFrom(1, 20, 50, 100) }),
    },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("checkpoint" as const) }) },
    {
      weight: 1,
      arbitrary: fc.record({ kind: fc.constant("commit" as const), percent: fc.integer({ min: 0, max: 100 }) }),
    },
    {
      weight: 1,
      arbitrary: fc.record({ kind: fc.constant("refuse" as const), percent: fc.integer({ min: 0, max: 100 }) }),
    },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("restart" as const) }) },
  ),
  { minLength: 30, maxLength: 90, size: "max" },
);

/** The producers and the naive model, side by side. */
class Pair {
  undo = new UndoList();
  producers = new Producers(this.undo, limits);
  log: Entry[] = [];
  #committed = 0;
  #nowMicros = 1000;
  readonly #sent: ProducerPosition[] = [];

  run(step: Step): void {
    switch (step.kind) {
      case "send": {
        const { producer: number, epoch, sequence } = step.position;
        this.#send({ id: idOf(number), epoch, sequence });
        return;
      }
      case "go on":
        this.#send(this.#nextOf(step.producer));
        return;
      case "retry": {
        const position = this.#sent.at(-1 - step.back);
        if (position) this.#send(position);
        return;
      }
      case "pass":
        this.#nowMicros += step.micros;
        return;
      case "checkpoint":
        this.#checkpoint();
        return;
      case "commit":
        this.#committed += Math.floor((step.percent / 100) * (this.log.length - this.#committed));
        this.undo.commit(this.#committed);
        return;
      case "refuse": {
        const from = this.#committed + Math.floor((step.percent / 100) * (this.log.length - this.#committed));
        this.undo.truncate(from);
        this.log.length = from;
        return;
      }
      case "restart":
        this.#restart();
        return;
    }
  }

  /** The producers and the model must give the same verdict on every batch that could be sent now. */
  check(): void {
    const known = stateOf(this.log);
    for (let number = 0; number < 10; number++) {
      for (const epoch of [0, 1, 2]) {
        for (const sequence of [0, 1, 2, 3, (known.get(number + 1)?.batches.at(-1)?.sequence ?? 0) + 1]) {
          this.#judge({ id: idOf(number), epoch, sequence }, known);
        }
      }
    }
    assert.equal(this.producers.count, known.size);
    const isKept = (id: Uint8Array, epoch: number, sequence: number) => {
      const verdict = this.producers.classify({ id, epoch, sequence });
      return verdict.kind === "duplicate" && verdict.first !== undefined;
    };
    const kept = [...known.values()].map(
      ({ id, epoch, batches }) => batches.filter(({ sequence }) => isKept(id, epoch, sequence)).length,
    );
    assert.equal(
      this.producers.batchCount,
      kept.reduce((sum, count) => sum + count, 0),
    );
    assert.ok(this.producers.count <= 2 * limits.producersMax);
    assert.ok(this.producers.batchCount <= this.producers.count + limits.recentMaxAll);
  }

  #judge(position: ProducerPosition, state = stateOf(this.log)): Verdict {
    const verdict = this.producers.classify(position);
    const expected = verdictOf(state, position);
    // For batches before the last one, the receipt may be forgotten.
    const last = stateOf(this.log)
      .get(position.id[0] ?? 0)
      ?.batches.at(-1)?.sequence;
    const mayForget = verdict.kind === "duplicate" && verdict.first === undefined && position.sequence !== last;
    assert.deepEqual(verdict, mayForget ? { ...expected, first: undefined } : expected);
    return verdict;
  }

  #send(position: ProducerPosition): void {
    this.#sent.push(position);
    if (this.#judge(position).kind !== "next") return;
    const index = this.log.length;
    const stored = { index, startOffset: index * 3, recordCount: 1 + (index % 3), appendTimeMicros: this.#nowMicros };
    const batch = { sequence: position.sequence, ...stored, digest: new Uint8Array(32).fill(index) };
    this.producers.add(position, batch);
    this.log.push({ kind: "batch", position, batch });
  }

  #nextOf(number: number): ProducerPosition {
    const known = stateOf(this.log).get(number + 1);
    const sequence = (known?.batches.at(-1)?.sequence ?? -1) + 1;
    return { id: idOf(number), epoch: known?.epoch ?? 0, sequence };
  }

  #checkpoint(): void {
    const logTimeMicros = this.#nowMicros;
    const given = this.producers.snapshot(logTimeMicros);
    this.producers.checkpointed(this.log.length, logTimeMicros);
    this.log.push({ kind: "checkpoint", logTimeMicros });
    const expected = [...stateOf(this.log).values()].map(({ id, epoch, batches }) => ({
      id,
      epoch,
      ...batches.at(-1),
    }));
    const byIndex = (a: { index?: number }, b: { index?: number }) => (a.index ?? 0) - (b.index ?? 0);
    assert.deepEqual(given.sort(byIndex), expected.sort(byIndex));
    assert.ok(given.length <= limits.producersMax);
  }

  /** Uncommitted batches may be lost. The rest is read from the last checkpoint on. */
  #restart(): void {
    this.log.length = this.#committed;
    const at = this.log.findLastIndex(({ kind }) => kind === "checkpoint");
    const undo = new UndoList();
    const producers = new Producers(undo, limits);
    const before = [...stateOf(this.log.slice(0, at + 1)).values()];
    producers.restore(
      before.flatMap(({ id, epoch, batches }) => batches.slice(-1).map((last) => ({ id, epoch, ...last }))),
    );
    for (const entry of this.log.slice(at + 1)) {
      if (entry.kind === "batch") producers.add(entry.position, entry.batch);
    }
    undo.commit(this.log.length);
    this.undo = undo;
    this.producers = producers;
  }
}

describe("Producers", () => {
  test("match a naive model of the log, across retries, epochs, rejected appends, checkpoints and restarts", {
    timeout: 60_000,
  }, async () => {
    await fc.assert(
      fc.property(steps, (run) => {
        const pair = new Pair();
        for (const step of run) {
          pair.run(step);
          pair.check();
        }
      }),
      { numRuns: runsOf(60) },
    );
  });

  test("return the first receipt of a duplicate as long as it is kept", () => {
    const undo = new UndoList();
    const producers = new Producers(undo, { ...limits, recentMax: 3, recentMaxAll: 100 });
    const id = idOf(0);
    for (let sequence = 0; sequence < 6; sequence++) {
      const stored = { index: sequence, startOffset: sequence * 10, recordCount: 10, appendTimeMicros: 1 };
      producers.add({ id, epoch: 0, sequence }, { sequence, ...stored, digest: new Uint8Array(32) });
    }
    const firstOf = (sequence: number) => {
      const verdict = producers.classify({ id, epoch: 0, sequence });
      assert.equal(verdict.kind, "duplicate");
      return verdict.kind === "duplicate" ? verdict.first?.startOffset : "none";
    };
    assert.deepEqual([0, 1, 2, 3, 4, 5].map(firstOf), [undefined, undefined, undefined, 30, 40, 50]);
    // Undoing a change brings back the batch that was dropped for it.
    undo.truncate(5);
    assert.deepEqual([0, 1, 2, 3, 4].map(firstOf), [undefined, undefined, 20, 30, 40]);
  });

  test("share a limit on recent batches across streams, and evict the least recently used stream", () => {
    const node = new RecentBatches(5);
    const newStream = () => {
      const undo = new UndoList();
      return { undo, producers: new Producers(undo, { ...limits, recentMaxAll: 100 }, node) };
    };
    const id = idOf(0);
    const add = ({ producers }: { producers: Producers }, from: number, to: number) => {
      for (let sequence = from; sequence < to; sequence++) {
        const stored = { index: sequence, startOffset: sequence, recordCount: 1, appendTimeMicros: 1 };
        producers.add({ id, epoch: 0, sequence }, { sequence, ...stored, digest: new Uint8Array(32) });
      }
    };
    const [uncommitted, idle, busy] = [newStream(), newStream(), newStream()];
    add(uncommitted, 0, 3);
    add(idle, 0, 3);
    idle.undo.commit(3);
    add(busy, 0, 4);
    const counts = () => [uncommitted, idle, busy].map(({ producers }) => producers.batchCount);
    assert.deepEqual(counts(), [3, 1, 4]);
    // After a rollback, the earlier batches are still known.
    uncommitted.undo.truncate(1);
    assert.deepEqual(uncommitted.producers.classify({ id, epoch: 0, sequence: 1 }), { kind: "next" });
    // A stream that is closed makes room for the others.
    busy.producers.close();
    add(idle, 3, 6);
    idle.undo.commit(6);
    add(uncommitted, 1, 3);
    assert.deepEqual(counts(), [3, 4, 4]);
  });
});

test("a first batch that is sent again is not taken for new if its producer may be forgotten", () => {
  const minute = 60e6;
  const producers = new Producers(new UndoList(), { ...limits, forgetAfterMicros: 100 * minute });
  const add = (producer: number, minutes: number) => {
    const stored = { index: producer, startOffset: producer, recordCount: 1, digest: new Uint8Array(32) };
    const position = { id: idOf(producer), epoch: 0, sequence: 0 };
    producers.add(position, { ...stored, sequence: 0, appendTimeMicros: minutes * minute });
  };
  const isInDoubt = (producer: number, ageMinutes: number) =>
    producers.mayHaveForgotten(
      { id: idOf(producer), epoch: 0, sequence: 0, retryAgeMs: ageMinutes * 60_000 },
      20 * minute,
    );
  add(0, 10);
  assert.deepEqual([isInDoubt(9, 15), isInDoubt(9, 100), isInDoubt(0, 100)], [false, true, false]);
  // The sixth producer evicts the first three.
  for (let producer = 1; producer < 6; producer++) add(producer, 10 + producer);
  assert.deepEqual([isInDoubt(0, 10), isInDoubt(3, 10), isInDoubt(9, 5)], [true, false, false]);
  assert.equal(producers.mayHaveForgotten({ id: idOf(9), epoch: 0, sequence: 0 }, 20 * minute), false);
});

describe("throwaway producers", () => {
  /** Producer 0 has appended batches 0 and 1, and then ten throwaway producers one batch each. */
  function flooded() {
    const undo = new UndoList();
    const producers = new Producers(undo, limits);
    let index = 0;
    const add = (id: Uint8Array, sequence = 0) => {
      const batch = { index, startOffset: index, recordCount: 1, appendTimeMicros: 0, digest: new Uint8Array(32) };
      producers.add({ id, epoch: 0, sequence }, { ...batch, sequence });
      return index++;
    };
    for (const sequence of [0, 1]) add(idOf(0), sequence);
    for (let count = 0; count < 10; count++) add(newThrowawayId());
    return { undo, producers, add };
  }
  const kinds = (producers: Producers) =>
    [0, 1, 2].map((sequence) => producers.classify({ id: idOf(0), epoch: 0, sequence }).kind);
  const remembered = ["duplicate", "duplicate", "next"];
  const forgotten = ["next", "unknown_producer", "unknown_producer"];

  test("don't make a stream forget a named producer, also after a restart", () => {
    const { producers } = flooded();
    assert.deepEqual(kinds(producers), remembered);
    assert.equal(producers.mayHaveForgotten({ id: idOf(0), epoch: 0, sequence: 0, retryAgeMs: 1 }, 0), false);
    const state = { ...emptyState, name: "a", voters: [], termStarts: [], producers: producers.snapshot(0) };
    const stored = decodeCheckpoint(
      encodeCheckpoint({ ...state, settings: { version: 1, ...builtInSettings } }),
    ).producers;
    const restarted = new Producers(new UndoList(), limits);
    restarted.restore(stored);
    assert.deepEqual(kinds(restarted), remembered);
    // An older version must see only the most recently used producers.
    assert.deepEqual(
      stored.filter(({ isDisplaced }) => !isDisplaced).map(({ index }) => index),
      [9, 10, 11],
    );
  });

  test("don't keep a named producer beyond the limits of age and number", () => {
    const { undo, producers, add } = flooded();
    producers.checkpointed(12, limits.forgetAfterMicros + 1);
    assert.deepEqual(kinds(producers), forgotten);
    undo.truncate(12);
    assert.deepEqual(kinds(producers), remembered);
    for (const producer of [1, 2, 3]) add(idOf(producer));
    producers.checkpointed(15, 0);
    assert.deepEqual(kinds(producers), forgotten);
  });

  test("leave a displaced producer free to continue, or to restart under an older leader", () => {
    const { undo, producers, add } = flooded();
    const restart = add(idOf(0), 0);
    assert.deepEqual(kinds(producers), ["duplicate", "next", "sequence_gap"]);
    undo.truncate(restart);
    assert.deepEqual(kinds(producers), remembered);
    add(idOf(0), 2);
    assert.deepEqual(kinds(producers), ["duplicate", "duplicate", "duplicate"]);
  });
});
