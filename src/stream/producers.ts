/**
 * Tracks the producers of a stream and their recent batches, to detect duplicate appends. The log alone determines this
 * state, and it is rolled back with the log.
 * - A producer numbers its batches from 0. A higher epoch restarts at 0, and fences the lower epochs.
 * - The last batch of each producer is kept, plus as many earlier ones as `recentMax`, `recentMaxAll` and the node's
 *   limit allow. Older batches are still recognized as duplicates, but without their receipts.
 * - A checkpoint is a batch that stores a snapshot of the stream's state, including its producers.
 * - At a checkpoint, a producer is forgotten if its last batch is more than `forgetAfterMicros` older than the batch
 *   before the checkpoint. The least recently used producers beyond `producersMax` are forgotten too. Between
 *   checkpoints, producers are forgotten only if their number reaches twice `producersMax`. So restoring a checkpoint
 *   gives the same state as replaying the log.
 * - A producer that is forgotten only because of throwaway producers is kept as "displaced". Older versions don't have
 *   this second set, and it never affects the first one, so all versions derive the same first set from a log.
 * @module
 */
import { assert, present } from "../base/assert.ts";
import type { ProducerPosition } from "../model/batch.ts";
import { producerMemory } from "../model/limits.ts";
import { isThrowawayId } from "../model/throwaway-id.ts";
import type { StoredProducer } from "../wire/checkpoint.ts";
import { byteString } from "../wire/field-reader.ts";
import type { UndoList } from "./undo-list.ts";

/** A batch of a producer, with its receipt. Times are microseconds. */
export interface ProducedBatch {
  readonly sequence: number;
  readonly index: number;
  readonly startOffset: number;
  readonly recordCount: number;
  readonly appendTimeMicros: number;
  readonly digest: Uint8Array;
}

/** How many producers and batches are kept, and for how long. */
export interface ProducerLimits {
  readonly producersMax: number;
  readonly forgetAfterMicros: number;
  /** Batches kept per producer. */
  readonly recentMax: number;
  /** Batches kept across all producers, not counting each producer's last batch. */
  readonly recentMaxAll: number;
}

export const producerLimits: ProducerLimits = {
  producersMax: producerMemory.producersMax,
  forgetAfterMicros: producerMemory.forgetAfterMs * 1000,
  recentMax: 64,
  recentMaxAll: 16_384,
};

/** Batches kept across all streams of a node, not counting each producer's last batch. They take about 45 MB. */
const recentMaxNode = 131_072;

/**
 * Added to the `retryAgeMs` that a client reports, to allow for the request's time in transit and for clock skew
 * between leaders.
 */
const retryDelayMaxMs = 60_000;

/** Limits how many recent batches all streams remember in total. The least recently used stream forgets first. */
export class RecentBatches {
  readonly #max: number;
  /** Number of batches that each stream keeps, least recently used stream first. */
  readonly #counts = new Map<Producers, number>();
  #total = 0;

  constructor(max = recentMaxNode) {
    this.#max = max;
  }

  /** Marks a stream as used, and records how many batches it keeps now. */
  count(producers: Producers, count: number): void {
    this.#set(producers, count);
    if (this.#total <= this.#max) return;
    const [oldest] = this.#counts.keys();
    if (oldest !== undefined) this.#set(oldest, oldest.dropRecent());
  }

  #set(producers: Producers, count: number): void {
    this.#total += count - (this.#counts.get(producers) ?? 0);
    this.#counts.delete(producers);
    if (count > 0) this.#counts.set(producers, count);
  }
}

/** The result of checking a producer's batch against its earlier batches. */
export type Verdict =
  /** The batch is the producer's next one. */
  | { readonly kind: "next" }
  /**
   * The log already has the batch. `first` is the original, or undefined if that is too old to be remembered.
   * `lastSequence` is set if the producer asked for it, and has stored later batches.
   */
  | { readonly kind: "duplicate"; readonly first: ProducedBatch | undefined; readonly lastSequence?: number }
  /** The batch's epoch is below the producer's current epoch. `expected` is the next batch of the current epoch. */
  | { readonly kind: "stale_epoch"; readonly expected: ExpectedBatch }
  | { readonly kind: "sequence_gap"; readonly expected: ExpectedBatch }
  /**
   * The producer is unknown, and the batch is unsafe to accept: either its sequence number is above 0, or it is a retry
   * that the log may already have.
   */
  | { readonly kind: "unknown_producer"; readonly expected: ExpectedBatch };

/** The batch that would be accepted. */
interface ExpectedBatch {
  readonly epoch: number;
  readonly sequence: number;
}

interface ProducerState {
  readonly id: Uint8Array;
  readonly epoch: number;
  /** Oldest first, without a gap; never empty. */
  readonly batches: ProducedBatch[];
}

export interface ProducerSizes {
  /** Batches in memory. */
  readonly kept: number;
  /** About how many batches a load from the log would read. */
  readonly logged: number;
}

/** The producers of one stream. */
export class Producers {
  readonly #undo: UndoList;
  readonly #limits: ProducerLimits;
  readonly #node: RecentBatches;
  #known = new Map<string, ProducerState>();
  /** Each has only its last batch, and none is in `#known`. */
  #displaced = new Map<string, ProducerState>();
  /** Batches that are kept in addition to the last one of each producer. */
  #recent = 0;
  #logged = 0;

  /** @param undo Gets an entry for each change. @param node Shared by the streams of a node. */
  constructor(undo: UndoList, limits: ProducerLimits = producerLimits, node = new RecentBatches()) {
    this.#undo = undo;
    this.#node = node;
    this.#limits = limits;
  }

  /** How many producers are known. */
  get count(): number {
    return this.#known.size;
  }

  /** How many batches are kept. */
  get batchCount(): number {
    return this.#known.size + this.#recent;
  }

  get sizes(): ProducerSizes {
    return { kept: this.batchCount + this.#displaced.size, logged: this.#logged };
  }

  /** Replaces the state with that of a checkpoint. The undo list must be empty. */
  restore(producers: Iterable<StoredProducer>): void {
    this.#known = new Map();
    this.#displaced = new Map();
    this.#recent = 0;
    for (const { id, epoch, isDisplaced, ...last } of producers) {
      (isDisplaced ? this.#displaced : this.#known).set(keyOf(id), { id, epoch, batches: [last] });
    }
    this.#logged = this.count;
  }

  /** Classifies a batch that is to be appended at the end of the log. */
  classify({ id, epoch, sequence, wantLastSequence }: ProducerPosition): Verdict {
    const known = this.#find(id);
    if (!known)
      return sequence === 0 ? { kind: "next" } : { kind: "unknown_producer", expected: { epoch, sequence: 0 } };
    const next = lastOf(known).sequence + 1;
    if (epoch < known.epoch) return { kind: "stale_epoch", expected: { epoch: known.epoch, sequence: next } };
    if (epoch > known.epoch) {
      return sequence === 0 ? { kind: "next" } : { kind: "sequence_gap", expected: { epoch, sequence: 0 } };
    }
    if (sequence === next) return { kind: "next" };
    if (sequence > next) return { kind: "sequence_gap", expected: { epoch, sequence: next } };
    const first = known.batches[known.batches.length - (next - sequence)];
    const hasLater = wantLastSequence && sequence < next - 1;
    return hasLater ? { kind: "duplicate", first, lastSequence: next - 1 } : { kind: "duplicate", first };
  }

  /** For a retry of a producer's first batch: whether the producer may have been forgotten since the first attempt. */
  mayHaveForgotten({ id, retryAgeMs }: ProducerPosition, nowMicros: number): boolean {
    if (retryAgeMs === undefined || this.#find(id) !== undefined) return false;
    const sinceMicros = nowMicros - 1_000 * (retryAgeMs + retryDelayMaxMs);
    if (sinceMicros < this.#forgottenBefore(nowMicros)) return true;
    if (this.#known.size < this.#limits.producersMax) return false;
    // The least recently used producers are forgotten first. So if a known producer was last used before `sinceMicros`,
    // no producer that was used after that time has been forgotten.
    for (const known of this.#known.values()) if (lastOf(known).appendTimeMicros < sinceMicros) return false;
    return true;
  }

  /** Records the producer's next batch. */
  add({ id, epoch }: ProducerPosition, batch: ProducedBatch): void {
    const key = keyOf(id);
    const known = this.#known.get(key);
    if (known?.epoch === epoch) this.#append(key, known, batch);
    else this.#replace(key, known, { id: id.slice(), epoch, batches: [batch] }, batch.index);
    if (this.#known.size >= 2 * this.#limits.producersMax) this.#forget(batch.index, 0);
    this.#logged += 1;
    this.#node.count(this, this.#recent);
  }

  /**
   * Keeps only each producer's last batch. Does nothing while an uncommitted change may still be undone. Returns the
   * number of remaining batches, not counting each producer's last batch.
   */
  dropRecent(): number {
    if (!this.#undo.isEmpty) return this.#recent;
    for (const { batches } of this.#known.values()) batches.splice(0, batches.length - 1);
    this.#recent = 0;
    return 0;
  }

  /** Releases this stream's share of the node's limit. */
  close(): void {
    this.#node.count(this, 0);
  }

  /**
   * The producers to store in a checkpoint. They are the same ones that `checkpointed` keeps in memory.
   * @param logTimeMicros Append time of the batch before the checkpoint.
   */
  snapshot(logTimeMicros: number): StoredProducer[] {
    const sinceMicros = this.#forgottenBefore(logTimeMicros);
    const forgotten = this.#outdated(sinceMicros);
    const stored = (known: ProducerState) => ({ id: known.id, epoch: known.epoch, ...lastOf(known) });
    const kept = [...this.#known].filter(([key]) => !forgotten.has(key)).map(([, known]) => stored(known));
    const displaced = [...this.#displacedAfter(forgotten, sinceMicros).values()];
    return [...kept, ...displaced.map((known) => ({ ...stored(known), isDisplaced: true as const }))];
  }

  /** Called for the checkpoint at `index`. Forgets the producers that the checkpoint omits. */
  checkpointed(index: number, logTimeMicros: number): void {
    this.#forget(index, this.#forgottenBefore(logTimeMicros));
    this.#logged = this.count;
  }

  #find(id: Uint8Array): ProducerState | undefined {
    const key = keyOf(id);
    return this.#known.get(key) ?? this.#displaced.get(key);
  }

  #forgottenBefore(logTimeMicros: number): number {
    return logTimeMicros - this.#limits.forgetAfterMicros;
  }

  #append(key: string, known: ProducerState, batch: ProducedBatch): void {
    const { batches } = known;
    assert(batch.sequence === lastOf(known).sequence + 1, `sequence ${batch.sequence} of a producer is not the next`);
    batches.push(batch);
    this.#recent += 1;
    const isOver = batches.length > this.#limits.recentMax || this.#recent > this.#limits.recentMaxAll;
    const dropped = isOver ? batches.shift() : undefined;
    if (dropped) this.#recent -= 1;
    this.#undo.add(batch.index, () => {
      // Changes are undone newest first, so `known` is back in the map even if the producer was forgotten after this
      // batch.
      assert(this.#known.get(key) === known, "changes of a producer are undone out of order");
      batches.pop();
      if (dropped) batches.unshift(dropped);
      else this.#recent -= 1;
    });
  }

  #replace(key: string, before: ProducerState | undefined, after: ProducerState, index: number): void {
    const recentBefore = this.#recent;
    if (before) this.#recent -= before.batches.length - 1;
    this.#known.set(key, after);
    // Any sequence may follow a displaced producer's: an older leader accepts batch 0 again.
    const displaced = this.#displaced.get(key);
    this.#displaced.delete(key);
    this.#undo.add(index, () => {
      if (displaced) this.#displaced.set(key, displaced);
      if (before) this.#known.set(key, before);
      else this.#known.delete(key);
      this.#recent = recentBefore;
    });
  }

  /**
   * The producers to forget: those last used before `sinceMicros`, and the least recently used ones beyond
   * `producersMax`.
   */
  #outdated(sinceMicros: number): Map<string, ProducerState> {
    const outdated = new Map<string, ProducerState>();
    const kept: [string, ProducerState][] = [];
    for (const [key, known] of this.#known) {
      if (lastOf(known).appendTimeMicros < sinceMicros) outdated.set(key, known);
      else kept.push([key, known]);
    }
    const over = kept.length - this.#limits.producersMax;
    if (over <= 0) return outdated;
    kept.sort(([, a], [, b]) => lastOf(a).index - lastOf(b).index);
    return new Map([...outdated, ...kept.slice(0, over)]);
  }

  /** The displaced producers once `forgotten` are removed. With the known ones that aren't throwaway, at most `producersMax`. */
  #displacedAfter(forgotten: ReadonlyMap<string, ProducerState>, sinceMicros: number): Map<string, ProducerState> {
    let room = this.#limits.producersMax;
    for (const [key, { id }] of this.#known) if (!forgotten.has(key) && !isThrowawayId(id)) room -= 1;
    const newest = [...this.#displaced, ...forgotten]
      .filter(([, known]) => !isThrowawayId(known.id) && lastOf(known).appendTimeMicros >= sinceMicros)
      .sort(([, a], [, b]) => lastOf(b).index - lastOf(a).index);
    return new Map(newest.slice(0, room).map(([key, known]) => [key, { ...known, batches: [lastOf(known)] }]));
  }

  #forget(index: number, sinceMicros: number): void {
    const forgotten = this.#outdated(sinceMicros);
    if (forgotten.size === 0 && this.#displaced.size === 0) return;
    const recentBefore = this.#recent;
    const displacedBefore = this.#displaced;
    this.#displaced = this.#displacedAfter(forgotten, sinceMicros);
    for (const [key, { batches }] of forgotten) {
      this.#known.delete(key);
      this.#recent -= batches.length - 1;
    }
    this.#undo.add(index, () => {
      for (const [key, known] of forgotten) this.#known.set(key, known);
      this.#displaced = displacedBefore;
      this.#recent = recentBefore;
    });
  }
}

function lastOf({ batches }: ProducerState): ProducedBatch {
  return present(batches.at(-1), "a known producer has a batch");
}

/** The id as a string, because a `Map` compares strings by value but arrays by identity. */
function keyOf(id: Uint8Array): string {
  assert(id.length === 16, "a producer's id has 16 bytes");
  return byteString(id);
}
