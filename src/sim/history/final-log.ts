/**
 * The final log, indexed for lookups of its earlier states. The log only grows, so a *state* is identified by the
 * number of batches that the log had. A condition, such as a given next offset or a producer's next batch, holds in a
 * range of consecutive states, which a binary search finds.
 * @module
 */
import type { BatchId, LogBatch } from "./history.ts";

/** A range of states, both ends included. */
export interface States {
  readonly from: number;
  readonly to: number;
}

/** The final log of one stream. */
export class FinalLog {
  readonly stream: string;
  readonly batches: readonly LogBatch[];
  /** Next offset in each state. */
  readonly #ends: number[] = [0];
  /** Indexes of each producer's batches, in order. */
  readonly #produced = new Map<string, { readonly batchId: BatchId; readonly place: number }[]>();
  /** The fence tokens, each with the first state in which it is in force. */
  readonly #fences: { readonly since: number; readonly token: string }[] = [{ since: 0, token: "" }];

  constructor(stream: string, batches: readonly LogBatch[]) {
    this.stream = stream;
    this.batches = batches;
    for (const [place, { baseOffset, count, producer, fence }] of batches.entries()) {
      this.#ends.push(baseOffset + count);
      if (fence !== undefined) this.#fences.push({ since: place + 1, token: fence });
      if (producer) this.#producedBy(producer).push({ batchId: producer, place });
    }
  }

  /** Describes a batch for the message of a violation. */
  nameOf({ index, value, count }: LogBatch): string {
    const what = count === 0 ? "control batch" : "batch";
    return `${what} ${index}${value === undefined ? "" : ` "${value}"`} of stream ${this.stream}`;
  }

  /** All states. */
  get states(): States {
    return { from: 0, to: this.batches.length };
  }

  /** Next offset in a state. */
  endIn(state: number): number {
    return this.#ends[state] ?? Number.NaN;
  }

  /** The fence token in force in a state. Empty if there is none. */
  fenceIn(state: number): string {
    return this.#fences[this.#fenceNumber(state)]?.token ?? "";
  }

  /** The states with this next offset. */
  ending(offset: number): States | undefined {
    const from = this.#firstEnd((end) => end >= offset);
    return statesBetween(from, this.#firstEnd((end) => end > offset) - 1);
  }

  /** The states in which the log would accept the given epoch and sequence as the producer's next batch. */
  taking({ id, epoch, sequence }: BatchId): States | undefined {
    const produced = this.#produced.get(id) ?? [];
    if (sequence === 0) {
      const newer = firstIndex(produced.length, (i) => (produced[i]?.batchId.epoch ?? 0) >= epoch);
      return { from: 0, to: produced[newer]?.place ?? this.batches.length };
    }
    const before = this.#find({ id, epoch, sequence: sequence - 1 });
    const from = produced[before]?.place;
    return from === undefined ? undefined : statesBetween(from + 1, produced[before + 1]?.place ?? this.batches.length);
  }

  /** The states that contain the producer's batch, and in which its epoch is the newest. */
  knowing(batchId: BatchId): States | undefined {
    const produced = this.#produced.get(batchId.id) ?? [];
    const place = produced[this.#find(batchId)]?.place;
    const newer = firstIndex(produced.length, (i) => (produced[i]?.batchId.epoch ?? 0) > batchId.epoch);
    return place === undefined ? undefined : statesBetween(place + 1, produced[newer]?.place ?? this.batches.length);
  }

  /** The first of these states in which the fence token is in force. */
  firstFenced({ from, to }: States, token: string): number | undefined {
    for (let number = this.#fenceNumber(from); ; number++) {
      const fence = this.#fences[number];
      if (fence === undefined || fence.since > to) return undefined;
      if (fence.token === token) return Math.max(fence.since, from);
    }
  }

  /** The record batches that overlap the offsets from `from` up to `end` (exclusive). */
  records(from: number, end: number): LogBatch[] {
    const found: LogBatch[] = [];
    for (let place = this.#firstEnd((next) => next > from) - 1; ; place++) {
      const batch = this.batches[place];
      if (batch === undefined || batch.baseOffset >= end) return found;
      if (batch.count > 0) found.push(batch);
    }
  }

  #producedBy({ id }: BatchId): { batchId: BatchId; place: number }[] {
    const produced = this.#produced.get(id) ?? [];
    this.#produced.set(id, produced);
    return produced;
  }

  /** Position of a batch among those of its producer, or -1. */
  #find({ id, epoch, sequence }: BatchId): number {
    const produced = this.#produced.get(id) ?? [];
    const found = firstIndex(produced.length, (i) => {
      const batchId = produced[i]?.batchId;
      return (
        batchId === undefined || batchId.epoch > epoch || (batchId.epoch === epoch && batchId.sequence >= sequence)
      );
    });
    const batchId = produced[found]?.batchId;
    return batchId?.epoch === epoch && batchId.sequence === sequence ? found : -1;
  }

  #firstEnd(test: (end: number) => boolean): number {
    return firstIndex(this.#ends.length, (state) => test(this.endIn(state)));
  }

  #fenceNumber(state: number): number {
    return firstIndex(this.#fences.length, (i) => (this.#fences[i]?.since ?? 0) > state) - 1;
  }
}

/** The intersection of two ranges. */
export function inBoth(one: States | undefined, other: States | undefined): States | undefined {
  if (!one || !other) return undefined;
  return statesBetween(Math.max(one.from, other.from), Math.min(one.to, other.to));
}

function statesBetween(from: number, to: number): States | undefined {
  return from <= to ? { from, to } : undefined;
}

/**
 * Binary search: returns the first index for which `passes` is true, or `length` if there is none. `passes` must be
 * true for all later indexes, too.
 */
function firstIndex(length: number, passes: (index: number) => boolean): number {
  let [low, high] = [0, length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (passes(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}
